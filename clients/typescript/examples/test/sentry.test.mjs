import assert from "node:assert/strict";
import { test } from "node:test";
import * as Sentry from "@sentry/node";
import { App, GiveBack } from "punctual";
import { makeJob } from "punctual/testing";

import { reportToSentry } from "../dist/sentry.js";

test("a failed attempt reaches Sentry with the tags of its own job", async () => {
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
  const app = new App();
  reportToSentry(app);
  const errors = { first: new Error("first"), second: new Error("second"), later: new GiveBack() };
  for (const [name, error] of Object.entries(errors))
    app.task(name, () => new Promise((_, reject) => setImmediate(reject, error)));

  await Promise.all(Object.keys(errors).map((kind) => assert.rejects(app.execute(makeJob({ kind })), errors[kind])));
  await Sentry.flush();

  assert.deepEqual(events.map((event) => [event.tags.task, event.exception.values[0].value]).sort(), [
    ["first", "first"],
    ["second", "second"],
  ]);
});
