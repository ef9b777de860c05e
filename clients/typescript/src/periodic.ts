/**
 * Synchronises an app's periodic tasks with the server's schedules, in the same way as the Python library.
 *
 * Labels on a schedule name its app, a hash of its definition, and the hashes that this definition replaced. During a rolling
 * deploy, an old replica finds its own hash among the replaced ones and leaves the schedule alone. Every write is conditional,
 * so any number of replicas can synchronise at once.
 */
import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import type { Schedule } from "./calls.js";
import { failingOnLowDisk, pages, type Client } from "./client.js";
import { Backoff, isForeign, LowDisk, PunctualError, Refused, Unavailable } from "./errors.js";
import { encode } from "./json.js";
import type { Log } from "./session.js";
import { warnOnce } from "./warnings.js";

const APP = "punctual.app";
const DEFINITION = "punctual.definition";
const REPLACED = "punctual.replaced";
/** The audit reason with which an owner deletes its own schedule. It then gets no warning about itself. */
const PRUNED = "no longer declared";
const REPLACED_MAX = 8;
const CONFLICTS_MAX = 20;
const RECHECK_MS = 300_000;

export interface SyncOptions {
  /** Deletes this app's schedules that are no longer declared. Use it after a deploy has finished. */
  prune?: boolean;
  /** With `prune`: also cancels the unfinished jobs of the deleted schedules, which no worker may claim any more. */
  cancel?: boolean;
  /** Also overwrites a newer version's definition, and a schedule that this app did not create. */
  force?: boolean;
}

/** "deferred" means that a newer version wrote the schedule within the rollout window. */
export type SyncOutcome = "created" | "updated" | "unchanged" | "deferred" | "deleted";

/** A recheck only replaces another version's definition. It does not undo an operator's edit or deletion. */
type Mode = "start" | "force" | "recheck";
type Warn = (message: string) => void;

export class Schedules {
  readonly declared = new Map<string, Schedule>();
  readonly #host: { readonly client: Client; readonly tenant: string };
  readonly #app: string;
  readonly #rolloutWindow: number;

  constructor(host: { readonly client: Client; readonly tenant: string }, app: string, rolloutWindow = 3_600_000) {
    this.#host = host;
    this.#app = app;
    this.#rolloutWindow = rolloutWindow;
  }

  idOf(task: string): string {
    return `${this.#app}.${task.toLowerCase().replace(/[:/]/g, ".")}`;
  }

  /** Syncs and prunes. On a low disk it prunes first, so that removed tasks stop even if no space returns in time. */
  async deploy({ prune, cancel = false, force }: SyncOptions): Promise<Record<string, SyncOutcome>> {
    const mode = force ? "force" : "start";
    const outcomes = await this.sync(mode).catch(async (error: unknown) => {
      if (!(error instanceof LowDisk)) throw error;
      const { unsaved, kept } = prune ? await this.#waitingForDisk() : { unsaved: [], kept: [] };
      const deleted = prune ? await this.prune(cancel, kept) : {};
      const summary = Object.entries({ "not saved": unsaved, kept, deleted: Object.keys(deleted) })
        .map(([what, ids]) => (ids.length > 0 ? `; ${what}: ${ids.join(", ")}` : ""))
        .join("");
      console.warn(`punctual: new and changed periodic tasks wait for disk space: ${error.message}${summary}`);
      try {
        return { ...(await this.sync(mode, warnOnce, { waitsForDisk: true })), ...deleted };
      } catch (last) {
        if (last instanceof Unavailable) last.message += summary;
        throw last;
      }
    });
    return { ...outcomes, ...(prune && (await this.prune(cancel))) };
  }

  /** The new schedules, and the undeclared ones that they may replace: those with the same task or times. */
  async #waitingForDisk(): Promise<{ unsaved: string[]; kept: string[] }> {
    const { client, tenant } = this.#host;
    const times = ({ rule }: Schedule): string => [rule?.cron, rule?.every, rule?.rrule].join("|");
    const unsaved = new Map<string, Schedule>();
    for (const [id, one] of this.declared) {
      if (await client.getSchedule(tenant, id).catch(ignoreMissing)) continue;
      // A dry run spells the times as the server does. It would reject a schedule whose parent is not saved.
      unsaved.set(id, one.after_schedules?.length ? one : await client.putSchedule(tenant, id, one, { dry_run: true }));
    }
    const kept: string[] = [];
    for await (const old of this.#undeclared())
      if ([...unsaved.values()].some((one) => one.kind === old.kind || times(one) === times(old))) kept.push(old.schedule_id!);
    return { unsaved: [...unsaved.keys()], kept };
  }

  async sync(
    mode: Mode,
    warn: Warn = warnOnce,
    { waitsForDisk = false, skipsManaged = false } = {},
  ): Promise<Record<string, SyncOutcome>> {
    const outcomes: Record<string, SyncOutcome> = {};
    const managed = new Map<string, Refused>();
    for (const [id, schedule] of this.#parentsFirst()) {
      for (let attempt = 1; !outcomes[id]; attempt++) {
        try {
          outcomes[id] = await this.#write(id, schedule, mode, warn, waitsForDisk);
        } catch (error) {
          // 412 means that another replica wrote first.
          if (error instanceof Refused && error.status === 412 && attempt < CONFLICTS_MAX) continue;
          if (error instanceof Refused) error.message = `schedule ${id}: ${error.message}`;
          if (!isManaged(error)) throw error;
          managed.set(id, error as Refused);
          break;
        }
      }
    }
    for (const [id, error] of managed) {
      if (!skipsManaged) {
        error.message += `; all schedules were synchronised except ${[...managed.keys()].join(", ")}`;
        throw error;
      }
      warn(
        `schedule ${id}: a manifest manages it, so this code does not change it; remove it from either the code or the manifests`,
      );
    }
    return outcomes;
  }

  async prune(cancel: boolean, kept: string[] = []): Promise<Record<string, SyncOutcome>> {
    const { client, tenant } = this.#host;
    const outcomes: Record<string, SyncOutcome> = {};
    for await (const { schedule_id, revision, status } of this.#undeclared()) {
      const id = schedule_id!;
      if (kept.includes(id)) continue;
      await client
        .deleteSchedule(tenant, id, { if_match: revision!, cancel_open: cancel ? "request" : undefined, reason: PRUNED })
        .catch(ignoreMissing);
      outcomes[id] = "deleted";
      const open = status?.open.total;
      if (open && !cancel)
        warnOnce(
          `the deleted schedule ${id} left ${open} unfinished jobs; cancel them, or next time pass cancel: true with prune`,
        );
    }
    return outcomes;
  }

  /** Only advice, so a token that cannot list schedules, or a server that is down, is no error. */
  async warnOfUndeclared(log: Log, signal: AbortSignal): Promise<void> {
    try {
      for await (const { schedule_id, kind, status } of this.#undeclared(signal)) {
        log.warn(
          `schedule ${schedule_id} still exists, with ${status?.open.total ?? 0} unfinished jobs, but this app no longer declares the ` +
            `periodic task ${kind}; after the deploy, remove it with syncSchedules({ prune: true, cancel: true }) in a named app`,
        );
      }
    } catch (error) {
      if (!(error instanceof PunctualError || signal.aborted)) throw error;
    }
  }

  async *#undeclared(signal?: AbortSignal): AsyncGenerator<Schedule> {
    const { client, tenant } = this.#host;
    const path = `/v1/tenants/${encodeURIComponent(tenant)}/schedules`;
    const prefix = `${this.#app}.`;
    for await (const schedule of pages<Schedule>((page) =>
      client.call("GET", path, { query: { ...page, prefix }, signal }),
    ))
      if (schedule.schedule_id && !this.declared.has(schedule.schedule_id) && schedule.labels?.[APP] === this.#app)
        yield schedule;
  }

  /** Checks regularly, so that after a rollback the version that still runs wins. Throws if the first sync is rejected. */
  async keepInSync(log: Log, signal: AbortSignal): Promise<void> {
    const backoff = new Backoff();
    for (let mode: Mode = "start"; !signal.aborted;) {
      let pause = Math.min(Math.max(this.#rolloutWindow, 1_000), RECHECK_MS);
      try {
        const outcomes = await this.sync(mode, (text) => log.warn(text), { skipsManaged: true });
        for (const [id, outcome] of Object.entries(outcomes)) {
          if (outcome === "updated") log.info(`schedule ${id}: updated`);
          if (outcome === "deferred")
            log.warn(
              `schedule ${id}: not updated, because a newer deploy changed it recently; after a rollback, call syncSchedules({ force: true })`,
            );
        }
        mode = "recheck";
      } catch (error) {
        if (error instanceof Unavailable) pause = backoff.next(error.retryAfter);
        // The worker decides when to give up on a proxy or a token.
        else if (isForeign(error) || (error instanceof Refused && error.status === 401)) pause = backoff.next();
        else if (mode === "start") throw error;
        log.warn(`the periodic tasks could not be synchronised; trying again in ${Math.round(pause)} ms: ${error}`);
      }
      await sleep(pause, undefined, { signal }).catch(() => undefined);
    }
  }

  /** The server rejects a schedule whose parent does not exist yet. */
  #parentsFirst(): Map<string, Schedule> {
    const sorted = new Map<string, Schedule>();
    const visit = (id: string, path: string[]): void => {
      const schedule = this.declared.get(id);
      if (!schedule || sorted.has(id)) return;
      if (path.includes(id)) {
        const cycle = [...path.slice(path.indexOf(id)), id].join(" -> ");
        throw new PunctualError(`the periodic tasks run after each other in a cycle: ${cycle}; remove one from after`);
      }
      for (const parent of schedule.after_schedules ?? []) visit(parent, [...path, id]);
      sorted.set(id, schedule);
    };
    for (const id of this.declared.keys()) visit(id, []);
    return sorted;
  }

  async #write(id: string, schedule: Schedule, mode: Mode, warn: Warn, waitsForDisk: boolean): Promise<SyncOutcome> {
    const { client, tenant } = this.#host;
    const mine = createHash("sha256").update(encode(schedule)).digest("hex").slice(0, 12);
    const labels: Record<string, string> = { ...schedule.labels, [APP]: this.#app, [DEFINITION]: mine };
    const report = ({ status }: Schedule): void => {
      for (const { detail } of status?.warnings ?? []) warn(`schedule ${id}: ${detail}`);
    };
    const put = async (condition: Parameters<Client["putSchedule"]>[3]): Promise<Schedule> => {
      const body = { ...schedule, labels };
      if (!waitsForDisk) failingOnLowDisk.add(body);
      const written = await client.putSchedule(tenant, id, body, condition);
      report(written);
      return written;
    };
    const current = await client.getSchedule(tenant, id).catch(ignoreMissing);
    if (!current) {
      if (mode === "recheck") return "unchanged";
      await put({ if_none_match: "*" });
      return "created";
    }
    const { [APP]: owner, [DEFINITION]: theirs = "", [REPLACED]: earlier = "" } = current.labels ?? {};
    if (owner !== this.#app && mode !== "force") {
      // The schedule lacks this app's label. Either someone else created it, or a manifest took it over and dropped the
      // label. A dry run shows which, because the server rejects it if a manifest manages the schedule.
      await client.putSchedule(tenant, id, schedule, { dry_run: true }).catch((error: unknown) => {
        if (isManaged(error) || !(error instanceof Refused)) throw error;
      });
      throw new PunctualError(
        `schedule ${id} was not created by this app; rename the task, or take it over with syncSchedules({ force: true })`,
      );
    }
    if (theirs === mine && mode === "recheck") return "unchanged";
    const replaced = [theirs, ...earlier.split(" ")];
    const age = Date.now() - Date.parse(current.status?.updated_at ?? "");
    if (theirs !== mine && replaced.includes(mine) && mode !== "force" && age < this.#rolloutWindow) return "deferred";
    const others = replaced.filter((hash) => hash && hash !== mine).slice(0, REPLACED_MAX);
    if (others.length > 0) labels[REPLACED] = others.join(" ");
    if (theirs === mine) {
      // Only the server knows the defaults and hidden fields. A dry run also works on a low disk.
      const options = { if_match: current.revision!, dry_run: true };
      const preview = await client.putSchedule(tenant, id, { ...schedule, labels }, options);
      if (preview.generation === current.generation) {
        report(preview);
        return "unchanged";
      }
    }
    // A PUT keeps an operator's pause.
    const written = await put({ if_match: current.revision! });
    return written.generation === current.generation ? "unchanged" : "updated";
  }
}

function isManaged(error: unknown): boolean {
  return error instanceof Refused && error.code === "managed_by_manifest";
}

function ignoreMissing(error: unknown): undefined {
  if (error instanceof Refused && error.code === "schedule_not_found") return undefined;
  throw error;
}
