/** Validates task arguments with any Standard Schema validator (https://standardschema.dev), such as Zod, Valibot or ArkType. */
import { NotRetryable } from "./job.js";
import { isObject } from "./json.js";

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

/** Copies arrays and plain objects. Instances of other classes are shared. */
function copyOf(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyOf);
  if (!isContainer(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, copyOf(inner)]));
}

function revive(root: unknown, keys: string[]): boolean {
  const child = (parent: unknown, key: string): unknown =>
    isContainer(parent) && Object.hasOwn(parent, key) ? parent[key] : undefined;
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
