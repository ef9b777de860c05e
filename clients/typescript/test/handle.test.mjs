import assert from "node:assert/strict";
import { test } from "node:test";
import { JobFailed } from "punctual";

test("JobFailed says how an attempt without an error ended", () => {
  const job = { kind: "work", execution_id: "1", state: "dead_lettered", final_reason: "attempts_exhausted" };
  const messageOf = (...attempts) => new JobFailed({ ...job, attempts }).message;
  const failed = { outcome: "failed", error: { type: "Error", message: "no" } };
  assert.match(messageOf(failed, { outcome: "attempt_timeout" }), /; its last attempt ended as attempt_timeout$/);
  assert.match(messageOf(failed), /dead_lettered: Error: no$/);
  assert.match(messageOf(), /dead_lettered: attempts_exhausted$/);
});
