import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { start, startNode, temporaryDirectory } from "../support/processes.mjs";
import { examples, toJavaScript } from "../support/readme.mjs";

/** npm 10, which comes with Node.js 20, cannot install from a subfolder of a Git repository. */
const NPM = "npm@11.19.1";
const FLAGS = ["--no-audit", "--no-fund", "--prefer-offline"];
const library = fileURLToPath(new URL("../..", import.meta.url));
const run = (cwd, command, ...args) => execFileSync(command, args, { cwd, stdio: "pipe", encoding: "utf8" });

/** A repository with the library's sources as they are now. It has its whole history, even if this checkout is shallow. */
function repository() {
  const root = temporaryDirectory();
  const filter = (path) => !["node_modules", "dist", "build"].includes(basename(path));
  cpSync(library, join(root, "clients/typescript"), { recursive: true, filter });
  run(root, "git", "init", "--quiet");
  run(root, "git", "add", ".");
  run(
    root,
    "git",
    "-c",
    "user.name=test",
    "-c",
    "user.email=test@example.com",
    "-c",
    "commit.gpgsign=false",
    "commit",
    "--quiet",
    "--message=test",
  );
  return root;
}

const installers = {
  "a tarball"(project) {
    run(join(repository(), "clients/typescript"), "npm", "pack", "--pack-destination", project);
    run(project, "npm", "install", ...FLAGS, `./${readdirSync(project).find((name) => name.endsWith(".tgz"))}`);
    assert.deepEqual(
      readdirSync(join(project, "node_modules")).filter((name) => !name.startsWith(".")),
      ["punctual"],
    );
  },
  "the folder of a fresh clone"(project) {
    const clone = temporaryDirectory();
    run(clone, "git", "clone", "--quiet", repository(), ".");
    run(project, "npm", "install", ...FLAGS, "--omit=dev", join(clone, "clients/typescript"));
  },
  "a Git URL"(project) {
    const root = repository();
    // npm drops `path:` when it resolves anything but a full commit hash.
    const url = `git+file://${root}#${run(root, "git", "rev-parse", "HEAD").trim()}::path:clients/typescript`;
    run(project, "npx", "--yes", NPM, "install", ...FLAGS, url);
  },
};

for (const [source, install] of Object.entries(installers)) {
  test(`the README example runs after installing from ${source}`, async (t) => {
    const project = temporaryDirectory();
    writeFileSync(join(project, "package.json"), '{ "private": true, "type": "module" }');
    install(project);
    for (const name of ["index.d.ts", "testing.d.ts"])
      assert.ok(existsSync(join(project, "node_modules/punctual/dist", name)));

    writeFileSync(join(project, "main.js"), `import "punctual/testing";\n${await toJavaScript(examples[0])}`);
    const program = start(t, process.execPath, ["main.js"], { PUNCTUAL_SERVER: (await startNode(t)).url }, project);
    assert.equal(await program.exited, 0, program.output);
    assert.match(program.output, /\{ sent: true \}/);
  });
}
