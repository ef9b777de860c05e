// A worker with a relay, for ../tests/test_relay.py: relay.mjs PROJECT DATABASE [--monitor NAME]. The project has node-postgres.
import { createRequire } from "node:module";
import { join } from "node:path";
import { App } from "punctual";

const [project, connectionString, , monitor] = process.argv.slice(2);
const { Pool } = createRequire(join(project, "main.js"))("pg");
const pool = new Pool({ connectionString }).on("error", console.error);
const app = new App().onShutdown(() => pool.end());
app.task("idle", { queue: "idle" }, () => undefined);
await app.run({ relay: { pool, monitor } });
