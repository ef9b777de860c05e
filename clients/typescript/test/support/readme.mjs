// The TypeScript examples of the README and of a guide. Run as a program, it writes them to build/readme for the type checker.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const readme = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
export const examples = [...readme.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code);

const guide = readFileSync(new URL("../../../../docs/guides/user-schedules.md", import.meta.url), "utf8");
export const guideExample = /^```ts\n(.*?)^```/ms.exec(guide)[1];

export async function toJavaScript(code) {
  const { default: ts } = await import("typescript");
  return ts.transpile(code, { target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.ES2022 });
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const directory = new URL("../../build/readme/", import.meta.url);
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  [...examples, guideExample].forEach((code, i) => writeFileSync(new URL(`example-${i + 1}.ts`, directory), code));
}
