/** What a handler receives, and how its return value or exception becomes a report that the server accepts. */
import { inspect, types } from "node:util";

import type { Lease, WorkerError } from "./calls.js";
import { decode, encodeStored } from "./json.js";

export const RESULT_BYTES_MAX = 65_536;
const PROGRESS_BYTES_MAX = 16_384;
/** The server drops `details` from an error above 16 KiB. The margin covers the fields that it adds. */
const ERROR_BYTES_MAX = 16_000;
const ERROR_TYPE_BYTES_MAX = 128;
const MESSAGE_BYTES_MAX = 8_000;
const CAUSES_MAX = 5;
const BUILT_IN_ERROR = /^(Aggregate|Eval|Range|Reference|Syntax|Type|URI)?Error$/;

/** Fails the job without a retry. */
export class NotRetryable extends Error {
  override name = "NotRetryable";
}

/** Fails the attempt and retries after `ms` milliseconds instead of the retry policy's delay. */
export class RetryIn extends Error {
  override name = "RetryIn";
  readonly ms: number;
  constructor(ms: number, message = `the job asked to be retried in ${ms} ms`) {
    super(message);
    this.ms = ms;
  }
}

/** Returns the job to its queue without spending an attempt. It can run again after `ms` milliseconds. */
export class GiveBack extends Error {
  override name = "GiveBack";
  readonly ms: number;
  constructor(ms = 0, message = "given back") {
    super(message);
    this.ms = ms;
  }
}

/** The reason of a job's aborted signal. */
export class Stopped extends Error {
  override name = "Stopped";
}

/* eslint-disable @typescript-eslint/no-explicit-any -- an untyped handler reads its payload freely */

/** One attempt of an execution. Pass `fencing_token` to every system that the job writes to. */
export interface Job<Payload = any> extends Lease {
  payload: Payload;
  /**
   * Saves progress within a second, and before the job's outcome; a later attempt finds it in `progress`.
   * A value that cannot be encoded as at most 16 KiB of JSON is dropped with a warning.
   */
  setProgress(progress: unknown): void;
}

/** The job that a worker passes to its handler. */
export interface RunningJob<Payload = any> extends Job<Payload> {
  /** Adds a line to the job's log, formatted as by `console.log`. It never throws, and never waits for the server. */
  log(...values: unknown[]): void;
}

/** A `Handler` that may also write to the job's log. */
export type RunningHandler<Payload = any> = (job: RunningJob<Payload>, signal: AbortSignal) => unknown;

/**
 * Runs a job. The return value is stored as the result, and an exception fails the attempt. `signal` is aborted when the job
 * is cancelled, its time limit is reached, its lease is lost, or the worker is stopped.
 */
export type Handler<Payload = any> = (job: Job<Payload>, signal: AbortSignal) => unknown;

/* eslint-enable @typescript-eslint/no-explicit-any */

/** A copy of a progress value, or nothing after a warning, because the server would reject the renewal of all jobs. */
export function checkedProgress(progress: unknown, warn: (problem: string) => void): unknown {
  let problem: string;
  try {
    const text = encodeStored(progress);
    const bytes = Buffer.byteLength(text);
    if (bytes <= PROGRESS_BYTES_MAX) return decode(text);
    problem = `it has ${bytes} bytes of JSON, and the limit is ${PROGRESS_BYTES_MAX}`;
  } catch (cause) {
    problem = `it cannot be encoded as JSON: ${textOf(cause)}`;
  }
  warn(problem);
  return undefined;
}

/** A copy of a result and its size. The work is done, so a result that cannot be stored is replaced by a note. */
export function storedResult(
  result: unknown,
  pack?: (result: unknown) => unknown,
): { value: unknown; bytes: number; problem?: string } {
  if (result === undefined || result === null) return { value: undefined, bytes: 0 };
  try {
    const text = encodeStored(pack ? pack(result) : result);
    const bytes = Buffer.byteLength(text);
    if (bytes <= RESULT_BYTES_MAX) return { value: decode(text), bytes };
    const problem = `it has ${bytes} bytes of JSON, and the limit is ${RESULT_BYTES_MAX}`;
    return { value: { result_left_out: true, bytes, max: RESULT_BYTES_MAX }, bytes: 0, problem };
  } catch (error) {
    const problem = cut(`it cannot be encoded as JSON: ${textOf(error)}`, 500);
    return { value: { result_left_out: true, reason: problem }, bytes: 500, problem };
  }
}

/** Describes anything that a handler can throw, within the server's limits. */
export function storedError(thrown: unknown): WorkerError {
  const type = cut(typeOf(thrown), ERROR_TYPE_BYTES_MAX) || "Error";
  const message = cut(messageOf(thrown), MESSAGE_BYTES_MAX);
  const stack = stackOf(thrown, CAUSES_MAX);
  if (!stack) return { type, message };
  const room = ERROR_BYTES_MAX - Buffer.byteLength(JSON.stringify({ type, message }));
  return { type, message, details: { stack: cut(stack, room) } };
}

/** A class that sets no `name` inherits that of a built-in error, which `non_retryable` would not match. */
function typeOf(thrown: unknown): string {
  const name = field(thrown, "name");
  if (name !== undefined && !BUILT_IN_ERROR.test(name)) return name;
  const own = typeof thrown === "object" ? field(read(thrown, "constructor"), "name") : undefined;
  return own && !/^(Object|Array|Error)$/.test(own) ? own : (name ?? "");
}

/** An object that is not an error may keep the cause in any of its fields. */
function messageOf(thrown: unknown): string {
  const message = field(thrown, "message");
  if (!message) return textOf(thrown);
  return field(thrown, "stack") !== undefined || types.isNativeError(thrown)
    ? message
    : `${message} ${inspected(thrown)}`;
}

function stackOf(thrown: unknown, causes: number): string {
  const message = field(thrown, "message") ?? "";
  // A stack starts with the message, and a long one would leave no room for the frames.
  const stack = field(thrown, "stack")?.replace(message, () => cut(message, 1_000)) ?? "";
  const cause = causes > 0 ? read(thrown, "cause") : undefined;
  return cause === undefined ? stack : `${stack}\nCaused by: ${stackOf(cause, causes - 1) || textOf(cause)}`;
}

function read(thrown: unknown, name: string): unknown {
  try {
    return (thrown as Record<string, unknown> | null | undefined)?.[name];
  } catch {
    return undefined;
  }
}

function field(thrown: unknown, name: string): string | undefined {
  const value = read(thrown, name);
  return typeof value === "string" ? value : undefined;
}

function textOf(value: unknown): string {
  try {
    const text = String(value);
    // An AggregateError often has no message of its own.
    const inner = read(value, "errors");
    if (!text.includes("[object "))
      return Array.isArray(inner) ? `${text}: ${inner.slice(0, CAUSES_MAX).join("; ")}` : text;
  } catch {
    // It has no usable `toString`.
  }
  return inspected(value);
}

function inspected(value: unknown): string {
  try {
    return inspect(value, { depth: 4, breakLength: Infinity, maxStringLength: 1_000 });
  } catch {
    return "a value that cannot be converted to text";
  }
}

/** The start of a text that takes at most `bytes` inside a JSON string. Half of a surrogate pair becomes U+FFFD. */
export function cut(text: string, bytes: number): string {
  for (let length = Math.min(text.length, bytes); ;) {
    const start = Buffer.from(text.slice(0, length)).toString();
    const size = Buffer.byteLength(JSON.stringify(start)) - 2;
    if (size <= bytes) return start;
    length = Math.floor((length * bytes) / size);
  }
}
