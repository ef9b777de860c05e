import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { breakingChanges } from "./api/compare.mjs";
import { temporaryDirectory } from "./support/processes.mjs";

const SAMPLE = `
  export interface Input { name?: string | null; mode: "a" | "b"; tags: string[]; payload: any }
  export interface Output { id: string; state: "x" | "y" }
  export declare class Api { constructor(url?: string); send(input: Input, retries?: number): Promise<Output>; on(f: (out: Output) => void): void }
  export declare function version(): string;`;
const additions = [
  ["tags: string[]", "tags: string[]; more?: number"],
  ['"a" | "b"', '"a" | "b" | "c" | "d"'],
  ["id: string;", "id: string; more: number;"],
  ['"x" | "y"', '"x" | "y" | "z"'],
  ["retries?: number", "retries?: number | string, more?: boolean"],
  ["constructor", "close(): void; constructor"],
];
const breaks = [
  ["export declare function version(): string;", ""],
  ["export declare class Api { constructor(url?: string);", "export interface Api {"],
  ["name?: string | null;", ""],
  ["name?: string | null", "name?: string"],
  ["name?:", "name:"],
  ["tags: string[]", "tags: number[]"],
  ["tags: string[]", "tags: string[]; more: number"],
  ["payload: any", "payload: string"],
  ['"a" | "b"', '"a"'],
  ["id: string;", "id: string | null;"],
  ["id: string;", "id?: string;"],
  ["retries?:", "retries:"],
  [", retries?: number", ""],
  ["url?: string", "url: string"],
  ["Promise<Output>", "Promise<void>"],
  ["(out: Output) => void", "() => void"],
];

const directory = temporaryDirectory();
function declarations(text, name) {
  writeFileSync(join(directory, `${name}.d.mts`), text);
  return join(directory, `${name}.d.mts`);
}
const edits = [...additions, ...breaks];
const entryPoints = [
  ["api/released/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.2.0/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.2.0/testing.d.ts", "../dist/testing.d.ts"],
  ["api/released/0.3.0/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.3.0/testing.d.ts", "../dist/testing.d.ts"],
  ["api/released/0.4.0/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.4.0/testing.d.ts", "../dist/testing.d.ts"],
  ["api/released/0.5.0/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.5.0/testing.d.ts", "../dist/testing.d.ts"],
  ["api/released/0.6.0/index.d.ts", "../dist/index.d.ts"],
  ["api/released/0.6.0/testing.d.ts", "../dist/testing.d.ts"],
];
const samples = breakingChanges([
  ...entryPoints.map((pair) => pair.map((path) => fileURLToPath(new URL(path, import.meta.url)))),
  ...edits.map(([from, to], i) => [declarations(SAMPLE, "sample"), declarations(SAMPLE.replace(from, to), i)]),
]);
const library = samples.splice(0, entryPoints.length);

test("the public APIs of all releases are still there", () => {
  assert.deepEqual(library.flat(), []);
});

test("the comparison passes additions, and fails removals and narrowed types", () => {
  edits.forEach((edit, i) =>
    assert.equal(samples[i].length > 0, breaks.includes(edit), `${edit.join(" -> ")}: ${samples[i]}`),
  );
});

test("the package.json for Git installs matches the library's", () => {
  const read = (path) => JSON.parse(readFileSync(new URL(path, import.meta.url), "utf8"));
  const [root, own] = [read("../../../package.json"), read("../package.json")];
  for (const field of ["name", "version", "exports", "types", "engines", "dependencies"])
    assert.equal(JSON.stringify(root[field])?.replaceAll("./clients/typescript/", "./"), JSON.stringify(own[field]));
});
