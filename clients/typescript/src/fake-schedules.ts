/** The schedules of the `FakeClient`. It stores their rules, but does not evaluate them. */
import { isDeepStrictEqual } from "node:util";

import type { Rule, Schedule, ScheduleBatch, SubmitExecution } from "./calls.js";
import type { RequestParts } from "./client.js";
import { PunctualError, refusal } from "./errors.js";
import { decode, encode } from "./json.js";
import { checkSubmission, millisecondsOf } from "./limits.js";

export const SCHEDULE_ROUTE = /^\/v1\/tenants\/([^/]+)\/schedules(?:\/([^/:]+))?(?::(batch|pause|resume))?$/;

interface Stored {
  schedule: Schedule & { schedule_group?: string | null };
  isPaused: boolean;
  /** For each job that the schedule has created, a function that cancels the job. */
  cancellers: (() => void)[];
}

export class FakeSchedules {
  /** By tenant and id. */
  readonly stored = new Map<string, Stored>();

  respond(method: string, [path, encoded = "", id, action]: string[], { body, query }: RequestParts): unknown {
    const tenant = decodeURIComponent(encoded);
    if (method === "POST" && !id && action === "batch") {
      const batch = decode(encode(body)) as ScheduleBatch;
      const outcomes = [
        ...(batch.items ?? []).map((schedule) => this.#put(tenant, schedule, batch)),
        ...(batch.delete ?? []).map((one) => this.#delete(`${tenant}/${one}`, batch)),
      ];
      return { items: outcomes.map((outcome) => ({ outcome, result: { status: 200, problem: null } })) };
    }
    if (method === "GET" && !id && !action) {
      const group = (query as { schedule_group?: string } | undefined)?.schedule_group;
      const found = [...this.stored].filter(
        ([name, { schedule }]) => name.startsWith(`${tenant}/`) && (!group || schedule.schedule_group === group),
      );
      return { items: found.map(([, one]) => viewOf(one)), next_cursor: null };
    }
    if (!id || action === "batch" || method !== (action ? "POST" : "GET"))
      throw new PunctualError(`FakeClient does not support ${method} ${path}`);
    const one = this.#find(tenant, id);
    if (action) one.isPaused = action === "pause";
    return action === "resume" ? { schedule: viewOf(one) } : viewOf(one);
  }

  jobOf(tenant: string, id: string): SubmitExecution {
    return jobOf(this.#find(tenant, id).schedule);
  }

  addRun(tenant: string, id: string, cancel: () => void): void {
    this.#find(tenant, id).cancellers.push(cancel);
  }

  #delete(name: string, { cancel_open }: ScheduleBatch): string {
    if (cancel_open) for (const cancel of this.stored.get(name)?.cancellers ?? []) cancel();
    return this.stored.delete(name) ? "deleted" : "absent";
  }

  #find(tenant: string, id: string): Stored {
    const one = this.stored.get(`${tenant}/${id}`);
    if (!one) throw refusal(404, "schedule_not_found", `there is no schedule ${id}`);
    return one;
  }

  #put(tenant: string, schedule: Schedule, { skip_past: skipPast, create_paused }: ScheduleBatch): string {
    checkSubmission(jobOf(schedule));
    const name = `${tenant}/${schedule.schedule_id}`;
    const before = this.stored.get(name);
    if (skipPast && isOver(schedule.rule, skipPast) && !isDeepStrictEqual(before?.schedule.rule, schedule.rule)) {
      this.stored.delete(name);
      return "skipped";
    }
    this.stored.set(name, { isPaused: create_paused ?? false, cancellers: [], ...before, schedule });
    return !before ? "created" : isDeepStrictEqual(before.schedule, schedule) ? "unchanged" : "updated";
  }
}

function jobOf(schedule: Schedule): SubmitExecution {
  const { kind, queue, priority, payload, payload_types, retry, timeouts, concurrency_key, key_slots, labels, requires } = schedule;
  return { kind, queue, priority, payload, payload_types, retry, timeouts, concurrency_key, key_slots, labels, requires };
}

function viewOf({ schedule, isPaused }: Stored): unknown {
  return decode(encode({ ...schedule, status: { state: isPaused ? "paused" : "active", next: null } }));
}

function isOver(rule: Rule | undefined, skipPast: string): boolean {
  return Date.now() > (rule?.at ? instantOf(rule) + millisecondsOf(skipPast) : Date.parse(rule?.end_at ?? ""));
}

/**
 * When a one-time rule fires, in Unix milliseconds, or NaN for other rules. If `at` has no UTC offset, the result may
 * be off by an hour on the day of a clock change.
 */
function instantOf({ at, time_zone }: Rule = {}): number {
  if (!at || /(Z|[+-]\d\d:\d\d)$/i.test(at)) return Date.parse(at ?? "");
  const named = new Date(`${at}Z`).toLocaleString("en", { timeZone: time_zone ?? "UTC", timeZoneName: "longOffset" });
  return Date.parse(at + (named.split("GMT")[1] || "Z"));
}
