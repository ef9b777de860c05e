"""Workers keep their jobs, checkpoints and results through proxies' errors and rotated tokens, and report their health."""

import asyncio
import threading
import urllib.error
import urllib.request

import pytest
from conftest import PATIENCE, free_port, problem, serving, until
from test_worker import Server, ended, submit

import punctual
from punctual import _protocol


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(_protocol.Backoff, "next", lambda *_: 0.01)


FOREIGN = [
    *((status, b"<html>nginx</html>") for status in (500, 404, 400, 401, 403, 413, 422, 200, 302)),
    (403, {"code": 403, "message": "RBAC: access denied"}),
    (404, {"code": "NotFound", "status": 404}),
]


def test_a_worker_survives_every_response_of_a_proxy_on_every_route(mock):
    state, left = Server(1), {}

    def respond(request):
        route = (request.path, "reports" in (request.body or {}))
        if not state.left and (errors := left.setdefault(route, list(FOREIGN))):
            return errors.pop()
        return state(request)

    worker = punctual.Worker("q", punctual.Client(mock(respond).url), slots=2)

    @worker.job()
    def work(job):
        until(lambda: left.get(("/v1/leases:claim", False)) == [])
        job.progress("checkpoint")
        return "result"

    with serving(worker):
        until(lambda: state.reports)
    assert (state.reports["0"]["result"], state.progress["0"]) == ("result", "checkpoint")
    assert left["/v1/leases:renew", False] == []


def test_a_report_that_a_proxy_never_accepts_loses_only_its_own_result(mock, monkeypatch):
    monkeypatch.setattr("punctual.worker._REJECTED_REPORT_SECONDS", 0)
    state = Server(3)
    server = mock(lambda request: (403, b"blocked") if "drop table" in str(request.body) else state(request))
    worker = punctual.Worker("q", punctual.Client(server.url), slots=3)
    worker.job()(lambda job: "drop table" if job.payload == 1 else "fine")
    with serving(worker):
        until(lambda: len(state.reports) == 3)
    assert [state.reports[name]["result"] == "fine" for name in "012"] == [True, False, True]


@pytest.fixture
def guarded(mock, monkeypatch, tmp_path):
    """A server that accepts only `valid`, and a token file."""
    state = Server(1)
    state.valid, state.rejected, state.file = "old", 0, tmp_path / "token"

    def respond(request):
        if request.headers["Authorization"] == f"Bearer {state.valid}":
            return state(request)
        state.rejected += 1
        return 401, problem(401, "unauthenticated")

    state.file.write_text("old")
    monkeypatch.setenv("PUNCTUAL_TOKEN_FILE", str(state.file))
    monkeypatch.setenv("PUNCTUAL_SERVER", mock(respond).url)
    return state


def test_a_rotated_token_loses_no_report(guarded):
    worker = punctual.Worker("q", slots=2)
    worker.job()(lambda job: setattr(guarded, "valid", "new") or "result")
    with serving(worker):
        until(lambda: guarded.rejected > 5)
        guarded.file.write_text("new\r\n", encoding="utf-8-sig")
        assert until(lambda: guarded.reports)["0"]["result"] == "result"
        guarded.left = [1]
        until(lambda: "1" in guarded.reports)


def test_a_token_that_stays_invalid_ends_the_worker(guarded, monkeypatch):
    monkeypatch.setattr("punctual.worker._REJECTED_TOKEN_SECONDS", 0)
    worker = punctual.Worker("q")
    worker.job()(lambda job: None)
    with pytest.raises(punctual.Refused, match="unauthenticated"), serving(worker):
        until(lambda: guarded.reports)
        guarded.valid = "new"
        until(worker._over.is_set)


@pytest.mark.parametrize("content", [None, "", "stale"])
def test_a_valid_token_works_beside_an_unusable_token_file(guarded, monkeypatch, content):
    guarded.file.unlink() if content is None else guarded.file.write_text(content)
    monkeypatch.setenv("PUNCTUAL_TOKEN", "old")
    assert "leases" in punctual.Client().call("POST", "/v1/leases:claim", {})
    assert "leases" in asyncio.run(punctual.App().async_client.call("POST", "/v1/leases:claim", {}))


def test_a_checkpoint_arrives_during_the_job_and_before_every_kind_of_report(client, queue):
    worker, found = punctual.Worker(queue, client, lease=86_400), []

    @worker.job()
    def work(job):
        found.append(job.lease["progress"])
        job.progress("early")
        if len(found) == 1:
            until(lambda: client.get_execution("default", job.execution_id)["progress"] == "early")
        job.progress(len(found))
        if len(found) < 3:
            raise [punctual.GiveBack(), punctual.RetryIn(0)][len(found) - 1]

    with serving(worker):
        execution = ended(client, submit(client, queue, retry={}))
    assert (found, execution["state"], execution["progress"]) == ([None, 1, 2], "succeeded", 3)


def test_prefetched_jobs_start_only_after_their_confirmation(mock):
    state, needs_renewal, renewed, early = Server(40), set(), set(), []

    def respond(request):
        body = request.body or {}
        renewed.update(item["execution_id"] for item in body.get("leases", ()) if request.path.endswith("renew"))
        status, response = state(request)
        if "start_confirmation_ms" in body:
            needs_renewal.update(lease["execution_id"] for lease in response["leases"])
        return status, response

    server = mock(respond)
    worker = punctual.Worker("q", punctual.Client(server.url))
    worker._leases._learn = lambda *_: setattr(worker._leases, "_prefetch", 8)
    worker.job()(lambda job: early.extend({job.execution_id} & needs_renewal - renewed))
    with serving(worker):
        until(lambda: len(state.reports) == 40)
    claims = [request.body for request in server.requests if request.path.endswith("claim")]
    assert all("start_confirmation_ms" in claim for claim in claims if claim["max"] > 1)
    assert (bool(needs_renewal), early) == (True, [])


def test_the_health_check_follows_the_connection_and_the_drain(mock, monkeypatch):
    state, is_down, proceed, address = Server(0), threading.Event(), threading.Event(), f"127.0.0.1:{free_port()}"
    monkeypatch.setenv("PUNCTUAL_HEALTH_LISTEN", address)
    server = mock(lambda request: (502, b"") if is_down.is_set() else state(request))
    worker, other = (punctual.Worker("q", punctual.Client(server.url), slots=2) for _ in range(2))
    for one in (worker, other):
        one.job()(lambda job: proceed.wait(PATIENCE))

    def status(path):
        try:
            return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}{path}").status
        except OSError as error:
            return getattr(error, "code", None)

    def statuses():
        return status("/healthz"), status("/readyz")

    with serving(worker):
        with serving(other):
            until(lambda: other._is_connected and statuses() == (200, 200))
        is_down.set()
        until(lambda: statuses() == (200, 503))
        is_down.clear()
        state.left = [0]
        until(lambda: statuses() == (200, 200) and worker._leases.running)
        worker.drain()
        assert (statuses(), status("/other")) == ((200, 503), 404)
        proceed.set()
    assert statuses() == (None, None)


def test_a_bad_health_address_is_named(mock):
    with pytest.raises(ValueError, match="health_listen is '8080'"):
        punctual.Worker("q", health_listen="8080")
    server = mock(lambda _: None)
    worker = punctual.Worker("q", punctual.Client(server.url), health_listen=server.url.removeprefix("http://"))
    worker.job()(lambda job: None)
    with pytest.raises(punctual.Error, match="cannot serve the health check"):
        worker.run()
