import type { Duration } from "./options.js";
import type { TaskJob } from "./task.js";
export interface BulkOptions {
    maxSize?: number;
    maxWait?: Duration;
}
export interface BulkItem<Args> {
    readonly args: Args;
    readonly job: TaskJob;
}
export type BulkOutcomes<Result> = readonly (Result | Error | Promise<Result> | PromiseSettledResult<Result>)[] | void;
export type BulkHandler<Args, Result> = (items: BulkItem<Args>[]) => BulkOutcomes<Result> | Promise<BulkOutcomes<Result>>;
export declare class Bulk {
    #private;
    readonly maxSize: number;
    constructor({ maxSize, maxWait }: BulkOptions, handler: BulkHandler<never, unknown>);
    add(item: BulkItem<never>, patience: number): Promise<unknown>;
    flush(): void;
}
