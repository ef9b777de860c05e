// Synchronises the periodic tasks in PUNCTUAL_COMMAND, for clients/tests/test_writers.py.
import { App } from "punctual";

const { jobs, notify, prune } = JSON.parse(process.env.PUNCTUAL_COMMAND);
const app = new App({ name: "shop" });
for (const [name, cron] of Object.entries(jobs)) app.periodic(name, { cron, schedule: { notify } }, () => {});
await app.syncSchedules({ prune });
