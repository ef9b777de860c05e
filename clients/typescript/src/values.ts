/**
 * The stored form of a task's arguments and results.
 *
 * The payload is plain JSON, and its shape travels beside it: in a label, which servers and workers of 0.3 know too, or in
 * `payload_types` if it is too long for that. A job requires a worker label only if an older worker would misread it.
 */
import { createHash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

import type { SubmitExecution } from "./calls.js";
import { rejectsField } from "./errors.js";
import { RESULT_BYTES_MAX } from "./job.js";
import { decode, encode, isObject } from "./json.js";
import { LABELS_MAX } from "./limits.js";
import { replacedGetter, validate, validateTyped, type StandardSchema } from "./schema.js";
import { canonical, generalised, join, Loss, split, type Shape, type Split } from "./shapes.js";
import { warnOnce } from "./warnings.js";

export const TYPES_LABEL = "punctual.types";
const READER = "punctual.values";
const READS_LABEL = "typescript";
const READS_FIELD = "typescript-2";
export const WORKER_LABELS = { [READER]: `${READS_LABEL},${READS_FIELD}` };
const LABEL_BYTES_MAX = 255;
/** The keys of the envelope in which release 0.3 stored a payload with its shape. */
const HEADER = "$punctual.ts";
const CONTENT = "$value";
const RESULT_TYPES = "$punctual.types";

interface Header {
  types?: Shape;
}

/** An execution's `payload_types` or `result_types`. Other libraries write other keys. */
interface Notes {
  /** `json` holds a result that other readers would misread. */
  typescript?: { shape?: Shape; json?: unknown; problem?: string };
}

/** What is known about the workers of a task. */
export interface Readers {
  /** The task has `values: "typed"`, or its schema rejects the plain JSON. */
  areTyped: boolean;
  /** Their schema turns the plain JSON into the same value. */
  acceptJson: boolean;
}

function invalid(task: string, problem: string): TypeError {
  return new TypeError(`cannot enqueue ${task}: ${problem}`);
}

/** Copies the arguments. Unless `isLenient`, throws if they would lose content. */
export function splitArguments(task: string, args: unknown, isLenient = false): Split {
  let parts: Split;
  try {
    parts = split(args, "args");
  } catch (cause) {
    throw Object.assign(invalid(task, cause instanceof Error ? cause.message : String(cause)), { cause });
  }
  if (parts.problem && !isLenient) throw invalid(task, parts.problem);
  if (parts.warning && !isLenient) warnOnce(parts.warning);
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
): Promise<{ parts: Split; acceptJson: boolean; rejectJson?: boolean }> {
  const parts = splitArguments(task, args, true);
  const plain = parts.shape || parts.problem ? asJson(args) : parts;
  const sent = parts.problem ? args : valueOf(parts);
  const { input, output, acceptJson, rejectJson } =
    plain === parts
      ? { input: sent, output: await validate(task, schema, sent), acceptJson: true, rejectJson: false }
      : await validateTyped(task, schema, sent);
  if (parts.problem && !acceptJson) throw invalid(task, parts.problem);
  const direct = parts.warning && (await validate(task, schema, args).catch(() => undefined));
  const getter = replacedGetter(args, output, direct, "args");
  if (getter)
    throw invalid(task, `${getter} is a getter, which JSON leaves out; send a plain object, or add a toJSON method`);
  if (parts.warning && !isDeepStrictEqual(direct, output)) warnOnce(parts.warning);
  if (acceptJson && (parts.problem || parts.loss === Loss.meaning)) return { parts: plain, acceptJson };
  return { parts: input === sent ? parts : splitArguments(task, input), acceptJson, rejectJson };
}

/** The submission with these arguments. */
export function withArguments(
  submission: SubmitExecution,
  parts: Split,
  { areTyped, acceptJson }: Readers,
): SubmitExecution {
  const { json, shape, loss } = parts;
  const body = { ...submission, payload: json };
  if (isPlain(parts)) return body;
  const hasRoom = Object.keys(submission.labels ?? {}).length < LABELS_MAX && !hasHeader(json);
  const label = shape && hasRoom ? labelOf(parts, shape) : undefined;
  if (label) body.labels = { ...submission.labels, [TYPES_LABEL]: label.text };
  if (!label?.isExact && (!acceptJson || hasHeader(json))) body.payload_types = { typescript: { shape } };
  const hasTypes = loss === Loss.type && !acceptJson;
  if (loss === Loss.meaning || hasHeader(json) || (hasTypes && areTyped))
    body.requires = { ...submission.requires, [READER]: label ? READS_LABEL : READS_FIELD };
  // With "?", only workers of 0.3 pass the job over. Their handlers count on types that they cannot find.
  else if (hasTypes && !label) body.requires = { ...submission.requires, [READER]: `${READS_FIELD}?` };
  return body;
}

/** The submission without `payload_types`, for a server or relay that may be older than 0.4. */
export function inOlderFormat({ payload_types, ...body }: SubmitExecution): SubmitExecution {
  if (!body.requires?.[READER]?.startsWith(READS_FIELD)) return body;
  const payload = {
    [HEADER]: { types: (payload_types as Notes | undefined)?.typescript?.shape },
    [CONTENT]: body.payload,
  };
  return { ...body, payload, requires: { ...body.requires, [READER]: READS_LABEL } };
}

/** Sends a request, and again with its submissions in the older format if the server needs that. */
export function sendWithTypes<T>(send: (format: typeof inOlderFormat) => Promise<T>): Promise<T> {
  return send((body) => body).catch((error: unknown) =>
    rejectsField(error, "/payload_types") ? send(inOlderFormat) : Promise.reject(error),
  );
}

/** A label that is not exact only leaves out undefined properties. */
function labelOf(parts: Split, shape: Shape): { text: string; isExact: boolean } | undefined {
  const fits = (text: string): boolean => Buffer.byteLength(text) <= LABEL_BYTES_MAX && !/\p{Cc}/u.test(text);
  const exact = JSON.stringify(shape);
  if (fits(exact)) return { text: exact, isExact: true };
  const shorter = generalised(parts.json, shape);
  const text = JSON.stringify(shorter);
  if (parts.loss === Loss.meaning || !fits(text)) return undefined;
  const [got, sent] = [join(decode(encode(parts.json)), shorter, true), valueOf(parts)];
  return isDeepStrictEqual(defined(got), defined(sent)) ? { text, isExact: isDeepStrictEqual(got, sent) } : undefined;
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
export function argumentsOf({
  payload,
  payload_types,
  labels,
}: Pick<SubmitExecution, "payload" | "payload_types" | "labels">): unknown {
  const note = (payload_types as Notes | null | undefined)?.typescript;
  if (note) return join(payload, note.shape);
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

/** The stored form of a result. The work is done, so a result that loses content is stored as JSON, with the cause. */
export function packResult(result: unknown): unknown {
  let parts: Split;
  try {
    parts = split(result, "result");
  } catch (error) {
    // JSON does not see a cycle that passes through a Set or Map.
    parts = { ...asJson(result), problem: error instanceof Error ? error.message : String(error) };
  }
  const { shape, problem, warning, isEncoded } = parts;
  if (warning && !problem) warnOnce(warning);
  const { json } = problem ? asJson(result) : parts;
  if (!problem && !shape && !isLeftOut(json)) return json;
  if (isEncoded && !problem) {
    const reason =
      "it is not plain JSON; read it with the TypeScript library, version 0.3 or later, " +
      'or give the task the option values: "json" in its worker';
    return withTypes({ result_left_out: true, reason }, { shape, json });
  }
  const tooLarge = { problem: `with its types, it exceeds the limit of ${RESULT_BYTES_MAX} bytes` };
  const forms = [problem ? { problem } : { shape }, tooLarge].map((note) => withTypes(json, note));
  const fitting = forms.find((packed) => Buffer.byteLength(encode(packed)) <= RESULT_BYTES_MAX);
  if (fitting || problem || parts.loss === Loss.meaning) return fitting ?? forms[0];
  if (Buffer.byteLength(encode(json)) <= RESULT_BYTES_MAX)
    warnOnce(`a result is stored as plain JSON: ${tooLarge.problem}`);
  return json;
}

/** The server shows `value` as the result, so other readers get plain JSON. With an older server, they throw. */
function withTypes(value: unknown, typescript: Notes["typescript"]): unknown {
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
  const own = (types as Notes | null | undefined)?.typescript;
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
