/** Compiled but never run: what the types must accept, and with `@ts-expect-error`, what they must reject. */
import { App, registerType, type Job } from "punctual";
import { makeJob, mockApp } from "punctual/testing";
import { z } from "zod";

const app = new App();

const typed = app.task("typed", async ({ to }: { to: string }) => to.length);
export const length: number = await (await typed.enqueue({ to: "ann" }, { runAt: new Date(), delay: 5 })).result();
// @ts-expect-error wrong type
await typed.enqueue({ to: 1 });
// @ts-expect-error missing arguments
await typed.enqueue();
// @ts-expect-error unknown option
await typed.enqueue({ to: "ann" }, { dely: 5 });

const schema = z.object({ at: z.date(), count: z.number().default(1) });
const validated = app.task("validated", { schema }, ({ at, count }, job) => at.getTime() + count + job.attempt);
await validated.enqueue({ at: new Date() });
// @ts-expect-error wrong type
await validated.enqueue({ at: "today" });
// @ts-expect-error the handler does not match the schema
app.task("mismatched", { schema }, ({ at }: { at: string }) => at);

await app.task("plain", { queue: "q" }, () => {}).enqueue();
await app.periodic("nightly", "@daily", (job) => job.signal.aborted).enqueue();
const remote = app.task<{ id: number }, string>("remote", { queue: "python" });
export const text: string = await remote.handle("id").result();

const counted = app.periodic("counted", "@daily", () => 1);
app.periodic("next", { after: [counted] }, (job) => counted.parentResult(job).toFixed());
// @ts-expect-error only a periodic task can be a parent
app.periodic("orphan", { after: [typed] }, () => {});
await typed.enqueue({ to: "ann" }, { batch: await app.createBatch({ onSuccess: typed.prepare({ to: "ann" }) }) });
// @ts-expect-error wrong type
await app.createBatch({ onEnd: typed.prepare({ to: 1 }) });

const bulk = app.bulkTask("bulk", { schema, maxSize: 5 }, (items) =>
  items.map(({ args }) => args.count || new Error("none")),
);
export const count: number = await (await bulk.enqueue({ at: new Date() })).result();
app.bulkTask<{ id: number }>("silent", {}, async (items) => void items[0]?.args.id.toFixed());
// @ts-expect-error an outcome for each job
app.bulkTask<{ id: number }, number>("single", {}, () => 1);
// @ts-expect-error decode must return the class
registerType("Pattern", RegExp, { encode: (pattern: RegExp) => pattern.source, decode: (source) => source.length });

export const to: string | undefined = mockApp(app).enqueued(typed)[0]?.args.to;
export const job: Job<{ to: string }> = makeJob({ payload: { to: "ann" }, attempt: 3 });

const retry = { non_retryable: [RangeError, "TypeError"] };
new App({ defaults: { retry } }).task("classes", { retry, schema }, ({ at }) => at.getTime());
app.periodic("periodic_classes", { cron: "@daily", retry }, () => {});
app.bulkTask("bulk_classes", { retry }, () => {});
// @ts-expect-error only a task's definition takes classes
await typed.enqueue({ to: "ann" }, { retry });

await typed.schedule("user:7", { cron: "0 8 * * MON", priority: 7 }, { to: "ann" });
await app.task("without_arguments").schedule("user:7", { at: new Date() });
// @ts-expect-error a schedule takes the task's arguments
await typed.schedule("user:7", { every: "1d" }, { to: 7 });
// @ts-expect-error and so does a row
await typed.scheduleMany([{ key: "user:7", every: "1d" }]);
