import type { RunningJob } from "./job.js";
export interface ConsoleCapture {
    run<Result>(job: Pick<RunningJob, "log">, next: () => Result): Result;
    restore(): void;
}
export declare function captureConsole(): ConsoleCapture;
