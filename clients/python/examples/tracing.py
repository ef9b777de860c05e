"""OpenTelemetry: a trace continues from `enqueue` into the task. Call `instrument(app)` once."""

from __future__ import annotations

from collections.abc import Iterator

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

import punctual


def instrument(app: punctual.App, provider: trace.TracerProvider | None = None) -> None:
    tracer = trace.get_tracer("punctual", tracer_provider=provider)
    propagator = TraceContextTextMapPropagator()

    @app.before_enqueue
    def send_context(submission: punctual.Submission) -> None:
        carrier: dict[str, str] = {}
        propagator.inject(carrier)
        submission.traceparent = carrier.get("traceparent")
        submission.tracestate = carrier.get("tracestate")

    @app.middleware
    def span(job: punctual.Job) -> Iterator[None]:
        parent = propagator.extract(
            {"traceparent": job.lease["traceparent"] or "", "tracestate": job.lease.get("tracestate") or ""}
        )
        attributes = {
            "messaging.system": "punctual",
            "messaging.destination.name": job.lease["queue"],
            "messaging.message.id": job.execution_id,
        }
        with tracer.start_as_current_span(job.lease["kind"], parent, trace.SpanKind.CONSUMER, attributes):
            yield
