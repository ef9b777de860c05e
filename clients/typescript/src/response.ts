/** Parses one HTTP/1.1 response (RFC 9112) from the chunks of a socket. */

const HEAD_BYTES_MAX = 64 << 10;
const BODY_BYTES_MAX = 256 << 20;
const STATUS_LINE = /^HTTP\/1\.([01]) (\d{3})(?:[ \r]|$)/;
const CHUNK_SIZE = /^([\da-f]{1,8})[ \t]*(;.*)?$/i;
const NOTHING: Buffer = Buffer.alloc(0);

type State = "head" | "body" | "until close" | "chunk size" | "chunk" | "chunk end" | "trailer" | "done";

export class ResponseParser {
  status = 0;
  /** Whether the connection can carry another request. */
  isReusable = false;
  readonly #hasNoBody: boolean;
  #head = "";
  /** For finding names. Lower-casing Latin-1 text keeps every position. */
  #lowerHead = "";
  readonly #body: Buffer[] = [];
  #bodyBytes = 0;
  #state: State = "head";
  #unread = NOTHING;
  /** Bytes that are still missing from the body or the current chunk. */
  #missing = 0;

  constructor(method: string) {
    this.#hasNoBody = method === "HEAD";
  }

  get text(): string {
    return (this.#body.length === 1 ? this.#body[0]! : Buffer.concat(this.#body)).toString();
  }

  /** `name` is in lower case. */
  header(name: string): string | undefined {
    const start = `\r\n${name}:`;
    let values: string | undefined;
    for (let at = this.#lowerHead.indexOf(start); at >= 0; at = this.#lowerHead.indexOf(start, at + 1)) {
      const end = this.#head.indexOf("\r\n", at + 1);
      const value = this.#head.slice(at + start.length, end < 0 ? undefined : end).trim();
      values = values === undefined || values === value ? value : `${values}, ${value}`;
    }
    return values;
  }

  /** Returns whether the response is complete. Throws if it is malformed or too large. */
  push(bytes: Buffer): boolean {
    this.#unread = this.#unread.length === 0 ? bytes : Buffer.concat([this.#unread, bytes]);
    while (this.#state !== "done" && this.#unread.length > 0 && this.#advance());
    if (this.#state !== "done") return false;
    if (this.#unread.length > 0) this.isReusable = false;
    return true;
  }

  /** Whether the end of the connection completes the response. */
  get endsAtClose(): boolean {
    return this.#state === "until close";
  }

  /** Consumes the next part of the response, or returns false if that part has not fully arrived. */
  #advance(): boolean {
    const state = this.#state;
    if (state === "body" || state === "chunk" || state === "until close") {
      const part = this.#unread.subarray(0, this.#missing);
      this.#unread = this.#unread.subarray(part.length);
      this.#body.push(part);
      if ((this.#bodyBytes += part.length) > BODY_BYTES_MAX) throw new Error("the response is larger than 256 MiB");
      if ((this.#missing -= part.length) === 0) this.#state = state === "chunk" ? "chunk end" : "done";
      return true;
    }
    const text = this.#readUntil(state === "head" ? "\r\n\r\n" : "\r\n");
    if (text === undefined) return false;
    if (state === "head") {
      this.#parseHead(text);
    } else if (state === "trailer") {
      if (text === "") this.#state = "done";
    } else if (state === "chunk end") {
      if (text !== "") throw new Error("the response has a malformed chunk");
      this.#state = "chunk size";
    } else {
      const size = CHUNK_SIZE.exec(text)?.[1];
      if (size === undefined) throw new Error("the response has a malformed chunk");
      this.#missing = parseInt(size, 16);
      this.#state = this.#missing > 0 ? "chunk" : "trailer";
    }
    return true;
  }

  #readUntil(delimiter: string): string | undefined {
    const end = this.#unread.indexOf(delimiter, 0, "latin1");
    if ((end < 0 ? this.#unread.length : end) > HEAD_BYTES_MAX)
      throw new Error("the response has headers larger than 64 KiB");
    if (end < 0) return undefined;
    const text = this.#unread.toString("latin1", 0, end);
    this.#unread = this.#unread.subarray(end + delimiter.length);
    return text;
  }

  #parseHead(head: string): void {
    const line = STATUS_LINE.exec(head);
    if (!line) throw new Error("the response is not HTTP; check the port, and http:// or https://");
    this.status = Number(line[2]);
    if (this.status < 200) return; // An interim response, which the real one follows.
    this.#head = head;
    this.#lowerHead = head.toLowerCase();
    this.isReusable = line[1] === "1" && !/\bclose\b/i.test(this.header("connection") ?? "");
    const length = this.header("content-length");
    const encoding = this.header("transfer-encoding");
    if (this.#hasNoBody || this.status === 204 || this.status === 304) {
      this.#state = "done";
    } else if (encoding !== undefined) {
      if (encoding.toLowerCase() !== "chunked")
        throw new Error(`the response has the unsupported transfer encoding ${encoding}`);
      this.#state = "chunk size";
    } else if (length !== undefined) {
      if (!/^\d{1,15}$/.test(length)) throw new Error("the response has a malformed Content-Length");
      this.#missing = Number(length);
      this.#state = this.#missing > 0 ? "body" : "done";
    } else {
      this.#missing = Infinity;
      this.#state = "until close";
      this.isReusable = false;
    }
  }
}
