import type { Problem } from "./calls.js";
export declare class PunctualError extends Error {
    name: string;
}
export declare class Refused extends PunctualError {
    name: string;
    readonly status: number;
    readonly problem: Problem;
    readonly code: string;
    constructor(status: number, problem: Problem);
}
export declare class Unavailable extends PunctualError {
    name: string;
    readonly retryAfter: number | undefined;
    readonly elsewhere: boolean;
    constructor(message: string, retryAfter?: number, elsewhere?: boolean);
}
export declare class LowDisk extends Unavailable {
}
export declare function notPunctual(status: number, detail: string): Refused;
export declare function isForeign(error: unknown): boolean;
export declare function isInvalid(error: unknown): boolean;
export declare function rejectsField(error: unknown, pointer: string): boolean;
export declare function refusal(status: number, code: string, detail: string, title?: string): Refused;
export declare function errorOf(source: string, status: number, problem: Problem, retryAfter?: string): Unavailable | Refused;
export declare class Backoff {
    failures: number;
    next(asked?: number): number;
}
