/** A task ties a name to its argument type, default options and handler. Middleware wraps its enqueues and runs. */
import type { BatchHandle } from "./batch.js";
import type { SubmitExecution } from "./calls.js";
import { MINIMAL, submissionPath, type Client } from "./client.js";
import { JobHandle, resultOf, ResultUnavailable } from "./handle.js";
import type { RunningJob } from "./job.js";
import { decode, encode, isObject } from "./json.js";
import { submissionOf, withDefaults, type EnqueueOptions, type JobOptions } from "./options.js";
import { validate, type StandardSchema } from "./schema.js";

/** One attempt of a task. `payload` holds the arguments before validation. */
export interface TaskJob extends RunningJob<unknown> {
  /** Aborted when the job is cancelled, its time limit is reached, its lease is lost, or the worker is stopped. */
  readonly signal: AbortSignal;
}

export type TaskHandler<Args, Result> = (args: Args, job: TaskJob) => Result | Promise<Result>;

/** A submission on its way to the server. Middleware may change it before calling `next`. */
export interface Enqueueing {
  readonly task: string;
  submission: SubmitExecution;
  idempotencyKey: string | undefined;
  traceparent: string | undefined;
}

/** Each method must call `next` and return its result, or throw. The middleware that was added first is the outermost. */
export interface Middleware {
  enqueue?(enqueueing: Enqueueing, next: () => Promise<JobHandle>): Promise<JobHandle>;
  run?(job: TaskJob, next: () => Promise<unknown>): Promise<unknown>;
}

/** What a task needs from its app. */
export interface TaskHost {
  readonly client: Client;
  readonly tenant: string;
  readonly middleware: readonly Middleware[];
}

export class Task<Args = void, Result = unknown> {
  /** The `kind` of its executions. */
  readonly name: string;
  readonly #host: TaskHost;
  readonly #defaults: JobOptions;
  readonly #schema: StandardSchema | undefined;
  readonly #toHandle = (response: { execution_id: string }): JobHandle<Result> => this.handle(response.execution_id);
  /** The submission for the default options, without unset fields. */
  #template: SubmitExecution | undefined;

  /** Use `app.task`. */
  constructor(host: TaskHost, name: string, defaults: JobOptions, schema: StandardSchema | undefined) {
    this.name = name;
    this.#host = host;
    this.#defaults = defaults;
    this.#schema = schema;
  }

  /** Resolves when the job is stored durably. Concurrent calls share requests, so `Promise.all` is the way to enqueue many. */
  enqueue(args: Args, options?: EnqueueOptions): Promise<JobHandle<Result>> {
    const payload = args ?? {};
    const isPlain = !options && !this.#schema && this.#host.middleware.length === 0;
    if (!isPlain || !this.#template || !isObject(payload) || Array.isArray(payload))
      return this.#enqueue(payload, options);
    // The common case avoids async functions, whose promises cost more than the rest of the call.
    try {
      const body = { ...this.#template };
      body.payload = payload;
      return this.#submit(body, MINIMAL);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Returns the call without sending it, as a follow-up for `app.createBatch`. Middleware does not see it. */
  async prepare(args: Args, options: JobOptions = {}): Promise<SubmitExecution> {
    await this.#check(args ?? {});
    return inOwnQueue(submissionOf(this.name, args ?? {}, withDefaults(this.#defaults, options)));
  }

  #check(payload: unknown): Promise<unknown> | undefined {
    if (!isObject(payload) || Array.isArray(payload))
      throw new TypeError(`the arguments of task ${this.name} must be an object`);
    // The worker validates what arrives as JSON, so that is checked here too.
    return this.#schema && validate(this.name, this.#schema, decode(encode(payload)));
  }

  async #enqueue(payload: unknown, options: EnqueueOptions | undefined): Promise<JobHandle<Result>> {
    const checking = this.#check(payload);
    if (checking) await checking;
    const enqueueing: Enqueueing = {
      task: this.name,
      submission: submissionOf(this.name, payload, options ? withDefaults(this.#defaults, options) : this.#defaults),
      idempotencyKey: options?.idempotencyKey,
      traceparent: options?.traceparent,
    };
    if (!options) this.#template ??= decode(encode({ ...enqueueing.submission, payload: {} })) as SubmitExecution;
    const from = (index: number): Promise<JobHandle> => {
      const middleware = this.#host.middleware[index];
      if (!middleware && options?.batch) return this.#add(options.batch, enqueueing);
      if (!middleware) return this.#submit(enqueueing.submission, headersOf(enqueueing));
      return middleware.enqueue ? middleware.enqueue(enqueueing, () => from(index + 1)) : from(index + 1);
    };
    return (await from(0)) as JobHandle<Result>;
  }

  /** The handle of a job that was enqueued earlier, possibly by another process. */
  handle(id: string): JobHandle<Result> {
    return new JobHandle(this.#host.client, this.#host.tenant, id);
  }

  #submit(body: SubmitExecution, headers: Record<string, string | undefined>): Promise<JobHandle<Result>> {
    const { client, tenant } = this.#host;
    const response = client.call<{ execution_id: string }>("POST", submissionPath(tenant), { body, headers });
    return response.then(this.#toHandle);
  }

  async #add({ tenant, id, addedBy }: BatchHandle, enqueueing: Enqueueing): Promise<JobHandle<Result>> {
    const { client } = this.#host;
    const path = `${submissionPath(tenant)}?${new URLSearchParams({ batch: id, ...(addedBy && { added_by: addedBy }) })}`;
    const parts = { body: inOwnQueue(enqueueing.submission), headers: headersOf(enqueueing) };
    return new JobHandle(client, tenant, (await client.call<{ execution_id: string }>("POST", path, parts)).execution_id);
  }
}

/** A task that has a schedule. Other periodic tasks can run `after` it. */
export class PeriodicTask<Result = unknown> extends Task<void, Result> {
  readonly scheduleId: string;

  /** Use `app.periodic`. */
  constructor(host: TaskHost, name: string, defaults: JobOptions, scheduleId: string) {
    super(host, name, defaults, undefined);
    this.scheduleId = scheduleId;
  }

  /** This task's result, for a job that ran after it. Throws `ResultUnavailable` if the job did not get one. */
  parentResult(job: TaskJob): Result {
    const parent = job.parents?.find((one) => one.schedule_id === this.scheduleId);
    if (!parent) throw new ResultUnavailable(`job ${job.execution_id} did not run after the periodic task ${this.name}`);
    const name = `${this.name} ${parent.execution_id}`;
    if (parent.state !== "succeeded")
      throw new ResultUnavailable(`${name} has no result, because it is ${parent.state ?? "no longer in history"}`);
    if (parent.truncated)
      throw new ResultUnavailable(`the results of the parents are too large together; get ${name} with handle(id).result()`);
    return resultOf(name, parent.result) as Result;
  }
}

/** Without a queue, the server would use the batch's queue, which the task's workers may not serve. */
function inOwnQueue(submission: SubmitExecution): SubmitExecution {
  return { ...submission, queue: submission.queue ?? "default" };
}

function headersOf({ idempotencyKey, traceparent }: Enqueueing): Record<string, string | undefined> {
  return idempotencyKey || traceparent
    ? { prefer: "return=minimal", "idempotency-key": idempotencyKey, traceparent }
    : MINIMAL;
}
