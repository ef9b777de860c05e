/** The tasks. Both the web server and the worker import this module. */
import { App } from "punctual";
import { z } from "zod";

export const app = new App({ name: "signup" });

export const sendWelcome = app.task(
  "send_welcome",
  { queue: "email", maxAttempts: 5, schema: z.object({ email: z.email() }) },
  async ({ email }) => {
    console.log(`welcome mail to ${email}`);
    return { sentTo: email };
  },
);

app.periodic("weekly_digest", { cron: "0 9 * * MON", timeZone: "Europe/Berlin", queue: "email" }, async (job) => {
  console.log(`digest for the week before ${job.nominal_at}`);
});
