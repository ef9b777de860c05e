// Rolling deploys from each release, with that release's own code. The table is in ../releases.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import ts from "typescript";

import { start, temporaryDirectory } from "../support/processes.mjs";

const library = fileURLToPath(new URL("../..", import.meta.url));
const RELEASES = {
  "0.2.0": "deb716f9",
  "0.3.0": "05482e69",
  "0.4.0": "b818e4c4",
  "0.5.0": "42daf5b7",
  "0.6.0": "c8a40807",
};
const archives = Object.entries(RELEASES).map(([version, commit]) => ({
  version,
  ...spawnSync("git", ["archive", commit, "src", "package.json"], { cwd: library, maxBuffer: 1 << 26 }),
}));

function compiled(archive) {
  const cwd = temporaryDirectory();
  execFileSync("tar", ["-x"], { cwd, input: archive });
  for (const name of readdirSync(join(cwd, "src"))) {
    const code = ts.transpile(readFileSync(join(cwd, "src", name), "utf8"), { target: "es2022", module: "es2022" });
    writeFileSync(join(cwd, name.replace(/\.ts$/, ".js")), code);
  }
  return cwd;
}

const skip = archives.some(({ status }) => status !== 0) && "the checkout lacks a release";
test("values pass between the producers and workers of all releases", { skip }, async (t) => {
  const versions = [...archives.map(({ version, stdout }) => [version, compiled(stdout)]), ["current", "../../dist"]];
  const drivers = versions.map(([version, folder]) => `${version}=node test/releases/driver.mjs '${folder}/index.js'`);
  const runner = start(t, "python3", ["-B", "../tests/test_releases.py", ...drivers], {}, library);
  assert.equal(await runner.exited, 0, runner.output);
  t.diagnostic(runner.output.trim());
});
