/** Starts a worker: `node dist/express/worker.js`. */
import { app } from "./tasks.js";

await app.run();
