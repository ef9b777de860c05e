import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { start, startNode, temporaryDirectory } from "../support/processes.mjs";
import { examples, toJavaScript } from "../support/readme.mjs";

const FLAGS = ["--no-audit", "--no-fund", "--prefer-offline"];
const library = fileURLToPath(new URL("../..", import.meta.url));
const run = (cwd, command, ...args) => execFileSync(command, args, { cwd, stdio: "pipe", encoding: "utf8" });

/** A repository with the library's sources as they are now. It has its whole history, even if this checkout is shallow. */
function repository() {
  const root = temporaryDirectory();
  const filter = (path) => !["node_modules", "dist", "build"].includes(basename(path));
  cpSync(library, join(root, "clients/typescript"), { recursive: true, filter });
  cpSync(join(library, "../../package.json"), join(root, "package.json"));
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
  "a Git URL with a tag"(project) {
    const root = repository();
    run(root, "git", "tag", "--no-sign", "v1");
    run(project, "npm", "install", ...FLAGS, `git+file://${root}#v1`);
  },
};

for (const [source, install] of Object.entries(installers)) {
  test(`the README example runs after installing from ${source}`, async (t) => {
    const project = temporaryDirectory();
    writeFileSync(join(project, "package.json"), '{ "private": true, "type": "module" }');
    install(project);
    const installed = join(project, "node_modules/punctual");
    for (const { types, require } of Object.values(
      JSON.parse(readFileSync(join(installed, "package.json"), "utf8")).exports,
    ))
      assert.ok(existsSync(join(installed, types)) && existsSync(join(installed, require.types)));

    writeFileSync(join(project, "main.js"), `import "punctual/testing";\n${await toJavaScript(examples[0])}`);
    const program = start(t, process.execPath, ["main.js"], { PUNCTUAL_SERVER: (await startNode(t)).url }, project);
    assert.equal(await program.exited, 0, program.output);
    assert.match(program.output, /\{ sent: true \}/);
  });
}
