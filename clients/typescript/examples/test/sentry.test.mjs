import assert from "node:assert/strict";
import { test } from "node:test";
import * as Sentry from "@sentry/node";
import { App, RetryIn } from "punctual";

import { startNode, until } from "../../test/support/processes.mjs";
import { runApp } from "../../test/support/workers.mjs";
import { reportToSentry } from "../dist/sentry.js";

test("every dead letter reaches Sentry with the tags of its own job", async (t) => {
  const events = [];
  const send = async ([, items]) => (
    events.push(...items.filter(([header]) => header.type === "event").map(([, event]) => event)),
    {}
  );
  Sentry.init({
    dsn: "http://key@127.0.0.1/1",
    defaultIntegrations: false,
    transport: () => ({ send, flush: async () => true }),
  });
  const app = new App({ server: (await startNode(t)).url, defaults: { maxAttempts: 1 } });
  reportToSentry(app);
  const cases = {
    hangs: [{ timeout: "3s" }, () => new Promise(() => {})],
    retries: [{ maxAttempts: 2 }, () => Promise.reject(new RetryIn(0))],
    throws: [{}, () => Promise.reject(new Error("no"))],
  };
  for (const [name, [options, work]] of Object.entries(cases))
    await app.task(name, options, () => (Sentry.setTag("own", name), work())).enqueue();
  runApp(t, app, { stopGrace: 10 });

  await until("all have failed", () => events.length >= 3);
  assert.deepEqual(
    events.map(({ tags, exception }) => [tags.task, tags.own, tags.final, exception.values[0].type]).sort(),
    [
      ["hangs", "hangs", true, "Stopped"],
      ["retries", "retries", true, "RetryIn"],
      ["throws", "throws", true, "Error"],
    ],
  );
});
