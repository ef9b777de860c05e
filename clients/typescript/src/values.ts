/**
 * The stored form of a task's arguments and results.
 *
 * Plain JSON is stored as it is. Arguments whose JSON still makes sense to any worker keep it, with their shape in a label.
 * Other arguments go into an envelope, and the job requires a worker that can open it.
 */
import { createHash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

import type { SubmitExecution } from "./calls.js";
import { RESULT_BYTES_MAX } from "./job.js";
import { decode, encode, isObject } from "./json.js";
import { LABELS_MAX } from "./limits.js";
import { validate, type StandardSchema } from "./schema.js";
import { canonical, generalised, join, Loss, split, type Shape, type Split } from "./shapes.js";

export const TYPES_LABEL = "punctual.types";
export const WORKER_LABELS = { "punctual.values": "typescript" };
const LABEL_BYTES_MAX = 255;
const HEADER = "$punctual.ts";
const CONTENT = "$value";
const RESULT_TYPES = "$punctual.types";

interface Header {
  types?: Shape;
}

/** An execution's `result_types`. Other libraries write other keys. */
interface ResultTypes {
  /** `json` is left out if it is the execution's `result`. */
  typescript?: { shape?: Shape; json?: unknown; problem?: string };
}

/** What is known about the workers of a task. */
export interface Readers {
  /** They use this library, so they can open an envelope. */
  areTyped: boolean;
  /** Their schema turns the plain JSON into the same value. */
  acceptJson: boolean;
}

function invalid(task: string, problem: string): TypeError {
  return new TypeError(`cannot enqueue ${task}: ${problem}`);
}

/** Copies the arguments. Unless `isLenient`, throws if they cannot arrive intact. */
export function splitArguments(task: string, args: unknown, isLenient = false): Split {
  let parts: Split;
  try {
    parts = split(args, "args");
  } catch (cause) {
    throw Object.assign(invalid(task, cause instanceof Error ? cause.message : String(cause)), { cause });
  }
  if (parts.problem && !isLenient) throw invalid(task, parts.problem);
  return parts;
}

export function asJson(value: unknown): Split {
  return { json: decode(encode(value)), shape: undefined, loss: Loss.trivial, problem: undefined };
}

/** A new copy of the value, as a worker gets it. */
export function valueOf({ json, shape }: Split): unknown {
  return join(decode(encode(json)), shape);
}

/** Whether the arguments are stored as they are. */
export function isPlain({ json, shape }: Split): boolean {
  return shape === undefined && !hasHeader(json);
}

/** Validates the arguments, and finds out whether the schema makes the same of their plain JSON. Reads them before it first waits. */
export async function checkArguments(
  task: string,
  schema: StandardSchema,
  args: unknown,
): Promise<{ parts: Split; acceptJson: boolean }> {
  const parts = splitArguments(task, args, true);
  if (!parts.shape && !parts.problem)
    return validate(task, schema, valueOf(parts)).then(() => ({ parts, acceptJson: true }));
  const plain = asJson(args);
  const [intact, fromJson] = await Promise.allSettled([
    validate(task, schema, parts.problem ? args : valueOf(parts)),
    validate(task, schema, valueOf(plain)),
  ]);
  if (intact.status === "rejected") throw intact.reason;
  const acceptJson = fromJson.status === "fulfilled" && isDeepStrictEqual(intact.value, fromJson.value);
  if (parts.problem && !acceptJson) throw invalid(task, parts.problem);
  return { parts: acceptJson && (parts.problem || parts.loss === Loss.meaning) ? plain : parts, acceptJson };
}

/** The submission with these arguments. */
export function withArguments(
  submission: SubmitExecution,
  parts: Split,
  { areTyped, acceptJson }: Readers,
): SubmitExecution {
  const { json, shape, loss } = parts;
  if (isPlain(parts)) return { ...submission, payload: json };
  // A worker of release 0.2.0 ignores the label, so it must not get a job whose types this task's handler counts on.
  const mayBeJson = loss === Loss.trivial || (loss === Loss.type && (acceptJson || !areTyped));
  if (shape && mayBeJson && !hasHeader(json)) {
    const hasRoom = Object.keys(submission.labels ?? {}).length < LABELS_MAX;
    const label = hasRoom && labelOf(parts, shape, areTyped);
    if (label) return { ...submission, payload: json, labels: { ...submission.labels, [TYPES_LABEL]: label } };
    if (acceptJson || (!areTyped && loss === Loss.trivial)) return { ...submission, payload: json };
  }
  if (!areTyped) {
    const places = (shape ? JSON.stringify(shape) : `the key ${HEADER}`).slice(0, 300);
    throw invalid(
      submission.kind ?? "",
      `only a TypeScript worker can restore these arguments: ${places}. Send plain JSON, or give the task the option ` +
        'values: "typed" if TypeScript runs it, or values: "json" to convert them as JSON.stringify does',
    );
  }
  const payload = { [HEADER]: { types: shape }, [CONTENT]: json };
  return { ...submission, payload, requires: { ...submission.requires, ...WORKER_LABELS } };
}

function labelOf(parts: Split, shape: Shape, isExact: boolean): string | undefined {
  const fits = (text: string): boolean => Buffer.byteLength(text) <= LABEL_BYTES_MAX && !/\p{Cc}/u.test(text);
  const exact = JSON.stringify(shape);
  if (fits(exact)) return exact;
  const shorter = generalised(parts.json, shape);
  if (!fits(JSON.stringify(shorter))) return undefined;
  try {
    const [got, sent] = [valueOf({ ...parts, shape: shorter }), valueOf(parts)];
    const isSame = isExact ? isDeepStrictEqual(got, sent) : isDeepStrictEqual(defined(got), defined(sent));
    return isSame ? JSON.stringify(shorter) : undefined;
  } catch {
    return undefined; // The items have different types in the same place.
  }
}

/** A copy without undefined properties. */
function defined(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(defined);
  if (!isObject(value) || "toJSON" in value) return value;
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, inner]) => (inner === undefined ? [] : [[key, defined(inner)]])),
  );
}

/** Restores the arguments of a job. */
export function argumentsOf(payload: unknown, labels: Record<string, string> | null | undefined): unknown {
  if (hasHeader(payload) && Object.hasOwn(payload, CONTENT)) return join(payload[CONTENT], payload[HEADER].types);
  const label = labels?.[TYPES_LABEL];
  return label === undefined ? payload : join(payload, JSON.parse(label) as Shape);
}

function hasHeader(json: unknown): json is Record<string, unknown> & { [HEADER]: Header } {
  return isObject(json) && isObject(json[HEADER]);
}

/** The unique key for `uniqueByArgs`. Types do not count if the schema makes the same value of the plain JSON. */
export function keyOf(task: string, { json, shape }: Split, acceptJson: boolean): string {
  const text = canonical(json, acceptJson ? undefined : shape);
  return `${task}:${createHash("sha256").update(text).digest("hex")}`;
}

/** The stored form of a result. The work is done, so a result that cannot arrive intact is stored as JSON, with the cause. */
export function packResult(result: unknown): unknown {
  let parts: Split;
  try {
    parts = split(result, "result");
  } catch (error) {
    // Objects of an ORM often refer to each other, but have a `toJSON` without cycles.
    parts = { ...asJson(result), problem: error instanceof Error ? error.message : String(error) };
  }
  const { json, shape, loss, problem } = parts;
  if (problem) return withTypes(asJson(result).json, { problem });
  if (!shape && !isLeftOut(json)) return json;
  if (loss === Loss.meaning) {
    const reason =
      "it is not plain JSON; read it with the TypeScript library, version 0.3 or later, " +
      'or give the task the option values: "json" in its worker';
    return withTypes({ result_left_out: true, reason }, { shape, json });
  }
  const packed = withTypes(json, { shape });
  if (Buffer.byteLength(encode(packed)) <= RESULT_BYTES_MAX) return packed;
  return withTypes(json, { problem: `with its types, it exceeds the limit of ${RESULT_BYTES_MAX} bytes` });
}

/** The server shows `value` as the result, so other readers get plain JSON. With an older server, they throw. */
function withTypes(value: unknown, typescript: ResultTypes["typescript"]): unknown {
  const reason = "it has types; upgrade the server or this library to version 0.3";
  return { [RESULT_TYPES]: { typescript }, value: value ?? null, result_left_out: true, reason };
}

/** A stored result as a current server shows it. */
export function shownResult(stored: unknown): { result: unknown; result_types?: unknown } {
  if (!isLeftOut(stored) || !stored[RESULT_TYPES]) return { result: stored };
  return { result: stored["value"], result_types: stored[RESULT_TYPES] };
}

/** Restores a stored result. Throws an error whose message is the reason if that is not possible. */
export function unpackResult(stored: unknown, types?: unknown): unknown {
  if (!types && isLeftOut(stored) && stored[RESULT_TYPES]) return unpackResult(stored["value"], stored[RESULT_TYPES]);
  const own = (types as ResultTypes | null | undefined)?.typescript;
  // The library of any language may have marked the result as changed.
  for (const note of isObject(types) ? Object.values(types) : [])
    if (isObject(note) && typeof note["problem"] === "string") throw new TypeError(note["problem"]);
  if (own) return join("json" in own ? own.json : stored, own.shape);
  if (!isLeftOut(stored)) return stored;
  throw new RangeError(
    String(stored["reason"] ?? `it has ${stored["bytes"]} bytes, and the limit is ${stored["max"]}`),
  );
}

function isLeftOut(json: unknown): json is Record<string, unknown> {
  return isObject(json) && json["result_left_out"] === true;
}
