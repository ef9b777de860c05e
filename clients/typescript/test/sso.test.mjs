import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Client } from "punctual";

import { accept, mockServer, problem } from "./support/mock.mjs";
import { temporaryDirectory, until } from "./support/processes.mjs";

test("PUNCTUAL_JWT_FILE gives a token that is shared, renewed, and replaced after a revocation", async (t) => {
  const [file, jwts, revoked] = [join(temporaryDirectory(), "jwt"), [], new Set()];
  const times = { created_at: "2030-01-01T00:00:00.000Z", expires_at: "2030-01-01T01:00:00.000Z" };
  const keys = [];
  const server = await mockServer((request) => {
    const key = request.headers["x-write-epoch"] && request.headers["idempotency-key"];
    if (request.path === "/v1/sso:exchange" && keys.push(key) === 1) return problem(503, "outcome_unknown");
    if (request.path === "/v1/sso:exchange")
      return { body: { secret: `token-${jwts.push(request.body.jwt)}`, token: times } };
    const token = request.headers.authorization.slice("Bearer ".length);
    if (revoked.has(token)) return problem(401, "unauthenticated");
    return request.method === "POST" ? accept(request) : { body: { token } };
  });
  let skipped = 0;
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + skipped);
  writeFileSync(file, "\ufefffirst\r\n", "utf16le");
  process.env.PUNCTUAL_JWT_FILE = file;
  const client = new Client({ server: server.url });
  const used = async (by = client) => (await by.call("GET", "/v1/whoami")).token;

  const submissions = [1, 2].map((n) => client.submitExecution("default", { payload: { n } }));
  assert.deepEqual((await Promise.all([used(), used(), ...submissions])).slice(0, 2), ["token-1", "token-1"]);
  writeFileSync(file, "second");
  skipped = 1_801_000;
  assert.equal(await used(), "token-1");
  await until("the token is renewed", async () => (await used()) === "token-2");
  assert.deepEqual(jwts, ["first", "second"]);
  assert(keys[0] === keys[1] && keys[1] !== keys[2], "only a repeat has the same key");

  revoked.add("token-2");
  assert.equal(await used(), "token-3");
  revoked.add("token-3").add("token-4");
  await assert.rejects(used(), { code: "unauthenticated" });

  rmSync(file);
  await assert.rejects(used(), /the JWT file .* cannot be read/);
  assert.equal(await used(new Client({ server: server.url, token: "given" })), "given");
});
