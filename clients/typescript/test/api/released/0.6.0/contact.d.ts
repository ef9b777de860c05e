import { Refused } from "./errors.js";
export declare class Contact {
    #private;
    problem: string | undefined;
    constructor(canRenewToken: boolean);
    succeeded(): void;
    failed(error: Error): void;
    isTemporary(error: Refused): boolean;
}
