/** Validates task arguments with any Standard Schema validator (https://standardschema.dev), such as Zod, Valibot or ArkType. */
import { isDeepStrictEqual } from "node:util";

import { NotRetryable } from "./job.js";
import { decode, encode, isObject } from "./json.js";
import { split } from "./shapes.js";

const ISO_INSTANT = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;
const ISSUES_SHOWN_MAX = 10;

/** The part of the Standard Schema interface, version 1, that this library uses. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type SchemaResult<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] };

export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** The arguments do not match the task's schema. `enqueue` throws it; in a worker it fails the job. */
export class InvalidArguments extends NotRetryable {
  override name = "InvalidArguments";
  readonly issues: readonly SchemaIssue[];

  constructor(task: string, issues: readonly SchemaIssue[]) {
    const shown = issues
      .slice(0, ISSUES_SHOWN_MAX)
      .map((issue) => [placeOf(issue), issue.message].filter(Boolean).join(": "));
    super(`invalid arguments for task ${task}: ${shown.join("; ")}`);
    this.issues = issues;
  }
}

/**
 * Validates decoded JSON. JSON has no Date and no small bigint, so where the schema rejects a timestamp string or an integer,
 * it is asked again with a Date or a bigint in that place.
 */
export async function validate<Output>(
  task: string,
  schema: StandardSchema<unknown, Output>,
  payload: unknown,
): Promise<Output> {
  const first = await schema["~standard"].validate(payload);
  if (!first.issues) return first.value;
  const revived = copyOf(payload);
  const places = new Set(first.issues.filter((issue) => revive(revived, keysOf(issue))).map(placeOf));
  if (places.size === 0) throw new InvalidArguments(task, first.issues);
  const second = await schema["~standard"].validate(revived);
  if (!second.issues) return second.value;
  // Where the conversion did not help, the first message describes what the caller sent.
  const describe = (issue: SchemaIssue): SchemaIssue =>
    first.issues.find((one) => places.has(placeOf(one)) && placeOf(one) === placeOf(issue)) ?? issue;
  throw new InvalidArguments(task, second.issues.map(describe));
}

/**
 * Validates a value that has more types than JSON. The schema decides: it gets the JSON of each part whose type it rejects, or
 * that it would replace although it takes that JSON unchanged. `input` is what it accepted. With `acceptJson`, the plain
 * JSON gives the same output, and with `rejectJson` an error or other content. With `typesMatter`, the schema accepts
 * both the value and its JSON, but with different outputs.
 */
export async function validateTyped(
  task: string,
  schema: StandardSchema,
  sent: unknown,
): Promise<{ input: unknown; output: unknown; acceptJson: boolean; rejectJson?: boolean; typesMatter?: boolean }> {
  let input = sent;
  const attempt = async (make: () => unknown): Promise<unknown> => validate(task, schema, copyOf(make()));
  const [typed, plain] = await Promise.allSettled([
    attempt(() => sent).catch((error: unknown) => {
      input = withJsonAt(sent, error instanceof InvalidArguments ? error.issues.map(keysOf) : [[]]);
      return attempt(() => input).catch(() => Promise.reject(error));
    }),
    attempt(() => decode(encode(sent))),
  ]);
  if (typed.status === "rejected") throw typed.reason;
  if (plain.status === "rejected") return { input, output: typed.value, acceptJson: false, rejectJson: true };
  if (isDeepStrictEqual(typed.value, plain.value)) return { input, output: typed.value, acceptJson: true };
  const preferred = withJsonIfKept(input, typed.value, plain.value);
  const output = isDeepStrictEqual(preferred, input) ? typed.value : await attempt(() => (input = preferred));
  const rejectJson = !haveSameJson(output, plain.value);
  return { input, output, acceptJson: isDeepStrictEqual(output, plain.value), rejectJson, typesMatter: true };
}

function haveSameJson(one: unknown, other: unknown): boolean {
  try {
    return encode(one) === encode(other);
  } catch {
    return false; // A schema may transform its input into an object with cycles.
  }
}

/** A value that would lose its content stays as it is. */
function jsonOf(value: unknown): unknown {
  const { json, problem, isEncoded } = split(value, "args");
  if (problem || (isEncoded && !haveSameJson(json, value))) return value;
  return typeof value === "number" || value === undefined ? value : decode(encode(json));
}

function withJsonAt(value: unknown, paths: string[][]): unknown {
  if (paths.length === 0) return value;
  if (!isContainer(value) || paths.some((path) => path.length === 0)) return jsonOf(value);
  const byKey = new Map<string, string[][]>(paths.map(([key]) => [key!, []]));
  for (const [key, ...rest] of paths) byKey.get(key!)!.push(rest);
  return mapped(value, (inner, key) => withJsonAt(inner, byKey.get(key) ?? []));
}

/** `typed` and `plain` are what the schema made of the value and of its JSON. */
function withJsonIfKept(value: unknown, typed: unknown, plain: unknown): unknown {
  if (isContainer(value))
    return mapped(value, (inner, key) => withJsonIfKept(inner, child(typed, key), child(plain, key)));
  return !isDeepStrictEqual(typed, value) && isDeepStrictEqual(plain, jsonOf(value)) ? plain : value;
}

/** The place of a getter that the schema reads, but JSON left out. `direct` is the schema's output for the original value. */
export function replacedGetter(sent: unknown, output: unknown, direct: unknown, place: string): string | undefined {
  if (!isObject(sent) || !isContainer(output) || "toJSON" in sent) return undefined;
  for (const key of Object.keys(isContainer(direct) ? { ...direct, ...output } : output)) {
    const inner = output[key];
    const isHidden = !Object.hasOwn(sent, key) && sent[key] !== undefined && typeof sent[key] !== "function";
    if (isHidden && !isDeepStrictEqual(sent[key], inner)) return `${place}.${key}`;
    const found = replacedGetter(sent[key], inner, child(direct, key), `${place}.${key}`);
    if (found) return found;
  }
  return undefined;
}

/** Copies arrays and plain objects. Instances of other classes are shared. */
function copyOf(value: unknown): unknown {
  return isContainer(value) ? mapped(value, copyOf) : value;
}

function mapped(container: object, change: (inner: unknown, key: string) => unknown): unknown {
  if (Array.isArray(container)) return container.map((inner, index) => change(inner, String(index)));
  const copy = Object.fromEntries(Object.entries(container).map(([key, inner]) => [key, change(inner, key)]));
  return Object.getPrototypeOf(container) ? copy : Object.setPrototypeOf(copy, null);
}

function child(parent: unknown, key: string): unknown {
  return isContainer(parent) && Object.hasOwn(parent, key) ? parent[key] : undefined;
}

function revive(root: unknown, keys: string[]): boolean {
  const key = keys.pop();
  const parent = keys.reduce(child, root);
  if (key === undefined || !isObject(parent)) return false;
  const value = child(parent, key);
  if (typeof value === "string" && ISO_INSTANT.test(value)) parent[key] = new Date(value);
  else if (Number.isInteger(value)) parent[key] = BigInt(value as number);
  else return false;
  return true;
}

function isContainer(value: unknown): value is Record<string, unknown> {
  return (
    Array.isArray(value) ||
    (isObject(value) && Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null)
  );
}

function keysOf(issue: SchemaIssue): string[] {
  return Array.from(issue.path ?? [], (segment) => String(typeof segment === "object" ? segment.key : segment));
}

function placeOf(issue: SchemaIssue): string {
  return keysOf(issue).join(".");
}
