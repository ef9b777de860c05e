import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { start, startNode, until } from "./support/processes.mjs";
import { examples, toJavaScript } from "./support/readme.mjs";

test("every example in the README runs", async (t) => {
  const { url } = await startNode(t);
  const outputs = [];
  for (const code of examples) {
    const args = ["--input-type=module", "--eval", await toJavaScript(code)];
    const program = start(
      t,
      process.execPath,
      args,
      { PUNCTUAL_SERVER: url },
      fileURLToPath(new URL("..", import.meta.url)),
    );
    assert.equal(await program.exited, 0, program.output);
    outputs.push(program.output);
  }
  assert.equal(outputs[0], "mail to ann@example.com\n{ sent: true }\n");
  assert.equal(outputs.at(-1), "succeeded\n");
});

test("the queue operations in the BullMQ guide work", async (t) => {
  const { client } = await startNode(t);
  const guide = readFileSync(new URL("../../../docs/guides/migrate-from-bullmq.md", import.meta.url), "utf8");
  const create = () => client.putQueue("video", {}, { if_none_match: "*" });
  await assert.rejects(client.queueStats("video"), { status: 404 });
  await create();
  await assert.rejects(create(), { status: 412 });
  const { execution_id } = await client.submitExecution("default", { kind: "k", queue: "video" });
  for (const [, call] of guide.split("## Managing queues")[1].matchAll(/` \| `(.*)` \|$/gm))
    await new Function("client", `return client.${call}`)(client);
  await until(
    "the queue is empty",
    async () => (await client.getExecution("default", execution_id)).state === "cancelled",
  );
});
