// Synchronises the periodic tasks in PUNCTUAL_COMMAND, for clients/tests/test_writers.py.
import { App, Client } from "punctual";

const { jobs, notify, prune, timeout, delete: revision } = JSON.parse(process.env.PUNCTUAL_COMMAND);
const app = new App({ name: "shop", client: new Client({ timeout: timeout * 1_000 }) });
if (revision) await app.client.deleteSchedule("default", "shop.b", { if_match: revision });
for (const [name, cron] of Object.entries(jobs)) app.periodic(name, { cron, schedule: { notify } }, () => {});
await app.syncSchedules({ prune });
