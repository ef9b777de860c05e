// Builds dist/, as an ES module and as CommonJS, when npm packs or installs this folder. `npm install ./folder` runs
// this without the folder's devDependencies, so the compiler is installed first if it is missing.
import { execFileSync, execSync } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";

const compiler = "node_modules/typescript/bin/tsc";
if (!existsSync(compiler)) {
  // The flags override the settings that the outer npm passes down, such as --global or --omit=dev.
  execSync("npm ci --prefix . --global=false --include=dev --ignore-scripts --no-audit --no-fund", {
    stdio: ["ignore", 2, 2],
  });
}
// Checking types would double the time of an installation. `check` does it.
for (const project of ["tsconfig.json", "tsconfig.cjs.json"])
  execFileSync(process.execPath, [compiler, "--noCheck", "--project", project], { stdio: ["ignore", 2, 2] });
// The package's own "type" would make these files ES modules.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
