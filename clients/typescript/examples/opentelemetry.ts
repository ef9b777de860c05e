/** Continues the trace of the code that enqueues a job in the worker that runs it: `app.use(tracing())`. */
import { context, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { GiveBack, type Middleware } from "punctual";

export function tracing(tracer = trace.getTracer("punctual")): Middleware {
  return {
    // The caller's span becomes the parent.
    enqueue(enqueueing, next) {
      const carrier: { traceparent?: string; tracestate?: string } = {};
      propagation.inject(context.active(), carrier);
      if (!enqueueing.traceparent) {
        enqueueing.traceparent = carrier.traceparent;
        enqueueing.tracestate = carrier.tracestate;
      }
      return next();
    },

    run(job, next) {
      const parent = propagation.extract(ROOT_CONTEXT, { traceparent: job.traceparent, tracestate: job.tracestate });
      const attributes = {
        "messaging.system": "punctual",
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.execution_id,
        "punctual.attempt": job.attempt,
      };
      return tracer.startActiveSpan(
        `process ${job.kind}`,
        { kind: SpanKind.CONSUMER, attributes },
        parent,
        async (span) => {
          try {
            return await next();
          } catch (error) {
            if (!(error instanceof GiveBack)) {
              span.recordException(error instanceof Error ? error : String(error));
              span.setStatus({ code: SpanStatusCode.ERROR });
            }
            throw error;
          } finally {
            span.end();
          }
        },
      );
    },
  };
}
