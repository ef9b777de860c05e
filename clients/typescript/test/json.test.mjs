import assert from "node:assert/strict";
import { test } from "node:test";

import { storedError } from "../dist/job.js";
import { decode, encode, encodeStored } from "../dist/json.js";

test("an integer that a number would change is decoded as a bigint", () => {
  const text =
    '{"id":1234567890123456789,"list":[-9223372036854775808, 18446744073709551615],"round":1234567890123456800}';
  assert.deepEqual(decode(text), {
    id: 1234567890123456789n,
    list: [-(2n ** 63n), 2n ** 64n - 1n],
    round: 1234567890123456800n,
  });
  assert.equal(encode(decode(text)), text.replace(" ", ""));
});

test("other numbers, and digits in strings, are decoded as before", () => {
  const text =
    '[9007199254740991,1000000000000000000,0.12345678901234567890,12345678901234567890.5,1e300,"a\\": 1234567890123456789"]';
  assert.deepEqual(decode(text), JSON.parse(text));
});

test("seeded 64-bit integers survive in any position", () => {
  let seed = 1n;
  for (let i = 0; i < 2_000; i++) {
    seed = BigInt.asIntN(64, seed * 6364136223846793005n + 1442695040888963407n);
    const n = seed >> BigInt(i % 16);
    const back = decode(encode({ [`${n}`]: [n], text: `\\":${n}` }));
    assert.equal(BigInt(back[n][0]), n);
    assert.equal(back.text, `\\":${n}`);
  }
});

test("a stored value has no unpaired surrogate and at most 64 levels", () => {
  assert.deepEqual(JSON.parse(encodeStored(["\ud83d", "\\ud83d", "😀"])), ["\ufffd", "\\ud83d", "😀"]);
  const nested = (depth) => JSON.parse(`${"[".repeat(depth)}"[[\\"["${"]".repeat(depth)}`);
  assert.ok(encodeStored(nested(64)));
  assert.throws(() => encodeStored(nested(65)), /nested more than 64/);
});

test("any thrown value becomes an error within the server's limits", () => {
  const looped = new Error("loop");
  looped.cause = looped;
  const values = [
    ...[undefined, null, 7n, Symbol("s"), Object.create(null), looped],
    ...["😀", "\u0000", "x"].map((character) =>
      Object.assign(new Error(`x${character.repeat(30_000)}`), { name: `x${character.repeat(200)}` }),
    ),
    new Proxy({}, { get: () => assert.fail("unreadable") }),
  ];
  for (const value of values) {
    const error = storedError(value);
    assert.ok(Buffer.byteLength(JSON.stringify(error)) <= 16_384 && Buffer.byteLength(error.type) <= 128);
    assert.doesNotMatch(JSON.stringify(error), /\\ud[89a-f]/);
    if (value instanceof Error) assert.match(error.details.stack, /json\.test\.mjs/);
  }
});

test("a stored error shows what was thrown", () => {
  class CardDeclined extends TypeError {}
  const bare = Object.assign(Object.create(null), { code: "card_declined" });
  const values = [
    ...[{ code: "card_declined" }, { message: "no", code: "card_declined" }, [{ code: "card_declined" }], bare],
    ...[
      new Map([["code", "card_declined"]]),
      new Error("no", { cause: bare }),
      new AggregateError([new Error("card_declined")]),
    ],
  ];
  for (const value of values) assert.match(JSON.stringify(storedError(value)), /card_declined/);
  assert.deepEqual(
    [new CardDeclined(), new TypeError(), Object.assign(new CardDeclined(), { name: "Own" }), {}, "text"].map(
      (value) => storedError(value).type,
    ),
    ["CardDeclined", "TypeError", "Own", "Error", "Error"],
  );
});
