// The TypeScript examples of the README. Run as a program, it writes them to build/readme for the type checker.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const readme = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
export const examples = [...readme.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code);

export async function toJavaScript(code) {
  const { default: ts } = await import("typescript");
  return ts.transpile(code, { target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.ES2022 });
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const directory = new URL("../../build/readme/", import.meta.url);
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  examples.forEach((code, i) => writeFileSync(new URL(`example-${i + 1}.ts`, directory), code));
}
