/** A task ties a name to its argument type, default options and handler. Middleware wraps its enqueues and runs. */
import type { SubmitExecution } from "./calls.js";
import { MINIMAL, submissionPath, type Client } from "./client.js";
import { JobHandle } from "./handle.js";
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

  async #enqueue(payload: unknown, options: EnqueueOptions | undefined): Promise<JobHandle<Result>> {
    if (!isObject(payload) || Array.isArray(payload))
      throw new TypeError(`the arguments of task ${this.name} must be an object`);
    // The worker validates what arrives as JSON, so that is checked here too.
    if (this.#schema) await validate(this.name, this.#schema, decode(encode(payload)));
    const enqueueing: Enqueueing = {
      task: this.name,
      submission: submissionOf(this.name, payload, options ? withDefaults(this.#defaults, options) : this.#defaults),
      idempotencyKey: options?.idempotencyKey,
      traceparent: options?.traceparent,
    };
    if (!options) this.#template ??= decode(encode({ ...enqueueing.submission, payload: {} })) as SubmitExecution;
    const from = (index: number): Promise<JobHandle> => {
      const middleware = this.#host.middleware[index];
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
}

function headersOf({ idempotencyKey, traceparent }: Enqueueing): Record<string, string | undefined> {
  return idempotencyKey || traceparent
    ? { prefer: "return=minimal", "idempotency-key": idempotencyKey, traceparent }
    : MINIMAL;
}
