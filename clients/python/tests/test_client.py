"""Both clients: settings, HTTP, responses that are not Punctual's, retries and the choice of node."""

import asyncio
import os
import ssl
import subprocess
import threading

import pytest
from conftest import free_port, problem, until

import punctual
from punctual._http import Parser
from punctual._leader import may_probe

JOB = {"kind": "work"}
CREATED = (201, {"execution_id": "e1"})


@pytest.fixture(params=["blocking", "asyncio"])
def submit(request):
    """`submit(server, times)` submits one job after the other through one client, and returns the last response."""

    def blocking(server, times=1, **settings):
        with punctual.Client(server, **settings) as client:
            return [client.submit_execution("default", JOB) for _ in range(times)][-1]

    async def concurrent(server, times=1, **settings):
        async with punctual.AsyncClient(server, **settings) as client:
            return [await client.submit_execution("default", JOB) for _ in range(times)][-1]

    return blocking if request.param == "blocking" else lambda *args, **settings: asyncio.run(concurrent(*args, **settings))


@pytest.mark.parametrize(
    ("reply", "words"),
    [
        ((308, b"", {"Location": "https://example.com/"}), "redirects to https://example.com/"),
        ((302, {"execution_id": "e1"}), "redirects"),
        ((200, b"<html>Sign in</html>"), "Sign in"),
        ((200, b""), "not from Punctual"),
        ((204, b""), "not from Punctual"),
        ((200, {"ok": True}), "not from Punctual"),
    ],
)
def test_a_response_from_something_else_raises(mock, submit, reply, words):
    with pytest.raises(punctual.Refused, match=words):
        submit(mock(lambda _: reply).url)


def test_another_services_json_raises_on_every_kind_of_route(mock):
    client = punctual.Client(mock(lambda _: (200, {"ok": True, "status": "accepted"})).url)
    for call in (client.list_queues, lambda: client.cancel_execution("default", "a")):
        with pytest.raises(punctual.Refused, match="not from Punctual"):
            call()


def test_settings_that_are_all_unset_are_not_taken_for_another_service(client, queue):
    client.call("PUT", f"/v1/queues/{queue}", {})
    assert client.call("GET", f"/v1/queues/{queue}/notify") == {}


def test_health_checks_and_claims_from_one_queue_work(client, queue):
    client.call("GET", "/readyz")
    assert client.claim_from_queue(queue, {"worker_id": "w", "wait_ms": 0})["leases"] == []


@pytest.mark.parametrize(
    "content", [b"secret", b" secret\r\n\r\n", "secret\r\n".encode("utf-8-sig"), "secret\r\n".encode("utf-16")]
)
def test_the_token_file_wins_over_the_token_as_in_the_cli(mock, submit, monkeypatch, tmp_path, content):
    server = mock(lambda _: CREATED)
    (tmp_path / "token").write_bytes(content)
    monkeypatch.setenv("PUNCTUAL_TOKEN_FILE", str(tmp_path / "token"))
    monkeypatch.setenv("PUNCTUAL_TOKEN", "other")
    monkeypatch.setenv("PUNCTUAL_SERVER", server.url)
    submit(None)
    assert server.requests[0].headers["Authorization"] == "Bearer secret"


def test_bad_settings_name_their_source(monkeypatch, tmp_path):
    monkeypatch.setenv("PUNCTUAL_TOKEN", "two\r\nlines")
    with pytest.raises(ValueError, match="PUNCTUAL_TOKEN must"):
        punctual.Client()
    monkeypatch.setenv("PUNCTUAL_TOKEN_FILE", str(tmp_path / "missing"))
    with pytest.raises(ValueError, match="PUNCTUAL_TOKEN_FILE"):
        punctual.Client()


@pytest.mark.parametrize("content", [None, "not a certificate"])
def test_a_bad_ca_file_is_named(monkeypatch, tmp_path, content):
    monkeypatch.setenv("PUNCTUAL_CA_FILE", str(tmp_path / "ca"))
    if content:
        (tmp_path / "ca").write_text(content)
    with pytest.raises(OSError, match="PUNCTUAL_CA_FILE"):
        punctual.Client("https://127.0.0.1:1")


def test_an_apps_async_client_follows_the_leader_only_if_its_client_does():
    assert not punctual.App(client=punctual.Client(follow_leader=False)).async_client._nodes._probes


def test_the_tenant_comes_from_the_environment(monkeypatch):
    monkeypatch.setenv("PUNCTUAL_TENANT", "billing")
    assert (punctual.App().tenant, punctual.App(tenant="ops").tenant) == ("billing", "ops")


def test_text_cannot_add_headers_or_requests(mock):
    server = mock(lambda _: CREATED)
    client = punctual.Client(server.url)
    with pytest.raises(ValueError, match="line break"):
        client.submit_execution("default", JOB, idempotency_key="a\r\nX-Other: 1")
    with pytest.raises(ValueError, match="request line"):
        client.call("GET", "/v1/a b\r\n")
    assert server.requests == []


def test_https_trusts_only_the_ca_file(mock, submit, monkeypatch, tmp_path):
    key, certificate = tmp_path / "key", tmp_path / "certificate"
    options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=t -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", *options.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server = mock(lambda _: CREATED, tls)
    with pytest.raises(punctual.Unavailable):
        submit(server.url, timeout=0.3)
    assert server.requests == []
    monkeypatch.setenv("PUNCTUAL_CA_FILE", str(certificate))
    assert submit(server.url, 2) == CREATED[1]


def test_one_connection_serves_consecutive_requests(mock, submit):
    server = mock(lambda _: CREATED)
    submit(server.url, 5)
    assert len({request.port for request in server.requests}) == 1
    assert len({request.headers["Idempotency-Key"] for request in server.requests}) == 5


def test_retries_keep_the_idempotency_key(mock, submit):
    replies = iter([None, (503, problem(503, "no_leader")), (409, problem(409, "idempotency_in_progress")), CREATED])
    server = mock(lambda _: next(replies))
    assert submit([f"127.0.0.1:{free_port()}", server.url]) == CREATED[1]
    assert len(server.requests) == 4
    assert len({request.headers["Idempotency-Key"] for request in server.requests}) == 1


@pytest.mark.parametrize(
    "raw",
    [
        b"HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n"
        b'4;x=y\r\n{"ex\r\n11\r\necution_id":"e1"}\r\n0\r\nA: b\r\n\r\n',
        b'HTTP/1.0 201 Created\r\n\r\n{"execution_id":"e1"}',
        b'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201\r\ncontent-LENGTH:21\r\n\r\n{"execution_id":"e1"}',
    ],
)
def test_every_framing_is_read_also_byte_by_byte(mock, submit, raw):
    assert submit(mock(lambda _: raw).url, 2) == CREATED[1]
    parser = Parser()
    assert not any(parser.feed(bytes([byte])) for byte in raw[:-1])
    assert (parser.feed(raw[-1:]) or parser.feed(b"")).body == b'{"execution_id":"e1"}'


@pytest.mark.parametrize(
    "raw",
    [
        b"SSH-2.0\r\n\r\n",
        b'HTTP/1.1 201 Created\r\nContent-Length: 99\r\n\r\n{"execution_id":"e1"}',
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nA: " + b"a" * 70_000,
    ],
    ids=["other protocol", "cut short", "negative length", "huge body", "endless header"],
)
def test_broken_http_is_an_unavailable_server(mock, submit, raw):
    with pytest.raises(punctual.Unavailable):
        submit(mock(lambda _: raw).url, timeout=0.05)


@pytest.mark.parametrize("is_advertised_url_listed", [True, False])
def test_requests_move_to_the_leader(mock, submit, is_advertised_url_listed):
    leader, unlisted = mock(lambda _: CREATED), mock(lambda _: CREATED)
    advertised = leader.url if is_advertised_url_listed else unlisted.url
    followers = [mock(lambda _: (*CREATED, {"X-Leader": advertised})) for _ in range(2)]
    submit([*(one.url for one in followers), leader.url], 6)
    assert len(leader.requests) == (5 if is_advertised_url_listed else 4)
    assert unlisted.requests == []


@pytest.mark.parametrize(("its_id", "submissions"), [("ours", 1), ("another cluster's", 0)])
def test_an_unlisted_leader_gets_the_token_only_if_it_has_the_same_id(mock, its_id, submissions):
    leader = mock(lambda _: (*CREATED, {"X-Leader-Id": its_id}))
    follower = mock(lambda _: (*CREATED, {"X-Leader": leader.url, "X-Leader-Id": "ours"}))
    client = punctual.Client(follower.url, token="secret")
    client.submit_execution("default", JOB)
    until(lambda: all(thread.name != "punctual-leader-probe" for thread in threading.enumerate()))
    client.submit_execution("default", JOB)
    assert [request.headers["Authorization"] for request in leader.requests] == [None] + ["Bearer secret"] * submissions


def test_a_leader_is_not_probed_outside_tls_or_on_another_machines_loopback():
    assert may_probe("https://node-1:7070", "https://jobs.example")
    for leader in ("http://node-1:7070", "https://127.0.0.1:7070", "https://user@node-1", "2"):
        assert not may_probe(leader, "https://jobs.example")


def test_an_unreachable_leader_is_not_tried_for_every_request(mock, submit, monkeypatch):
    monkeypatch.setattr("punctual._protocol.Nodes.now", staticmethod(lambda: 1.0))
    leader = mock(lambda _: None)
    follower = mock(lambda _: (*CREATED, {"X-Leader": leader.url}))
    submit([follower.url, leader.url], 6)
    assert (len(follower.requests), len(leader.requests)) == (6, 1)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_does_not_use_its_parents_connection(mock):
    server = mock(lambda _: CREATED)
    client = punctual.Client(server.url)
    client.submit_execution("default", JOB)
    if (child := os.fork()) == 0:
        try:
            client.submit_execution("default", JOB)
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    client.submit_execution("default", JOB)
    first, second, third = (request.port for request in server.requests)
    assert first == third != second


def test_one_async_client_works_on_consecutive_event_loops(node, queue):
    client = punctual.AsyncClient(node)

    async def count():
        await client.submit_execution("default", {**JOB, "queue": queue})
        return len([one async for one in punctual.async_pages(client.list_executions, "default", queue=queue, page_size=1)])

    assert [asyncio.run(count()) for _ in range(3)] == [1, 2, 3]
    assert len(client._states) == 1


def test_a_request_for_a_secret_goes_only_to_a_node_that_responds(mock):
    dead, live = mock(lambda _: None), mock(lambda _: (201, {"secret": "s"}))
    assert punctual.Client([dead.url, live.url]).call("POST", "/v1/tokens", {}) == {"secret": "s"}
    assert "/v1/tokens" not in [request.path for request in dead.requests]


def test_deleting_a_declared_schedule_logs_its_owner(client, caplog):
    for is_by_owner in (True, False):
        body = {"rule": {"every": "1h"}, "labels": {"punctual.app": "shop"}}
        revision = client.put_schedule("default", "shop.deleted", body)["revision"]
        client.delete_schedule(
            "default", "shop.deleted", if_match=revision, reason="no longer declared" if is_by_owner else None
        )
        assert ('the app "shop"' in caplog.text) != is_by_owner
