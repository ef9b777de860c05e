import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { App, Client, Refused, Unavailable } from "punctual";

import { accept, mockServer, problem, range } from "./support/mock.mjs";
import { temporaryDirectory, until } from "./support/processes.mjs";

const submit = (client, n = 0, options = {}) =>
  client.submitExecution("default", { kind: "k", payload: { n } }, options);

function setEnv(t, variables) {
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).forEach((name) => delete process.env[name]));
}

function file(content) {
  const path = join(temporaryDirectory(), "file");
  writeFileSync(path, content);
  return path;
}

test("in Cloudflare Workers, each caller sends its own submission", async (t) => {
  globalThis.WebSocketPair = class {};
  t.after(() => delete globalThis.WebSocketPair);
  const [{ url }, caller, senders] = [await mockServer(accept), new AsyncLocalStorage(), []];
  const real = fetch;
  t.mock.method(globalThis, "fetch", (...request) => (senders.push(caller.getStore()), real(...request)));
  const task = new App({ server: url }).task("k");
  const handles = await Promise.all(range(5).map((n) => caller.run(n, () => task.enqueue({ n }))));
  assert.deepEqual(senders, range(5));
  assert.deepEqual(
    handles.map(({ id }) => id),
    range(5).map((n) => `id-${n}`),
  );
});

const foreign = {
  "a redirect": { status: 308, headers: { location: "https://example.com/" }, text: "" },
  "an HTML page": { text: "<html>Sign in</html>" },
  "an empty body": { text: "" },
  "another service's JSON": { body: { ok: true } },
};
for (const [transport, options] of Object.entries({ sockets: {}, fetch: { fetch } })) {
  for (const [name, response] of Object.entries(foreign)) {
    test(`${name} is an error with ${transport}`, async () => {
      const client = new Client({ server: (await mockServer(() => response)).url, ...options });
      const expected = { name: "Refused", code: "not_punctual" };
      await assert.rejects(submit(client), expected);
      await assert.rejects(submit(client, 0, { reason: "not batched" }), expected);
      await assert.rejects(client.submitExecutions("default", { items: [] }), expected);
      await assert.rejects(client.cancelExecution("default", "a"), expected);
      await assert.rejects(client.listQueues(), expected);
      await Promise.all(range(3).map((n) => assert.rejects(submit(client, n), expected)));
    });
  }

  test(`a request without a response is repeated with the same key with ${transport}`, async () => {
    const server = await mockServer((request) => (server.requests.length === 1 ? "hang up" : accept(request)));
    assert.equal((await submit(new Client({ server: server.url, ...options }), 1)).execution_id, "id-1");
    assert.deepEqual(
      server.requests.map((request) => request.headers["idempotency-key"]),
      Array(2).fill(server.requests[0].headers["idempotency-key"]),
    );
  });

  test(`a server that never responds is unavailable with ${transport}`, async () => {
    const server = await mockServer(() => new Promise(() => {}));
    await assert.rejects(new Client({ server: server.url, timeout: 50, ...options }).getCluster(), Unavailable);
  });
}

test("requests reuse one connection", async () => {
  const server = await mockServer(accept);
  const client = new Client({ server: server.url });
  for (const n of range(3)) await submit(client, n);
  assert.equal(new Set(server.requests.map((request) => request.port)).size, 1);
});

test("a subclass that overrides call sees every submission", async () => {
  const seen = [];
  class Logging extends Client {
    call(method, path, parts) {
      seen.push(parts.body.payload.n);
      return super.call(method, path, parts);
    }
  }
  const client = new Logging({ server: (await mockServer(accept)).url });
  await Promise.all(range(3).map((n) => submit(client, n)));
  assert.deepEqual(seen, [0, 1, 2]);
});

test("the server, token file and tenant come from the environment", async (t) => {
  const server = await mockServer(accept);
  const tokenFiles = ["secret\n", "\ufeffsecret\r\n", Buffer.from("\ufeffsecret\r\n", "utf16le")].map(file);
  for (const path of tokenFiles) {
    setEnv(t, {
      PUNCTUAL_SERVER: server.url,
      PUNCTUAL_TOKEN: "other",
      PUNCTUAL_TOKEN_FILE: path,
      PUNCTUAL_TENANT: "acme",
    });
    await new App().task("k").enqueue();
    assert.equal(server.requests.at(-1).headers.authorization, "Bearer secret");
    assert.equal(server.requests.at(-1).path, "/v1/tenants/acme/executions");
  }
  await submit(new Client({ token: "explicit" }));
  assert.equal(server.requests.at(-1).headers.authorization, "Bearer explicit");
});

test("an unusable token file or CA file is named in the error", () => {
  assert.throws(
    () => new Client({ tokenFile: join(temporaryDirectory(), "missing") }),
    /token file .*missing cannot be read/,
  );
  assert.throws(() => new Client({ tokenFile: file("two words") }), /must contain one token/);
  assert.throws(() => new Client({ server: "https://127.0.0.1", caFile: file("text") }), /no certificate/);
});

test("PUNCTUAL_CA_FILE makes a private authority trusted", async (t) => {
  const [key, cert] = ["key.pem", "cert.pem"].map((name) => join(temporaryDirectory(), name));
  const request =
    "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=test -addext subjectAltName=IP:127.0.0.1";
  execFileSync("openssl", [...request.split(" "), "-keyout", key, "-out", cert], { stdio: "pipe" });
  const server = await mockServer(accept, { key: readFileSync(key), cert: readFileSync(cert) });
  await assert.rejects(
    new Client({ server: server.url }).call("GET", "/v1/cluster", {}, 60_000),
    /set PUNCTUAL_CA_FILE/,
  );
  setEnv(t, { PUNCTUAL_CA_FILE: cert });
  assert.equal((await submit(new Client({ server: server.url }), 1)).execution_id, "id-1");
});

const follower = (leader) =>
  mockServer((request) => ({ ...accept(request), headers: { "x-leader": leader.url, "x-leader-id": "ours" } }));
const ready = (id) => ({ headers: { "x-leader-id": id }, body: {} });

test("requests go to the leader when it is one of the servers", async () => {
  const leader = await mockServer(accept);
  const other = await follower(leader);
  const client = new Client({ server: [other.url, leader.url] });
  for (const n of range(3)) await submit(client, n);
  assert.deepEqual([other.requests.length, leader.requests.length], [1, 2]);
});

test("a node that had no leader is followed as soon as it becomes the leader", async () => {
  const leader = await mockServer((request) =>
    leader.requests.length === 1 ? problem(503, "no_leader") : accept(request),
  );
  const other = await follower(leader);
  const client = new Client({ server: [leader.url, other.url] });
  for (const n of range(3)) await submit(client, n);
  assert.deepEqual([other.requests.length, leader.requests.length], [1, 3]);
});

test("an unlisted leader is used once it shows the same id, and avoided after it fails", async () => {
  let isUp = true;
  const leader = await mockServer((request) =>
    !isUp ? "hang up" : request.method === "GET" ? ready("ours") : accept(request),
  );
  const client = new Client({ server: (await follower(leader)).url, token: "secret" });
  await until(
    "a submission goes to the leader",
    async () => (await submit(client)) && leader.requests.at(-1)?.method === "POST",
  );
  isUp = false;
  const before = leader.requests.length;
  for (const n of range(3)) assert.equal((await submit(client, n)).execution_id, `id-${n}`);
  assert.equal(leader.requests.length, before + 1);
});

test("an unlisted leader address that belongs to another cluster gets no token and no submission", async () => {
  const stranger = await mockServer(() => ready("another"));
  const client = new Client({ server: (await follower(stranger)).url, token: "secret" });
  await submit(client);
  await until("the address is probed", () => stranger.requests.length > 0);
  for (const n of range(5)) await submit(client, n);
  assert.deepEqual(
    stranger.requests.map((request) => [request.path, request.headers.authorization]),
    [["/readyz", undefined]],
  );
});

test("a rejected request is not repeated", async () => {
  const server = await mockServer(() => problem(403, "a_later_code"));
  await assert.rejects(
    submit(new Client({ server: server.url })),
    (error) => error instanceof Refused && error.code === "a_later_code",
  );
  assert.equal(server.requests.length, 1);
});

test("an empty PUNCTUAL_SERVER counts as unset, as in the other libraries", (t) => {
  setEnv(t, { PUNCTUAL_SERVER: "" });
  assert.deepEqual(new Client().servers, ["http://127.0.0.1:7070"]);
});

test("with fetch, a silent node is left, and gets no request for a secret", async () => {
  const silent = await mockServer(() => new Promise(() => {}));
  const live = await mockServer(() => ({ body: { secret: "s" } }));
  const client = new Client({ server: [silent.url, live.url], fetch });
  assert.deepEqual(await client.call("POST", "/v1/tokens", { body: {} }), { secret: "s" });
  assert.deepEqual(new Set(silent.requests.map(({ path }) => path)), new Set(["/healthz", "/readyz"]));
});
