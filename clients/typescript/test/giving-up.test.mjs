// However a caller gives up on a write, it cannot undo a later one, and fails no other caller.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "punctual";

import { gate, mockServer, problem } from "./support/mock.mjs";
import { PATIENCE_MS, until } from "./support/processes.mjs";

const epochOf = (request) => Number(request.headers["x-write-epoch"].split(".")[1]);
const put = (client, name, signal, onceWithin) => client.call("PUT", `/v1/new/${name}`, { signal }, onceWithin);

for (const [transport, options] of Object.entries({ sockets: {}, fetch: { fetch } })) {
  for (const when of ["after its rejection", "right after the abort", "from an earlier listener"]) {
    test(`an aborted write ends its epoch for a write ${when}, with ${transport}`, async () => {
      const { url, requests } = await mockServer(({ path }) => (path.endsWith("first") ? gate() : { body: {} }));
      const [client, controller] = [new Client({ server: url, ...options }), new AbortController()];
      let later;
      if (when === "from an earlier listener") controller.signal.onabort = () => (later = put(client, "later"));
      const first = assert.rejects(put(client, "first", controller.signal), { name: "AbortError" });
      await until("the write has arrived", () => requests.length);
      controller.abort();
      if (when === "after its rejection") await first;
      await Promise.all([first, later ?? put(client, "later")]);
      assert.deepEqual(requests.map(epochOf), [0, 1]);
    });
  }
}

test("an overtaken write is repeated once while others keep giving up", async (t) => {
  const turns = [gate(), gate()];
  const patients = () => requests.filter(({ path }) => path.endsWith("patient"));
  const { url, requests } = await mockServer(async (request) => {
    if (!request.path.endsWith("patient")) return "hang up";
    await turns[patients().length - 1];
    return requests.some((one) => epochOf(one) > epochOf(request)) ? problem(409, "stale_epoch") : { body: {} };
  });
  const client = new Client({ server: url });
  const giveUp = (signal) => assert.rejects(put(client, "other", signal, PATIENCE_MS));
  const now = performance.now();
  t.mock.method(performance, "now", () => now); // The repeat holds others back however slow this machine is.
  const patient = put(client, "patient", undefined, PATIENCE_MS);
  await until("the write has arrived", () => patients().length === 1);
  await giveUp();
  await giveUp();
  turns[0].open();
  await Promise.race([patient, until("the repeat has arrived", () => patients().length === 2)]);
  await giveUp();
  await giveUp(AbortSignal.timeout(50));
  turns[1].open();
  assert.deepEqual(await patient, {});
  assert.deepEqual(requests.map(epochOf), [0, 0, 1, 2, 2]);
});
