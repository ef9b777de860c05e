// Starts programs and real nodes for a test, and ends them after it.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "punctual";

/** Long, because the machine may be loaded. Only a failing test waits this long. */
export const PATIENCE_MS = 180_000;
export const quiet = { info() {}, warn() {}, error() {} };

export const punctualBin = process.env.PUNCTUAL_BIN;
// The developer's own settings must not reach the clients under test.
for (const name of ["SERVER", "TOKEN", "TOKEN_FILE", "JWT_FILE", "CA_FILE", "TENANT"])
  delete process.env[`PUNCTUAL_${name}`];

/** Resolves with the first truthy value of `condition`. */
export async function until(what, condition) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await sleep(10)) {
    const value = await condition();
    if (value) return value;
  }
  throw new Error(`timed out waiting until ${what}`);
}

const directories = [];
process.on("exit", () => directories.forEach((path) => rmSync(path, { recursive: true, force: true, maxRetries: 3 })));

export function temporaryDirectory() {
  directories.push(mkdtempSync(join(tmpdir(), "punctual-typescript-")));
  return directories.at(-1);
}

/** A new CommonJS project with this package from the npm registry. */
export function projectWith(name) {
  const cwd = temporaryDirectory();
  writeFileSync(join(cwd, "package.json"), '{ "private": true }');
  execFileSync("npm", ["install", "--no-audit", "--no-fund", "--prefer-offline", "--ignore-scripts", name], {
    cwd,
    stdio: "pipe",
  });
  return cwd;
}

/** Different ports that were free a moment ago. */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** The child has `output`, and `exited`, a promise of its exit code. */
export function start(t, command, args, env = {}, cwd = undefined) {
  const child = spawn(command, args, { env: { ...process.env, ...env }, cwd, stdio: ["ignore", "pipe", "pipe"] });
  child.output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (child.output += text));
  child.exited = once(child, "close").then(([code]) => code);
  t.after(() => (child.kill("SIGKILL"), child.exited));
  return child;
}

/** A development node. `t` needs only an `after` method. */
export async function startNode(t) {
  for (let attempt = 1; ; attempt++) {
    const [port] = await freePorts(1);
    const url = `http://127.0.0.1:${port}`;
    const child = start(t, punctualBin, [
      "serve",
      "--dev",
      "--listen",
      `127.0.0.1:${port}`,
      "--data-dir",
      join(temporaryDirectory(), "data"),
    ]);
    const isReady = () =>
      fetch(`${url}/readyz`).then(
        (response) => response.ok,
        () => false,
      );
    await until("the node is ready", () => child.exitCode !== null || isReady());
    if (child.exitCode === null) return { url, client: new Client({ server: url }) };
    // Another process may have taken the port in the meantime.
    if (attempt === 3) throw new Error(`the node did not start: ${child.output}`);
  }
}
