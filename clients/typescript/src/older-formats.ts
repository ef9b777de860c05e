/**
 * Everything about a job's arguments that exists only for the workers, servers and producers of releases 0.2 and 0.3.
 *
 * A worker of 0.3 reads a shape only from a label, or from an envelope that other workers cannot open. So a shape that fits into
 * a label travels there, and all workers can run the job. A job requires a worker label only if an older worker would misread it.
 */
import { isDeepStrictEqual } from "node:util";

import type { SubmitExecution } from "./calls.js";
import { Refused, rejectsField } from "./errors.js";
import { decode, encode, isObject } from "./json.js";
import { LABELS_MAX } from "./limits.js";
import { EACH, join, Loss, put, type Shape, type Split } from "./shapes.js";

export const TYPES_LABEL = "punctual.types";
const READER = "punctual.values";
const READS_LABEL = "typescript";
const READS_FIELD = "typescript-2";
export const WORKER_LABELS = { [READER]: `${READS_LABEL},${READS_FIELD}` };
const LABEL_BYTES_MAX = 255;
/** The keys of the envelope in which release 0.3 stored a payload with its shape. */
const HEADER = "$punctual.ts";
const CONTENT = "$value";

/** What is known about the workers of a task. */
export interface Readers {
  /** The task has `values: "typed"`, or its schema rejects the plain JSON. */
  areTyped: boolean;
  /** Their schema turns the plain JSON into the same value. */
  acceptJson: boolean;
}

/** Moves a short shape from `payload_types` into the label, and keeps the job from workers that would misread it. */
export function forOlderWorkers(
  { payload_types, ...rest }: SubmitExecution,
  parts: Split,
  { areTyped, acceptJson }: Readers,
): SubmitExecution {
  const { json, shape, loss } = parts;
  const body: SubmitExecution = rest;
  const hasRoom = Object.keys(body.labels ?? {}).length < LABELS_MAX && !hasHeader(json);
  const label = shape && hasRoom ? labelOf(parts, shape) : undefined;
  if (label) body.labels = { ...body.labels, [TYPES_LABEL]: label.text };
  if (!label?.isExact && (!acceptJson || hasHeader(json))) body.payload_types = payload_types;
  const hasTypes = loss === Loss.type && !acceptJson;
  if (loss === Loss.meaning || hasHeader(json) || (hasTypes && areTyped))
    body.requires = { ...body.requires, [READER]: label ? READS_LABEL : READS_FIELD };
  // With "?", only workers of 0.3 pass the job over. Their handlers count on types that they cannot find.
  else if (hasTypes && !label) body.requires = { ...body.requires, [READER]: `${READS_FIELD}?` };
  return body;
}

/** Restores the arguments of a job without `payload_types`. */
export function olderArguments({ payload, labels }: Pick<SubmitExecution, "payload" | "labels">): unknown {
  if (hasHeader(payload) && Object.hasOwn(payload, CONTENT)) return join(payload[CONTENT], payload[HEADER].types);
  const label = labels?.[TYPES_LABEL];
  return label === undefined ? payload : join(payload, JSON.parse(label) as Shape);
}

export function hasHeader(json: unknown): json is Record<string, unknown> & { [HEADER]: { types?: Shape } } {
  return isObject(json) && isObject(json[HEADER]);
}

/** The submission without `payload_types`, for a server or relay that may be older than 0.4. */
export function inOlderFormat({ payload_types, ...body }: SubmitExecution): SubmitExecution {
  const shape = (payload_types as { typescript?: { shape?: Shape } } | undefined)?.typescript?.shape;
  return body.requires?.[READER]?.startsWith(READS_FIELD) ? inEnvelope(body, shape) : body;
}

function inEnvelope(body: SubmitExecution, types: Shape | undefined): SubmitExecution {
  const labels = { ...body.labels };
  delete labels[TYPES_LABEL];
  return {
    ...body,
    labels: Object.keys(labels).length > 0 ? labels : undefined,
    payload: { [HEADER]: { types }, [CONTENT]: body.payload },
    payload_types: undefined,
    requires: { ...body.requires, [READER]: READS_LABEL },
  };
}

/**
 * Sends a request, and again with its submissions in the older format if the server needs that. A job with a `shape` is also
 * sent again after a conflict, because 0.3 may have enqueued the same call under its id or key.
 */
export function sendWithTypes<T>(send: (format: typeof inOlderFormat) => Promise<T>, shape?: Shape): Promise<T> {
  return send((body) => body).catch((error: unknown) => {
    if (shape && error instanceof Refused && ["id_conflict", "idempotency_conflict"].includes(error.code))
      return send((body) => inEnvelope(body, shape));
    return rejectsField(error, "/payload_types") ? send(inOlderFormat) : Promise.reject(error);
  });
}

/** A label that is not exact only leaves out undefined properties. */
function labelOf(parts: Split, shape: Shape): { text: string; isExact: boolean } | undefined {
  const fits = (text: string): boolean => Buffer.byteLength(text) <= LABEL_BYTES_MAX && !/\p{Cc}/u.test(text);
  const exact = JSON.stringify(shape);
  if (fits(exact)) return { text: exact, isExact: true };
  const shorter = generalised(parts.json, shape);
  const text = JSON.stringify(shorter);
  if (parts.loss === Loss.meaning || !fits(text)) return undefined;
  const json = decode(encode(parts.json));
  const [got, sent] = [join(json, shorter, true), join(json, shape)];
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

/** A shorter shape that treats all items of an array alike. The caller must check that it gives the same value. */
function generalised(json: unknown, shape: Shape): Shape {
  if (typeof shape === "string" || !isObject(json)) return shape;
  if (Array.isArray(shape) && shape[0] !== EACH) return [shape[0], generalised(json, shape[1])];
  if (Array.isArray(shape)) return [EACH, generalised(json[0], shape[1])];
  const entries = Object.entries(shape).filter(([, inner]) => inner !== "undefined");
  const shapes = entries.map(([key, inner]) => [key, generalised(json[key], inner)] as const);
  return Array.isArray(json) ? [EACH, shapes.map(([, inner]) => inner).reduce(merged, {})] : Object.fromEntries(shapes);
}

function merged(first: Shape, second: Shape): Shape {
  if (typeof first === "string" || typeof second === "string") return second;
  if (Array.isArray(first) && Array.isArray(second)) return [second[0], merged(first[1], second[1])];
  if (Array.isArray(first) || Array.isArray(second)) return second;
  const both = { ...first };
  for (const [key, inner] of Object.entries(second))
    put(both, key, Object.hasOwn(first, key) ? merged(first[key]!, inner) : inner);
  return both;
}
