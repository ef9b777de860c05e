/** An app holds an application's tasks, periodic tasks, middleware and hooks, and runs a worker for them. */
import { hostname } from "node:os";

import { BatchHandle, creationOf, type BatchOptions } from "./batch.js";
import { Client } from "./client.js";
import { NotRetryable, type RunningHandler, type RunningJob } from "./job.js";
import { scheduleOf, type JobOptions, type PeriodicOptions } from "./options.js";
import { Schedules, type SyncOptions, type SyncOutcome } from "./periodic.js";
import { validate, type StandardSchema } from "./schema.js";
import type { ClientOptions } from "./settings.js";
import { PeriodicTask, Task, type Middleware, type TaskHandler, type TaskJob } from "./task.js";
import { lazyHandlers, Worker, type SignalSource, type WorkerOptions } from "./worker.js";

const TASK_NAME = /^[A-Za-z0-9][\w.:/-]{0,127}$/;
const APP_NAME = /^[a-z0-9][a-z0-9_-]{0,62}$/;

export interface AppOptions extends ClientOptions {
  /** Prefixes the schedules of periodic tasks. Apps that share a tenant need different names. Default: "app". */
  name?: string;
  /** For this many milliseconds after a schedule changed, a replica with an earlier definition leaves it alone. Default: one hour. */
  rolloutWindow?: number;
  /** Default: PUNCTUAL_TENANT, then "default". */
  tenant?: string;
  /** Default: a client made from these options at first use. */
  client?: Client;
}

export interface RunOptions extends Omit<WorkerOptions, "queues" | "kinds" | "client"> {
  /** Queues in order of preference. Default: the queues of all tasks that have a handler, in rotation. */
  queues?: string | string[];
  /** How many jobs run at the same time. Default: 10. */
  slots?: number;
  /** Whether the schedules of periodic tasks are synchronised at startup. Default: true. */
  syncSchedules?: boolean;
}

interface Definition {
  queue: string;
  schema: StandardSchema | undefined;
  handler: TaskHandler<never, unknown> | undefined;
}

type Hook = () => unknown;

export class App {
  readonly name: string;
  readonly #options: AppOptions;
  readonly #definitions = new Map<string, Definition>();
  readonly #schedules: Schedules;
  readonly #middleware: Middleware[] = [];
  readonly #startupHooks: Hook[] = [];
  readonly #shutdownHooks: Hook[] = [];
  #client: Client | undefined;
  #tenant: string | undefined;
  #worker: Worker | undefined;

  constructor(options: AppOptions = {}) {
    this.name = options.name ?? "app";
    if (!APP_NAME.test(this.name))
      throw new TypeError(`invalid app name "${this.name}": use up to 63 characters of a-z, 0-9, _ and -`);
    this.#schedules = new Schedules(this, this.name, options.rolloutWindow);
    this.#options = options;
    this.#client = options.client;
  }

  /** Created at first use, so that a module can define tasks before the environment is loaded. */
  get client(): Client {
    return (this.#client ??= new Client(this.#options));
  }

  set client(client: Client) {
    this.#client = client;
  }

  get tenant(): string {
    return (this.#tenant ??= this.#options.tenant ?? (process.env["PUNCTUAL_TENANT"] || "default"));
  }

  get middleware(): readonly Middleware[] {
    return this.#middleware;
  }

  /** Defines a task whose arguments are validated by `schema`, at `enqueue` and again before the handler runs. */
  task<Input, Output, Result = unknown>(
    name: string,
    options: JobOptions & { schema: StandardSchema<Input, Output> },
    handler?: TaskHandler<Output, Result>,
  ): Task<Input, Result>;
  /** Defines a task. Without a handler it can only be enqueued, and another program runs it. */
  task<Args = void, Result = unknown>(
    name: string,
    options?: JobOptions,
    handler?: TaskHandler<Args, Result>,
  ): Task<Args, Result>;
  /** Defines a task with default options. */
  task<Args = void, Result = unknown>(name: string, handler: TaskHandler<Args, Result>): Task<Args, Result>;
  task(
    name: string,
    second: (JobOptions & { schema?: StandardSchema }) | TaskHandler<never, unknown> = {},
    third?: TaskHandler<never, unknown>,
  ): Task<never> {
    const [{ schema, ...defaults }, handler] =
      typeof second === "function" ? [{ schema: undefined }, second] : [second, third];
    this.#define(name, { queue: (defaults as JobOptions).queue ?? "default", schema, handler });
    return new Task(this, name, defaults, schema);
  }

  /** Defines a task that runs on a schedule, given as options or as a cron expression. It can also be enqueued directly. */
  periodic<Result>(
    name: string,
    when: string | PeriodicOptions,
    handler: (job: TaskJob) => Result | Promise<Result>,
  ): PeriodicTask<Result> {
    const options = typeof when === "string" ? { cron: when } : when;
    const id = this.#schedules.idOf(name);
    if (this.#schedules.declared.has(id))
      throw new TypeError(`two periodic tasks have the schedule id ${id}; rename ${name}`);
    const schedule = scheduleOf(name, options);
    this.#define(name, { queue: options.queue ?? "default", schema: undefined, handler: (_, job) => handler(job) });
    this.#schedules.declared.set(id, schedule);
    // In `enqueue`, `after` names jobs and not schedules.
    const defaults = { ...options, after: undefined };
    return new PeriodicTask(this, name, defaults, id);
  }

  /** Creates an open batch. Add jobs with `task.enqueue(args, { batch })`, then call `batch.seal()`. */
  async createBatch(options: BatchOptions = {}): Promise<BatchHandle> {
    return this.batch((await this.client.createBatch(this.tenant, await creationOf(options))).batch_id);
  }

  /**
   * The batch with this id, or the one that a job is a member or a follow-up of. With the handle from its own job, a running
   * member can add to a sealed batch.
   */
  batch(source: string | TaskJob): BatchHandle {
    if (typeof source === "string") return new BatchHandle(this.client, this.tenant, source);
    const id = source.batch_id ?? source.batch?.batch_id;
    if (!id) throw new TypeError(`job ${source.execution_id} is neither a member nor a follow-up of a batch`);
    return new BatchHandle(this.client, source.tenant, id, source.execution_id);
  }

  use(middleware: Middleware): this {
    this.#middleware.push(middleware);
    return this;
  }

  /** `run` awaits these hooks in order before it claims the first job. If one throws, `run` throws. */
  onStartup(hook: Hook): this {
    this.#startupHooks.push(hook);
    return this;
  }

  /** `run` awaits these hooks in reverse order after the last job, also when it ends with an error. */
  onShutdown(hook: Hook): this {
    this.#shutdownHooks.push(hook);
    return this;
  }

  /** Writes the periodic tasks to the server, and returns the outcome by schedule id. `run` does this at startup. */
  async syncSchedules({ prune, force }: SyncOptions = {}): Promise<Record<string, SyncOutcome>> {
    if (prune && this.#options.name === undefined) {
      throw new TypeError(
        'pruning needs a named app, such as new App({ name: "billing" }), to tell its schedules from others',
      );
    }
    return {
      ...(await this.#schedules.sync(force ? "force" : "start")),
      ...(prune && (await this.#schedules.prune())),
    };
  }

  /** Runs one job in this process, with validation and middleware, and returns its result. Reports nothing to the server. */
  async execute(job: TaskJob): Promise<unknown> {
    return this.#dispatch(job, 0);
  }

  /** Runs jobs until SIGTERM, SIGINT or `drain`, then finishes the running ones. */
  async run(options: RunOptions = {}): Promise<void> {
    if (this.#worker) throw new TypeError("the app is already running");
    const worker = (this.#worker = this.#newWorker(options));
    const ended = new AbortController();
    const errors: unknown[] = [];
    try {
      for (const hook of this.#startupHooks) await hook();
      const giveUp = (error: unknown): void => {
        errors.push(error);
        worker.drain();
      };
      // Beside the worker, so that an app which starts during an outage waits for the server and still reacts to signals.
      const needsSync = (options.syncSchedules ?? true) && this.#schedules.declared.size > 0;
      const syncing = needsSync && this.#schedules.keepInSync(options.log ?? console, ended.signal).catch(giveUp);
      await worker.run().finally(() => ended.abort());
      await syncing;
    } catch (error) {
      errors.push(error);
    }
    for (const hook of [...this.#shutdownHooks].reverse()) {
      await Promise.resolve()
        .then(hook)
        .catch((error: unknown) => errors.push(error));
    }
    this.#worker = undefined;
    if (errors.length > 0)
      throw errors.length === 1 ? errors[0] : new AggregateError(errors, `the app failed: ${errors.join("; ")}`);
  }

  /** Stops claiming. `run` returns when the running jobs are done. */
  drain(): void {
    this.#worker?.drain();
  }

  /** Drains and aborts the signals of the running jobs. */
  stop(): void {
    this.#worker?.stop();
  }

  #define(name: string, definition: Definition): void {
    if (!TASK_NAME.test(name)) {
      throw new TypeError(
        `invalid task name "${name}": use up to 128 letters, digits and . _ - : /, starting with a letter or digit`,
      );
    }
    if (this.#definitions.has(name))
      throw new TypeError(`the task ${name} is already defined; task names must be unique in an app`);
    this.#definitions.set(name, definition);
  }

  #newWorker(options: RunOptions): Worker {
    const runnable = [...this.#definitions].filter(([, definition]) => definition.handler);
    if (runnable.length === 0)
      throw new TypeError("the app has no task with a handler; import the modules that define them before run()");
    const queues = options.queues ?? [...new Set(runnable.map(([, definition]) => definition.queue))];
    const dispatch = (job: RunningJob, source: SignalSource): unknown => this.#dispatch(withSignal(job, source), 0);
    const handler: RunningHandler = (job, signal) => dispatch(job, { signal });
    lazyHandlers.set(handler, dispatch);
    const kinds = runnable.map(([name]) => name);
    const rotateQueues = options.rotateQueues ?? !options.queues;
    const needsHost = [...this.#schedules.declared.values()].some((schedule) => schedule.each);
    const labels = needsHost ? { host: hostname(), ...options.labels } : options.labels;
    return new Worker(
      { ...options, slots: options.slots ?? 10, labels, rotateQueues, queues, kinds, client: this.client },
      handler,
    );
  }

  #dispatch(job: TaskJob, index: number): unknown {
    const middleware = this.#middleware[index];
    if (middleware)
      return middleware.run
        ? middleware.run(job, async () => this.#dispatch(job, index + 1))
        : this.#dispatch(job, index + 1);
    const { handler, schema } = this.#definitions.get(job.kind) ?? {};
    if (!handler) throw new NotRetryable(`the app has no handler for the task ${job.kind}`);
    const args = job.payload ?? {};
    return schema
      ? validate(job.kind, schema, args).then((valid) => handler(valid as never, job))
      : handler(args as never, job);
  }
}

const SOURCE = Symbol("signal source");
/** One getter for all jobs keeps them the same shape for the JavaScript engine, which a closure for each would not. */
const LAZY_SIGNAL = {
  get(this: { [SOURCE]: SignalSource }): AbortSignal {
    return this[SOURCE].signal;
  },
};

function withSignal(job: RunningJob & { [SOURCE]?: SignalSource }, source: SignalSource): TaskJob {
  Object.defineProperty(job, SOURCE, { value: source });
  return Object.defineProperty(job, "signal", LAZY_SIGNAL) as TaskJob;
}
