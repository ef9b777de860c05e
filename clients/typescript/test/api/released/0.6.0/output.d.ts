import type { LeaseRef, LogItem } from "./calls.js";
export declare class Output {
    #private;
    get length(): number;
    get requestBytes(): number;
    write(text: string): void;
    keepLast(size: number): void;
    forget(offset?: number): void;
    items(reference: LeaseRef, limit?: number): LogItem[];
}
export declare function lineOf(values: unknown[]): string;
