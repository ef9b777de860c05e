// The driver of clients/tests/test_releases.py. Its argument is the index.js of one version of the library.
import { json } from "node:stream/consumers";

import { describe, Money, rows } from "./table.mjs";

const { App, registerType } = await import(process.argv[2]);
const command = JSON.parse(process.env.PUNCTUAL_COMMAND);
const print = (line) => console.log(JSON.stringify(line));
const report = (fields, outcome) =>
  outcome.catch((error) => ({ error: String(error) })).then((more) => print({ ...fields, ...more }));

registerType?.("Money", Money, {
  encode: ({ cents }) => cents,
  decode: (cents) => Object.assign(new Money(), { cents }),
});
const app = new App();
const tasks = new Map();
for (const { row, kind, value, options, workerOptions = options } of rows) {
  const own = { maxAttempts: 2, backoff: 0, ...(command.do === "work" ? workerOptions : options) };
  tasks.set(row, app.task(row, own, kind === "result" ? () => value : describe));
}

const commands = {
  async rows() {
    for (const { row, kind, value, marks, expect, plain } of rows) {
      // Release 0.2 has neither registerType nor uniqueByArgs.
      const prepared = registerType && tasks.get(row).prepare(value, { uniqueByArgs: true });
      const body = await prepared?.catch(() => undefined);
      print({ row, kind, marks, expect, plain, keys: body && [body.unique.key] });
    }
  },
  enqueue() {
    for (const queue of command.queues) {
      for (const { row, kind, value } of rows) {
        const job = tasks.get(row).enqueue(kind === "result" ? {} : value, { queue });
        void report({ row, queue }, job);
      }
    }
  },
  work() {
    // A claim can name only 256 tasks, and the queue has no others.
    const call = app.client.call.bind(app.client);
    app.client.call = (method, path, parts, ...rest) => {
      delete parts?.body?.kinds;
      return call(method, path, parts, ...rest);
    };
    return app.run({ queues: command.queue, slots: 100 });
  },
  async read() {
    for (const { row, id } of await json(process.stdin)) {
      const result = tasks.get(row).handle(id).result();
      void report(
        { id },
        result.then((value) => ({ value: describe(value) })),
      );
    }
  },
};
await commands[command.do]();
