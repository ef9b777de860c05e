"""The examples work against a real node, and type checkers understand tasks."""

import asyncio
import os
import subprocess
import sys

import pytest
import sentry_sdk
from conftest import HERE, PATIENCE, serving, until
from fastapi.testclient import TestClient
from opentelemetry import propagate
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import punctual

EXAMPLES = HERE.parent / "examples"


@pytest.fixture(autouse=True)
def examples_on_path(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES)


def test_a_trace_continues_from_enqueue_into_tasks(app):
    from tracing import instrument

    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = provider.get_tracer("test")
    instrument(app, provider)

    @app.task
    def second():
        tracer.start_span("query").end()

    @app.task
    async def first():
        return (await second.enqueue_async()).id

    incoming = propagate.extract({"traceparent": f"00-{'1' * 32}-{'2' * 16}-01", "tracestate": "vendor=a"})
    with serving(app.worker()), tracer.start_as_current_span("request", incoming):
        second.handle(first.enqueue().result(PATIENCE)).result(PATIENCE)
    spans = {span.name: span for span in exporter.get_finished_spans()}
    for parent, child in [("request", "first"), ("first", "second"), ("second", "query")]:
        assert spans[child].parent.span_id == spans[parent].context.span_id
    assert len({span.context.trace_id for span in spans.values()}) == 1
    assert spans["query"].context.trace_state.get("vendor") == "a"


def test_sentry_gets_one_event_for_each_failure(app):
    from sentry import instrument

    events = []

    class Recorder(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, [envelope.get_event()]))

    @app.task(max_attempts=1)
    def charge():
        raise KeyError("card")

    @app.task(max_attempts=1)
    async def refund():
        await asyncio.sleep(0)
        raise ValueError("amount")

    @app.task(max_attempts=1)
    def postpone():
        raise punctual.RetryIn(1)

    @app.task(max_attempts=1, timeout=1)
    async def hang():
        await asyncio.Event().wait()

    sentry_sdk.init("http://key@sentry.invalid/1", transport=Recorder, default_integrations=False)
    instrument(app)
    handles = [charge.enqueue(), refund.enqueue(), postpone.enqueue(), hang.enqueue()]
    with serving(app.worker()):
        for handle in handles:
            with pytest.raises(punctual.TaskFailed):
                handle.result(PATIENCE)
        until(lambda: len(events) == 4)
    sentry_sdk.get_client().close()
    seen = [(e["tags"]["task"], e["contexts"]["job"]["id"], e["exception"]["values"][-1]["type"]) for e in events]
    kinds = ["KeyError", "ValueError", "RetryIn", "Stopped"]
    assert sorted(seen) == sorted(zip(app.tasks, [one.id for one in handles], kinds))


def test_the_fastapi_application(node, spawn, monkeypatch):
    from fastapi_app import api

    monkeypatch.setenv("PUNCTUAL_SERVER", node)
    spawn(sys.executable, "-m", "punctual", "worker", "fastapi_app:app", cwd=EXAMPLES)
    with TestClient(api) as web:
        accepted = web.post("/reports", json={"customer": "ann", "amounts": [1, 2]})
        assert accepted.status_code == 202
        report = until(lambda: web.get(f"/reports/{accepted.json()['id']}").json()["report"])
        assert report == {"customer": "ann", "total": 3}
        assert web.get("/reports/unknown").status_code == 404


TYPED = """
from typing_extensions import assert_type
import punctual

app = punctual.App()

@app.task(queue="email")
def send(to: str, copies: int = 1) -> bool: return True

@app.task
async def count(word: str) -> int: return 1

@app.periodic("@daily")
async def nightly() -> None: ...

@app.bulk_task(max_size=10)
def index(words: list[str]) -> None: ...

async def main() -> None:
    index.enqueue("a")
    index.enqueue(["a"])  # type: ignore[arg-type]
    assert_type(send("a"), bool)
    assert_type(await count("a"), int)
    assert_type(send.options(delay=5).enqueue(to="a").result(), bool)
    assert_type(count.enqueue("a").result(), int)
    assert_type(await (await count.enqueue_async("a")).result(), int)
    assert_type(nightly.enqueue(), "punctual.Handle[None]")
    send.enqueue(to=1)  # type: ignore[arg-type]
    send.enqueue()  # type: ignore[call-arg]
    send.options(priority=1).prepare("a", cc="b")  # type: ignore[call-arg]
    send.options(dely=5)  # type: ignore[call-arg]
    await count.enqueue_async(word=None)  # type: ignore[arg-type]
"""


def test_mypy_checks_enqueue_against_the_function(tmp_path):
    """In strict mode, an `ignore` on a line without that error is itself an error."""
    (tmp_path / "typed.py").write_text(TYPED)
    cache = os.environ.get("MYPY_CACHE_DIR", tmp_path)
    command = [sys.executable, "-m", "mypy", "--cache-dir", cache, tmp_path / "typed.py"]
    checked = subprocess.run(command, cwd=HERE.parent, capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout
