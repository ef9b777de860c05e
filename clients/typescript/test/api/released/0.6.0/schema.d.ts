import { NotRetryable } from "./job.js";
export interface StandardSchema<Input = unknown, Output = Input> {
    readonly "~standard": {
        readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
        readonly types?: {
            readonly input: Input;
            readonly output: Output;
        } | undefined;
    };
}
export type SchemaResult<Output> = {
    readonly value: Output;
    readonly issues?: undefined;
} | {
    readonly issues: readonly SchemaIssue[];
};
export interface SchemaIssue {
    readonly message: string;
    readonly path?: readonly (PropertyKey | {
        readonly key: PropertyKey;
    })[] | undefined;
}
export declare class InvalidArguments extends NotRetryable {
    name: string;
    readonly issues: readonly SchemaIssue[];
    constructor(task: string, issues: readonly SchemaIssue[]);
}
export declare function validate<Output>(task: string, schema: StandardSchema<unknown, Output>, payload: unknown): Promise<Output>;
export declare function validateTyped(task: string, schema: StandardSchema, sent: unknown): Promise<{
    input: unknown;
    output: unknown;
    acceptJson: boolean;
    rejectJson?: boolean;
    typesMatter?: boolean;
}>;
export declare function replacedGetter(sent: unknown, output: unknown, direct: unknown, place: string): string | undefined;
