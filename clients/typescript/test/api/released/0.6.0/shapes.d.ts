export declare const EACH = "*";
export type Shape = string | [string, Shape] | {
    [key: string]: Shape;
};
export declare const Loss: {
    readonly trivial: 0;
    readonly type: 1;
    readonly meaning: 2;
};
export interface Split {
    json: unknown;
    shape: Shape | undefined;
    loss: number;
    problem: string | undefined;
    warning?: string;
    isEncoded?: boolean;
}
export interface TypeCodec<Value, Encoded> {
    encode(value: Value): Encoded;
    decode(encoded: Encoded): Value;
}
export declare function registerType<Value extends object, Encoded>(name: string, type: {
    readonly prototype: Value;
}, { encode, decode }: TypeCodec<Value, Encoded>): void;
export declare function split(value: unknown, root: string): Split;
export declare function put(target: object, key: string, value: unknown): void;
export declare function join(json: unknown, shape: Shape | undefined, isStrict?: boolean): unknown;
export declare function canonical(json: unknown, shape?: Shape): string;
