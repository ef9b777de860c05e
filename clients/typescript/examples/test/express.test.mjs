import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { mockApp } from "punctual/testing";

import { start, startNode, until } from "../../test/support/processes.mjs";
import { web } from "../dist/express/routes.js";
import { app, sendWelcome } from "../dist/express/tasks.js";

const signUp = (url, email, headers) =>
  fetch(`${url}/signups`, {
    method: "POST",
    body: JSON.stringify({ email }),
    headers: { "content-type": "application/json", ...headers },
  });

test("a signup enqueues a welcome mail, without a Punctual server", async (t) => {
  const fake = mockApp(app);
  const server = web.listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${server.address().port}`;

  assert.equal((await signUp(url, "not an address")).status, 400);
  assert.equal((await signUp(url, "ann@example.com")).status, 202);
  assert.deepEqual(
    fake.enqueued(sendWelcome).map((job) => job.args),
    [{ email: "ann@example.com" }],
  );
  assert.equal((await fetch(`${url}/signups/unknown`)).status, 404);
});

test("the web server and the worker handle a signup together", async (t) => {
  const node = await startNode(t);
  const program = (name) =>
    start(t, process.execPath, [new URL(`../dist/express/${name}.js`, import.meta.url).pathname], {
      PUNCTUAL_SERVER: node.url,
      PORT: "0",
    });
  const [server, worker] = [program("server"), program("worker")];
  const [url] = await until("the web server listens", () => /http:\S+/.exec(server.output));

  const first = await (await signUp(url, "ann@example.com", { "idempotency-key": "one" })).json();
  assert.deepEqual(await (await signUp(url, "ann@example.com", { "idempotency-key": "one" })).json(), first);
  const status = async () => (await fetch(`${url}/signups/${first.id}`)).json();
  await until("the mail is sent", async () => (await status()).state === "succeeded");
  assert.deepEqual((await status()).result, { sentTo: "ann@example.com" });

  worker.kill("SIGTERM");
  assert.equal(await worker.exited, 0, worker.output);
  assert.equal((await node.client.getSchedule("default", "signup.weekly_digest")).rule.time_zone, "Europe/Berlin");
});
