// The README's section on Next.js, in a production build.
import assert from "node:assert/strict";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { freePorts, projectWith, start, startNode, until } from "../support/processes.mjs";

const TASKS = `import { existsSync } from "node:fs";
import { App } from "punctual";
class Declined extends Error {}
export const app = new App();
export const charge = app.task("charge", { maxAttempts: 3, backoff: 1, retry: { non_retryable: [Declined] } }, () => {
  throw new Declined("no funds");
});
export const slow = app.task("slow", { maxAttempts: 1 }, async () => {
  const signalled = new Promise((resolve) => process.once("SIGTERM", resolve));
  console.log("started");
  await signalled;
  console.log("signalled");
  while (!existsSync("finish")) await new Promise((resolve) => setTimeout(resolve, 20));
});`;

const ROUTE = `import { charge, slow } from "../tasks.js";
export async function POST(request) {
  return new Response((await { charge, slow }[await request.text()].enqueue()).id);
}`;

test("under next start, a stop lets jobs finish, and error classes survive the build", async (t) => {
  const [cwd, { url, client }, [port]] = [projectWith("next@16.5"), await startNode(t), await freePorts(1)];
  for (const name of ["package.json", "dist"])
    cpSync(new URL(`../../${name}`, import.meta.url), join(cwd, "node_modules/punctual", name), { recursive: true });
  const readme = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
  for (const [, code, name] of readme.matchAll(/^```js\n(\/\/ (\S+)\n.*?)^```/gms)) writeFileSync(join(cwd, name), code);
  mkdirSync(join(cwd, "app"));
  writeFileSync(join(cwd, "app/route.js"), ROUTE);
  writeFileSync(join(cwd, "tasks.js"), TASKS);
  const next = (args, env) =>
    start(t, process.execPath, ["node_modules/next/dist/bin/next", ...args], { NEXT_TELEMETRY_DISABLED: "1", PUNCTUAL_SERVER: url, ...env }, cwd);
  const build = next(["build"]);
  assert.equal(await build.exited, 0, build.output);

  const post = (body) =>
    fetch(`http://127.0.0.1:${port}`, { method: "POST", body }).then(
      (response) => response.text(),
      () => undefined,
    );
  const stopDuringJob = async (env) => {
    const server = next(["start", "--hostname", "127.0.0.1", "--port", String(port)], env);
    const charge = await until("the route responds", () => post("charge"));
    const { state, attempts } = await client.getExecution("default", charge, { wait_ms: 60_000 });
    assert.deepEqual([state, attempts.length], ["dead_lettered", 1], server.output);
    const id = await post("slow");
    await until("the job runs", () => server.output.includes("started"));
    server.kill("SIGTERM");
    return { server, id };
  };

  const abrupt = await stopDuringJob({});
  await abrupt.server.exited;
  assert.match(abrupt.server.output, new RegExp(`slow ${abrupt.id}.*NEXT_MANUAL_SIG_HANDLE`));

  const { server, id } = await stopDuringJob({ NEXT_MANUAL_SIG_HANDLE: "true" });
  await until("the signal has arrived", () => server.output.includes("signalled"));
  writeFileSync(join(cwd, "finish"), "");
  assert.equal(await server.exited, 0, server.output);
  assert.equal((await client.getExecution("default", id)).state, "succeeded");
});
