/** The server's checks of a submission, for the places where no server sees it at once: the test fake and the outbox. */
import type { SubmitExecution } from "./calls.js";
import { refusal } from "./errors.js";
import { encode, encodeStored, isObject } from "./json.js";

const PAYLOAD_BYTES_MAX = 262_144;
export const LABELS_MAX = 32;
const DAY_MS = 86_400_000;
const NAME = /^[a-z0-9][a-z0-9._-]{0,127}$/;
const KIND = /^[A-Za-z0-9][\w.:/-]{0,127}$/;
const SPAN = /^(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m(?!s))?(?:(\d+)s)?(?:(\d+)ms)?$/;
const ISO_SPAN = /^P(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d+)?)S)?)?$/i;
const UNITS_MS = [7 * DAY_MS, DAY_MS, 3_600_000, 60_000, 1_000, 1];
const INSTANT = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d.*(Z|[+-]\d\d:?\d\d)$/i;

/** Returns what is wrong with a value, if anything. */
type Check = (value: unknown) => string | false | undefined;

/** The length of a duration such as "1h30m" or "PT1H", or NaN. */
export function millisecondsOf(text: string): number {
  const parts = /\d/.test(text) ? (SPAN.exec(text) ?? ISO_SPAN.exec(text)) : null;
  return parts ? UNITS_MS.reduce((sum, unit, i) => sum + unit * Number(parts[i + 1] ?? 0), 0) : NaN;
}

const between =
  (min: number, max: number): Check =>
  (value) =>
    !(typeof value === "number" && value >= min && value <= max) && `must be a number from ${min} to ${max}`;
const whole =
  (min: number, max: number): Check =>
  (value) =>
    Number.isInteger(value) ? between(min, max)(value) : `must be an integer from ${min} to ${max}`;
const span =
  (minMs: number, maxDays: number): Check =>
  (value) =>
    between(minMs, maxDays * DAY_MS)(typeof value === "string" && millisecondsOf(value)) &&
    `must be a duration such as "1h30m", from ${minMs}ms to ${maxDays}d`;
const matching =
  (pattern: RegExp, rule: string): Check =>
  (value) =>
    !(typeof value === "string" && pattern.test(value)) && rule;
const oneOf =
  (...words: string[]): Check =>
  (value) =>
    !words.includes(value as string) && `must be one of ${words.join(", ")}`;
const text =
  (min: number, max: number): Check =>
  (value) =>
    (typeof value !== "string" ||
      between(min, max)(Buffer.byteLength(value)) ||
      /[\p{Cc}\p{Surrogate}]/u.test(value)) &&
    `must be a text of ${min} to ${max} bytes without control characters`;
const list =
  (max: number, check: Check): Check =>
  (value) =>
    Array.isArray(value) && value.length <= max
      ? value.map(check).find(Boolean)
      : `must be a list of at most ${max} items`;
const name = matching(NAME, "must have 1 to 128 characters of a-z, 0-9 and . _ -, and start with a letter or digit");

const labels: Check = (value) => {
  if (!isObject(value) || Array.isArray(value) || Object.keys(value).length > LABELS_MAX)
    return `must be an object with at most ${LABELS_MAX} labels`;
  for (const [key, inner] of Object.entries(value)) {
    const problem = key.includes("=") ? 'must not contain "="' : text(1, 63)(key) || text(0, 255)(inner);
    if (problem) return `"${key}" ${problem}`;
  }
  return undefined;
};

const payload: Check = (value) => {
  try {
    return encodeStored(value) !== encode(value) && "has half of a surrogate pair";
  } catch {
    return "has more than 64 levels of nested arrays and objects";
  }
};

const fields =
  (checks: Record<string, Check>, isClosed = true): Check =>
  (value) => {
    if (!isObject(value)) return "must be an object";
    for (const [key, inner] of Object.entries(value)) {
      if (inner === undefined || inner === null) continue;
      const problem = Object.hasOwn(checks, key) ? checks[key]!(inner) : isClosed && "is an unknown field";
      if (problem) return `/${key}${problem.startsWith("/") ? "" : " "}${problem}`;
    }
    return undefined;
  };

const submission = fields(
  {
    kind: matching(KIND, "must have 1 to 128 letters, digits and . _ - : /, and start with a letter or digit"),
    queue: name,
    execution_id: name,
    payload,
    priority: whole(0, 9),
    labels,
    requires: labels,
    concurrency_key: (value) =>
      text(1, 256)(value) || ((value === "." || value === "..") && "must not be one or two dots"),
    key_slots: whole(1, 1_000),
    delay: span(0, 3_650),
    due_at: (value) =>
      (!INSTANT.test(String(value)) || Number.isNaN(Date.parse(String(value)))) &&
      "must be a time with an offset, such as 2030-01-01T00:00:00Z",
    after: list(100, name),
    run_if: oneOf("succeeded", "failed", "ended"),
    unique: fields({ key: text(1, 256), on_conflict: oneOf("reject", "return_existing", "replace", "buffer_one") }),
    sequence: fields({ key: text(1, 256), on_failure: oneOf("hold", "continue") }),
    timeouts: fields({ start: span(1, 400), attempt: span(1, 400), total: span(1, 400) }),
    retry: fields({
      max_attempts: whole(1, 100_000),
      initial_backoff: span(0, 30),
      max_backoff: span(0, 30),
      max_elapsed: span(1, 400),
      multiplier: between(1, 100),
      jitter: between(0, 1),
      max_lease_losses: whole(1, 1_000),
      non_retryable: list(64, text(1, 128)),
    }),
  },
  false,
);

function contradictionOf({
  delay,
  due_at,
  run_if,
  after,
  unique,
  retry,
  key_slots,
  concurrency_key,
  sequence,
}: SubmitExecution): string | false {
  const other = sequence && (after?.length ? "after" : unique ? "unique" : key_slots && "key_slots");
  if (other) return `/${other} cannot be combined with sequence; remove one of them`;
  if (sequence && typeof sequence.key !== "string") return "/sequence/key is required";
  if (delay && due_at) return "/delay cannot be combined with due_at";
  if (run_if && !after?.length) return "/after is required with run_if";
  if ((key_slots ?? 1) > 1 && !concurrency_key) return "/concurrency_key is required with key_slots";
  if (unique?.on_conflict === "buffer_one" && after?.length)
    return "/unique/on_conflict cannot be buffer_one with after";
  const isShorter = millisecondsOf(retry?.max_backoff ?? "") < millisecondsOf(retry?.initial_backoff ?? "5s");
  return isShorter && "/retry/max_backoff is shorter than initial_backoff";
}

/** Throws `Refused` for a submission that every server rejects. */
export function checkSubmission(body: SubmitExecution, idempotencyKey?: string): void {
  const bytes = Buffer.byteLength(encode(body.payload) + (body.payload_types ? ` ${encode(body.payload_types)}` : ""));
  if (bytes > PAYLOAD_BYTES_MAX)
    throw refusal(413, "payload_too_large", `/payload has ${bytes} bytes; the maximum is ${PAYLOAD_BYTES_MAX}`);
  const keyProblem = idempotencyKey && text(1, 256)(idempotencyKey);
  const problem = submission(body) || contradictionOf(body) || (keyProblem && `the idempotency key ${keyProblem}`);
  if (problem) throw refusal(422, "invalid_request", problem);
}
