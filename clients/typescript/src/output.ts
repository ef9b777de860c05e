/**
 * The part of a job's log that the server does not have yet.
 *
 * Offsets count every byte that the job wrote. The server ignores bytes that it already has, and shows a gap as a marker.
 */
import { format } from "node:util";

import type { LeaseRef, LogItem } from "./calls.js";

const BYTES_MAX = 1 << 20;
/** A full buffer drops its oldest bytes, but not those below this offset: the start of a log is as useful as its end. */
const HEAD_BYTES = 512 << 10;
/** Keeps the log items of one request below the server's limit of 1,000. */
const OVERHEAD_BYTES = 8_192;
const NOTHING: Buffer = Buffer.alloc(0);

/** Bytes that are added at the end and dropped at the start. */
class Part {
  #buffer = NOTHING;
  #start = 0;
  length = 0;

  get bytes(): Buffer {
    return this.#buffer.subarray(this.#start, this.#start + this.length);
  }

  add(data: Buffer): void {
    if (this.#start + this.length + data.length > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(2 * (this.length + data.length));
      this.bytes.copy(larger);
      this.#buffer = larger;
      this.#start = 0;
    }
    this.length += data.copy(this.#buffer, this.#start + this.length);
  }

  drop(wanted: number): void {
    const count = Math.max(Math.min(wanted, this.length), 0);
    this.#start += count;
    this.length -= count;
    if (this.length > 0) return;
    this.#buffer = NOTHING;
    this.#start = 0;
  }
}

/** A buffer of at most 1 MiB. */
export class Output {
  /** The head ends at `min(#end, HEAD_BYTES)`, and the tail at `#end`. */
  readonly #head = new Part();
  readonly #tail = new Part();
  #end = 0;

  get length(): number {
    return this.#head.length + this.#tail.length;
  }

  /** About how much all items add to a request. */
  get requestBytes(): number {
    return this.length === 0 ? 0 : Math.ceil((this.length * 4) / 3) + OVERHEAD_BYTES;
  }

  write(text: string): void {
    const data = Buffer.from(text);
    const inHead = Math.max(HEAD_BYTES - this.#end, 0);
    this.#head.add(data.subarray(0, inHead));
    this.#tail.add(data.subarray(inHead).subarray(-BYTES_MAX));
    this.#end += data.length;
    this.#tail.drop(this.length - BYTES_MAX);
  }

  keepLast(size: number): void {
    this.forget(this.#end - size);
  }

  /** Drops the bytes below `offset`, or all of them. */
  forget(offset = Infinity): void {
    for (const [start, part] of this.#parts()) part.drop(offset - start);
  }

  /** The first `limit` bytes as log items of a request. */
  items(reference: LeaseRef, limit = BYTES_MAX): LogItem[] {
    const items: LogItem[] = [];
    for (const [offset, part] of this.#parts()) {
      const data = part.bytes.subarray(0, limit);
      if (data.length > 0) items.push({ ...reference, offset, data: data.toString("base64") });
      limit -= data.length;
    }
    return items;
  }

  #parts(): [number, Part][] {
    return [
      [Math.min(this.#end, HEAD_BYTES) - this.#head.length, this.#head],
      [this.#end - this.#tail.length, this.#tail],
    ];
  }
}

/** Formats values as `console.log` does, and ends the line. */
export function lineOf(values: unknown[]): string {
  try {
    const text = format(...values);
    return text.endsWith("\n") ? text : `${text}\n`;
  } catch {
    return "<a value that cannot be converted to text>\n";
  }
}
