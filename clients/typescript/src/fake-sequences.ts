/** Simulates sequences in memory for `FakeClient`. */
import type { RecordedJob } from "./testing.js";

export class FakeSequences {
  /** The jobs of each sequence in order. The first is the job that may run, or the dead letter that blocks the rest. */
  readonly lines = new Map<string, RecordedJob[]>();
  readonly discarded = new WeakSet<RecordedJob>();

  /**
   * Adds `job` to the end of its sequence. The exception is a replay: if `replayed` is the dead letter that blocks the
   * sequence, `job` replaces it at the front.
   */
  join(job: RecordedJob, replayed?: RecordedJob): void {
    if (!job.submission.sequence) return;
    const line = this.lines.get(nameOf(job)) ?? [];
    this.lines.set(nameOf(job), line);
    if (replayed && line[0] === replayed) line[0] = job;
    else line.push(job);
    job.state = "waiting";
  }

  /** Returns a list with one item, the first job of `job`'s sequence. The list is empty if no job is ahead of `job`. */
  firstBefore(job: RecordedJob): RecordedJob[] {
    const first = job.submission.sequence && this.lines.get(nameOf(job))?.[0];
    return first && first !== job ? [first] : [];
  }

  /** Removes the ended jobs from the front of each sequence, and makes the next job ready. */
  settle(): void {
    for (const [name, line] of this.lines) {
      while (line[0] && !["waiting", "ready", "leased"].includes(line[0].state) && !this.#holds(line[0])) line.shift();
      if (!line[0]) this.lines.delete(name);
      else if (line[0].state === "waiting") line[0].state = "ready";
    }
  }

  #holds(job: RecordedJob): boolean {
    return job.state === "dead_lettered" && job.submission.sequence?.on_failure !== "continue" && !this.discarded.has(job);
  }
}

function nameOf({ tenant, submission }: RecordedJob): string {
  return `${tenant} ${submission.sequence?.key}`;
}
