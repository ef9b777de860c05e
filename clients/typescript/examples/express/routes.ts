/** The web application: it enqueues a job for each signup and reports the job's state. */
import express, { type ErrorRequestHandler } from "express";
import { InvalidArguments, Refused, Unavailable } from "punctual";

import { sendWelcome } from "./tasks.js";

export const web = express();
web.use(express.json());

web.post("/signups", async (request, response) => {
  // A browser that repeats the request with the same key gets the same job.
  const job = await sendWelcome.enqueue(
    { email: request.body?.email },
    { idempotencyKey: request.get("Idempotency-Key") },
  );
  response.status(202).location(`/signups/${job.id}`).json({ id: job.id });
});

web.get("/signups/:id", async (request, response) => {
  const { kind, state, result } = await sendWelcome.handle(request.params.id).get();
  if (kind === sendWelcome.name) response.json({ state, result });
  else response.status(404).json({ error: "no such signup" });
});

const onError: ErrorRequestHandler = (error, _request, response, next) => {
  if (error instanceof InvalidArguments) response.status(400).json({ error: error.message });
  else if (error instanceof Refused && error.status === 404) response.status(404).json({ error: "no such signup" });
  else if (error instanceof Unavailable) response.status(503).json({ error: "try again later" });
  else next(error);
};
web.use(onError);
