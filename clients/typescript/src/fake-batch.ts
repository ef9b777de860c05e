/** The batches of `FakeClient`: counts, sealing, cancelling, retries and follow-ups, in memory. */
import type { Batch, CreateBatch, SubmitExecution } from "./calls.js";
import { refusal } from "./errors.js";
import type { RecordedJob } from "./testing.js";

export class FakeBatch {
  readonly id: string;
  readonly members: RecordedJob[] = [];
  readonly followUps = new Map<string, RecordedJob>();
  readonly #body: CreateBatch;
  readonly #submit: (followUp: SubmitExecution) => RecordedJob;
  #intake: "open" | "sealed" | "cancelled" = "open";
  /** A retry starts a new round. If that fails too, its follow-ups are submitted again. */
  #round = 0;

  constructor(id: string, body: CreateBatch, submit: (followUp: SubmitExecution) => RecordedJob) {
    this.id = id;
    this.#body = body;
    this.#submit = submit;
  }

  checkOpen(addedBy: string | null): void {
    if (this.#intake === "open") return;
    if (this.#intake === "sealed" && this.members.some((job) => job.id === addedBy && job.state === "leased")) return;
    throw refusal(409, "batch_closed", `batch ${this.id} is ${this.#intake}`);
  }

  steer(action: string | undefined): void {
    if (action === "seal" && this.#intake === "open") this.#intake = "sealed";
    if (action === "cancel") this.#intake = "cancelled";
    for (const job of this.members) {
      if (action === "cancel" && ["ready", "waiting"].includes(job.state)) job.state = "cancelled";
      if (action === "retry" && job.state === "dead_lettered") {
        job.state = "waiting";
        this.#round++;
      }
    }
  }

  submitFollowUps(): void {
    const { state } = this.view();
    if (state !== "succeeded" && state !== "failed") return;
    for (const name of [state === "succeeded" ? "on_success" : "on_failure", "on_end"] as const) {
      const [followUp, key] = [this.#body[name], `${state === "failed" ? this.#round : 0} ${name}`];
      if (followUp && !this.followUps.has(key)) this.followUps.set(key, this.#submit(followUp));
    }
  }

  /** Only the fields that a fake can know. */
  view(): Batch {
    const count = (...states: string[]): number => this.members.filter((job) => states.includes(job.state)).length;
    const [total, open, succeeded] = [this.members.length, count("waiting", "ready", "leased"), count("succeeded")];
    const [failed, cancelled] = [count("dead_lettered"), count("cancelled")];
    const whenSealed = open > 0 ? "running" : succeeded === total ? "succeeded" : "failed";
    const state = this.#intake === "sealed" ? whenSealed : this.#intake;
    return {
      ...{ batch_id: this.id, state, description: this.#body.description ?? "", labels: this.#body.labels ?? {} },
      counts: { total, open, succeeded, failed, cancelled, pending: 0, missed: 0 },
      ended_at: state === "open" || state === "running" ? null : new Date().toISOString(),
    } as Batch;
  }
}
