import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { Client, Unavailable } from "punctual";

import { ResponseParser } from "../dist/response.js";

const body = '{"text":"é😀"}';
const length = Buffer.byteLength(body);
const responses = {
  "a length": [`HTTP/1.1 200 OK\r\nContent-Length: ${length}\r\nX-Leader:  a \r\n\r\n${body}`, true],
  chunks: [
    `HTTP/1.1 200\r\nx-leader: a\r\nTransfer-Encoding: Chunked\r\n\r\n2;x=y\r\n{"\r\n${(length - 2).toString(16)}\r\n${body.slice(2)}\r\n0\r\nT: 1\r\n\r\n`,
    true,
  ],
  "an interim response": [
    `HTTP/1.1 103 Early Hints\r\nx-leader: b\r\n\r\nHTTP/1.1 200 OK\r\nx-leader: a\r\ncontent-length: ${length}\r\n\r\n${body}`,
    true,
  ],
  "Connection: close": [
    `HTTP/1.1 200 OK\r\nx-leader: a\r\nConnection: Close\r\ncontent-length: ${length}\r\n\r\n${body}`,
    false,
  ],
  "HTTP/1.0": [`HTTP/1.0 200 OK\r\nx-leader: a\r\ncontent-length: ${length}\r\n\r\n${body}`, false],
};

for (const [name, [text, isReusable]] of Object.entries(responses)) {
  test(`a response with ${name} is parsed alike in pieces of any size`, () => {
    const bytes = Buffer.from(text);
    for (let size = 1; size <= bytes.length; size++) {
      const parser = new ResponseParser("GET");
      for (let at = 0; at < bytes.length; at += size)
        assert.equal(parser.push(bytes.subarray(at, at + size)), at + size >= bytes.length);
      assert.deepEqual(
        [parser.status, parser.text, parser.header("x-leader"), parser.isReusable],
        [200, body, "a", isReusable],
      );
    }
  });
}

test("a malformed or oversized response is an error", () => {
  const head = "HTTP/1.1 200 OK\r\n";
  const chunked = `${head}transfer-encoding: chunked\r\n\r\n`;
  for (const text of [
    "SSH-2.0\r\n\r\n",
    `${head}content-length: -1\r\n\r\n`,
    `${head}content-length: 1\r\ncontent-length: 2\r\n\r\n`,
    `${head}transfer-encoding: gzip\r\n\r\n`,
    `${chunked}zz\r\n`,
    `${chunked}1\r\nab\r\n`,
    `${head}x: ${"x".repeat(70_000)}`,
  ]) {
    assert.throws(() => new ResponseParser("GET").push(Buffer.from(text)), /the response/);
  }
});

/** Calls `respond(socket, request)` for each request, and counts connections. */
async function rawServer(respond) {
  const server = createServer((socket) => {
    server.count += 1;
    socket
      .unref()
      .on("error", () => {})
      .on("data", (request) => respond(socket, request.toString()));
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const client = new Client({ server: `127.0.0.1:${server.address().port}` });
  return Object.assign(server, { count: 0, get: (parts, ms = 60_000) => client.call("GET", "/v1/x", parts, ms) });
}

test("a response without a length ends with its connection", async () => {
  const server = await rawServer((socket) => socket.end(`HTTP/1.1 200 OK\r\n\r\n${body}`));
  assert.deepEqual([await server.get(), await server.get(), server.count], [JSON.parse(body), JSON.parse(body), 2]);
});

test("a response that is cut off counts as unavailable", async () => {
  const server = await rawServer((socket) => socket.end("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{}"));
  await assert.rejects(server.get(), Unavailable);
});

test("a request times out on a connection whose earlier request had a later deadline", async () => {
  const server = await rawServer((socket, request) => {
    if (!request.includes("hang")) socket.write("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}");
  });
  await server.get({}, 3_600_000);
  await assert.rejects(server.get({ query: { hang: true } }, 20), /no response within/);
});

test("extra bytes after a response never become the next response", async () => {
  const response = (n) => `HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n[${n}]`;
  const server = await rawServer((socket) => socket.write(response(server.count) + response(9)));
  assert.deepEqual([await server.get(), await server.get()], [[1], [2]]);
});

test("a line break in a header is rejected before anything is sent", async () => {
  const server = await rawServer(() => {});
  await assert.rejects(
    server.get({ headers: { "x-request-id": "a\r\nx-other: b" } }),
    /header x-request-id has a character/,
  );
  assert.equal(server.count, 0);
});
