"""Fixtures: a real node, and a mock server for responses that a node does not give on demand."""

import contextlib
import json
import os
import secrets
import shutil
import socket
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest

import punctual

HERE = Path(__file__).resolve().parent
# Generous because the machine may be loaded. Only a failing test waits this long.
PATIENCE = 120.0


def until(condition):
    end = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < end, "the condition did not become true"
        time.sleep(0.02)
    return value


def free_port():
    """A closed connection keeps the port from other callers for a minute (TIME_WAIT), but a server can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return probe.getsockname()[1]


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch):
    for name in ("SERVER", "TOKEN", "TOKEN_FILE", "JWT_FILE", "CA_FILE", "TENANT", "HEALTH_LISTEN"):
        monkeypatch.delenv(f"PUNCTUAL_{name}", raising=False)


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    directory, address = tmp_path_factory.mktemp("node"), f"127.0.0.1:{free_port()}"
    command = [os.environ["PUNCTUAL_BIN"], "serve", "--dev", "--listen", address, "--data-dir", directory / "data"]
    with open(directory / "log", "w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        client = punctual.Client(address)

        def is_ready():
            assert process.poll() is None, (directory / "log").read_text()
            with contextlib.suppress(punctual.Unavailable):
                return client.call("GET", "/v1/cluster", once_within=5)["in_office"]

        until(is_ready)
        yield f"http://{address}"
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def client(node):
    return punctual.Client(node, timeout=PATIENCE)


@pytest.fixture
def queue():
    return f"q{secrets.token_hex(6)}"


@pytest.fixture
def app(client, queue):
    return punctual.App(queue, client=client, queue=queue)


@pytest.fixture(scope="session")
def redis_url(tmp_path_factory):
    # The program's name decides whether it is a server.
    program, port = shutil.which("redis-server") or shutil.which("redis-check-rdb"), free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--logfile", "log"]
    process = subprocess.Popen(command, executable=program, cwd=tmp_path_factory.mktemp("redis"))

    def is_ready():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(is_ready)
        yield f"redis://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def celery_site(client, redis_url):
    from celery_site import Site

    with contextlib.closing(Site(client, redis_url)) as site:
        yield site


@contextlib.contextmanager
def serving(worker):
    """Runs the worker in a thread, and re-raises what `run` raised."""
    raised = []

    def run():
        try:
            worker.run()
        except BaseException as error:
            raised.append(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield worker
    finally:
        worker.stop()
        thread.join(PATIENCE)
    assert not thread.is_alive(), "the worker did not end"
    if raised:
        raise raised[0]


@pytest.fixture
def spawn():
    """Starts processes, and kills those that still run when the test ends."""
    started = []

    def start(*command, cwd=HERE, **variables):
        started.append(subprocess.Popen(command, cwd=cwd, env={**os.environ, **variables}))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self):
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.loads(content) if content else None
        request = SimpleNamespace(path=self.path, headers=self.headers, body=body, port=self.client_address[1])
        request.method = self.command
        self.server.requests.append(request)
        reply = self.server.reply(request)
        if reply is None or isinstance(reply, bytes):
            self.wfile.write(reply or b"")
            self.close_connection = True
            return
        status, value, headers = (*reply, {})[:3]
        content = value if isinstance(value, bytes) else json.dumps(value).encode()
        self.send_response(status)
        for name, text in {"Content-Length": len(content), **headers}.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_DELETE = respond

    def log_message(self, *_):
        pass


class Mock(ThreadingHTTPServer):
    request_queue_size = 256
    block_on_close = False


@pytest.fixture
def mock():
    """`mock(reply)` starts a server. `reply(request)` returns (status, JSON[, headers]), raw bytes, or None to hang up."""
    servers = []

    def start(reply, tls=None):
        server = Mock(("127.0.0.1", 0), Handler)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.reply, server.requests = reply, []
        server.url = f"http{'s' if tls else ''}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        servers.append(server)
        return server

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


def adopt(client, tenant, name, fields):
    """Lets a manifest manage the schedule, and keeps only these fields."""
    stored = client.get_schedule(tenant, name)
    manifest = {"kind": "Schedule", "name": f"{tenant}/{name}", "spec": {field: stored[field] for field in fields.split()}}
    plan = client.create_plan({"collection": f"c{secrets.token_hex(6)}", "manifests": [manifest], "adopt": True})
    until(lambda: client.apply_plan(plan["plan_id"], {"plan_hash": plan["plan_hash"]})["status"] == "succeeded")


def problem(status, code, pointer=None):
    return {"status": status, "code": code, "detail": code, "errors": [{"pointer": pointer}] if pointer else []}
