import type { SubmitExecution } from "./calls.js";
export interface Transaction {
    query(sql: string, values: (string | null)[]): PromiseLike<unknown>;
}
export declare function outboxSchema(table?: string): string;
export interface OutboxRow {
    table: string | undefined;
    tenant: string;
    submission: SubmitExecution;
    traceparent: string | undefined;
    needsSameTask: boolean;
}
export declare function insertRow(transaction: Transaction, { table, tenant, submission, traceparent, needsSameTask }: OutboxRow): Promise<string>;
