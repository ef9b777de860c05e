import type { Overlap, Schedule, ScheduleState, SubmitExecution } from "./calls.js";
import { type Client } from "./client.js";
import { PunctualError } from "./errors.js";
import { type Duration, type JobOptions, type PeriodicOptions } from "./options.js";
export interface ScheduleOptions extends Omit<JobOptions, "uniqueByArgs" | "onConflict" | "sequence" | "sequenceOnFailure">, Pick<PeriodicOptions, "cron" | "every" | "timeZone" | "rule" | "schedule"> {
    at?: Date | string;
    rrule?: string;
    jitter?: Duration;
    startAt?: Date | string;
    endAt?: Date | string;
    maxOccurrences?: number;
    overlap?: Overlap;
    skipPast?: Duration | false;
}
export interface ScheduleRow<Args> extends ScheduleOptions {
    key: string;
    args: Args;
}
export type ScheduleOutcome = "created" | "updated" | "unchanged" | "skipped";
export interface Scheduled {
    key: string;
    scheduleId: string;
    outcome: ScheduleOutcome;
    warnings: string[];
}
export interface TaskSchedule {
    key: string;
    scheduleId: string;
    state: ScheduleState;
    nextRun: Date | undefined;
    schedule: Schedule;
}
export declare class SchedulesRejected extends PunctualError {
    name: string;
    readonly counts: Record<ScheduleOutcome, number>;
    readonly errors: {
        key: string;
        error: unknown;
    }[];
    readonly rejected: number;
    constructor(counts: Record<ScheduleOutcome, number>, errors: {
        key: string;
        error: unknown;
    }[], rejected: number);
}
export declare function scheduleId(task: string, key: string): string;
export declare class KeyedSchedules {
    #private;
    constructor(host: {
        readonly client: Client;
        readonly tenant: string;
    }, task: string);
    put(key: string, options: ScheduleOptions, jobOf: () => SubmitExecution | Promise<SubmitExecution>, onEncoded?: (characters: number) => void): Promise<Scheduled>;
    putMany<Row extends {
        key: string;
    }>(rows: Iterable<Row> | AsyncIterable<Row>, put: (row: Row, onEncoded: (characters: number) => void) => Promise<Scheduled>): Promise<Record<ScheduleOutcome, number>>;
    delete(key: string): Promise<boolean>;
    call(key: string, action: "" | ":pause" | ":resume"): Promise<TaskSchedule>;
    list(): AsyncGenerator<TaskSchedule>;
}
