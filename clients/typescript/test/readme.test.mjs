import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { start, startNode } from "./support/processes.mjs";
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
