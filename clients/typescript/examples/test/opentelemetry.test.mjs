import assert from "node:assert/strict";
import { test } from "node:test";
import { context, propagation, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { App, JobFailed } from "punctual";

import { quiet, startNode } from "../../test/support/processes.mjs";
import { tracing } from "../dist/opentelemetry.js";

test("each job continues the trace that enqueued it, also when enqueues are concurrent", async (t) => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  propagation.setGlobalPropagator(new W3CTraceContextPropagator());
  const app = new App({ server: (await startNode(t)).url }).use(tracing());
  const traced = app.task("traced", async () => trace.getActiveSpan().spanContext().traceId);
  const state = app.task("state", () => trace.getActiveSpan().spanContext().traceState.serialize());
  const broken = app.task("broken", { maxAttempts: 1 }, () => Promise.reject(new Error("no")));
  const running = app.run({ log: quiet });
  t.after(() => app.stop());

  const request = () =>
    trace.getTracer("web").startActiveSpan("request", async (span) => {
      const jobs = await Promise.all([traced.enqueue(), traced.enqueue()]);
      for (const job of jobs) assert.equal(await job.result(), span.spanContext().traceId);
      return span.spanContext().spanId;
    });
  const parents = await Promise.all([request(), request()]);
  const headers = { traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01`, tracestate: "vendor=1" };
  const job = await context.with(propagation.extract(context.active(), headers), () => state.enqueue());
  assert.equal(await job.result(), "vendor=1");
  await assert.rejects((await broken.enqueue()).result(), JobFailed);
  app.drain();
  await running;

  const spans = (name) => exporter.getFinishedSpans().filter((span) => span.name === name);
  assert.deepEqual(
    spans("process traced")
      .map((span) => span.parentSpanContext.spanId)
      .sort(),
    [...parents, ...parents].sort(),
  );
  assert.equal(spans("process broken")[0].status.code, SpanStatusCode.ERROR);
});
