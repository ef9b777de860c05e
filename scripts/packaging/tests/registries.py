"""Registries on loopback that need a token for uploads. Each keeps its data in the current directory."""

import base64
import contextlib
import hashlib
import json
import os
import subprocess
import threading
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import bcrypt
from commands import output
from manual import TOOLS, free_address, npm_tool, serving, shell

TOKEN = "local-test-token"


@contextlib.contextmanager
def pypi() -> Iterator[str]:
    address = free_address()
    host, port = address.split(":")
    Path("packages").mkdir()
    Path("users").write_text("__token__:" + output("openssl", "passwd", "-apr1", TOKEN))
    with serving(address, "pypi-server", "run", "-i", host, "-p", port, "-P", "users", "--disable-fallback", "packages"):
        yield f"http://{address}/"


@contextlib.contextmanager
def npm() -> Iterator[tuple[str, str]]:
    """Yields the URL and a user's token."""
    address = free_address()
    rules = {"**": {"access": "$all", "publish": "$authenticated"}}
    settings = {"storage": "storage", "auth": {"htpasswd": {"file": "users"}}, "uplinks": {}, "packages": rules}
    Path("registry.yaml").write_text(json.dumps(settings))
    with serving(address, npm_tool("verdaccio@6") / "verdaccio", "--config", "registry.yaml", "--listen", address):
        user = json.dumps({"name": "test", "password": TOKEN}).encode()
        url = f"http://{address}/-/user/org.couchdb.user:test"
        with urllib.request.urlopen(
            urllib.request.Request(url, user, {"Content-Type": "application/json"}, method="PUT")
        ) as reply:
            yield f"http://{address}/", json.load(reply)["token"]


@contextlib.contextmanager
def oci(user: str) -> Iterator[str]:
    """Clients must trust cert.pem."""
    address = free_address()
    subject = "-subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    shell(f"openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem {subject}")
    Path("users").write_text(f"{user}:{bcrypt.hashpw(TOKEN.encode(), bcrypt.gensalt(4)).decode()}\n")
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(Path("storage").resolve())}},
        "http": {"addr": address, "tls": {"certificate": "cert.pem", "key": "key.pem"}},
        "auth": {"htpasswd": {"realm": "test", "path": "users"}},
    }
    Path("registry.yaml").write_text(json.dumps(settings))
    with serving(address, TOOLS / "registry/usr/bin/docker-registry", "serve", "registry.yaml"):
        yield address


class Handler(BaseHTTPRequestHandler):
    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def respond(self, status: int, body: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class Crates(Handler):
    """Cargo's sparse index and its endpoint for publishing."""

    def do_GET(self) -> None:
        name, url = self.path.rpartition("/")[2], f"http://{self.headers['Host']}"
        if name == "config.json":
            return self.respond(200, {"api": url, "dl": url})
        if not Path(f"{name}.json").exists():
            return self.respond(404, {})
        entry = json.loads(Path(f"{name}.json").read_text())
        dependencies = [{**one, "req": one["version_req"]} for one in entry["deps"]]
        self.respond(
            200, {**entry, "deps": dependencies, "cksum": hashlib.sha256(Path(f"{name}.crate").read_bytes()).hexdigest()}
        )

    def do_PUT(self) -> None:
        body = self.body()
        if self.headers["Authorization"] != TOKEN:
            return self.respond(403, {})
        end = 4 + int.from_bytes(body[:4], "little")
        name = json.loads(body[4:end])["name"]
        Path(f"{name}.crate").write_bytes(body[end + 4 :])
        Path(f"{name}.json").write_bytes(body[4:end])
        self.respond(200, {})


class Git(Handler):
    """Accepts pushes to the repositories in the current directory."""

    def do_GET(self) -> None:
        if not base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).endswith(f":{TOKEN}".encode()):
            return self.respond(403, {})
        path, _, query = self.path.partition("?")
        env = {
            **os.environ,
            "GIT_PROJECT_ROOT": os.getcwd(),
            "GIT_HTTP_EXPORT_ALL": "1",
            "REMOTE_USER": "test",
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
        }
        self.wfile.write(b"HTTP/1.0 200 OK\r\n" + subprocess.check_output(["git", "http-backend"], input=self.body(), env=env))

    def do_POST(self) -> None:
        self.do_GET()


@contextlib.contextmanager
def http(handler: type[Handler]) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
