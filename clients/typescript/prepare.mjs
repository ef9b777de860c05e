// Builds dist/ when npm packs or installs this folder. `npm install ./folder` runs this without the folder's
// devDependencies, so the compiler is installed first if it is missing.
import { execFileSync, execSync } from "node:child_process";
import { existsSync } from "node:fs";

const compiler = "node_modules/typescript/bin/tsc";
if (!existsSync(compiler)) {
  // The flags override the settings that the outer npm passes down, such as --global or --omit=dev.
  execSync("npm ci --prefix . --global=false --include=dev --ignore-scripts --no-audit --no-fund", {
    stdio: ["ignore", 2, 2],
  });
}
execFileSync(process.execPath, [compiler], { stdio: ["ignore", 2, 2] });
