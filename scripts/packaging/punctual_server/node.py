"""A development node in a child process."""

from __future__ import annotations

import http.client
import importlib.metadata
import json
import os
import socket
import subprocess
import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

_START_SECONDS = 60
_START_ATTEMPTS = 5
# Longer than the node works on one request to advance the clock.
_REQUEST_SECONDS = 90


class NodeError(Exception):
    """The node did not start, or rejected a request."""


def binary() -> Path:
    """The path of the `punctual` binary that this package installed."""
    for file in importlib.metadata.files("punctual-server") or []:
        if file.name == "punctual":
            return Path(str(file.locate())).resolve()
    raise NodeError("the package punctual-server does not contain the punctual binary; install it again")


def _environment() -> dict[str, str]:
    """A developer's own settings must not reach the node, which could otherwise join a real cluster."""
    return {k: v for k, v in os.environ.items() if not k.startswith("PUNCTUAL_") or k.startswith("PUNCTUAL_SECRET_")}


class Node:
    """A node on loopback, without authentication, whose clock stands still until you advance it.

    Use it in a `with` statement. `directory` receives its data and `node.log`. It listens on `port` if that is free, else on any.
    """

    def __init__(self, directory: Path, port: int = 0) -> None:
        self.log = directory / "node.log"
        self._data = directory / "data"
        self.port = port
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def __enter__(self) -> Node:
        self.log.parent.mkdir(parents=True, exist_ok=True)
        try:
            # Another process can take the free port before the node does.
            for _ in range(_START_ATTEMPTS):
                if self._start():
                    return self
                if "cannot listen" not in self.log.read_text():
                    break
                self.port = 0
            raise NodeError(f"the node did not start:\n{self.log.read_text()}")
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_: object) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def _start(self) -> bool:
        if not self.port:
            with socket.create_server(("127.0.0.1", 0)) as free:
                self.port = free.getsockname()[1]
        options = ["--dev", "--clock", "manual", "--listen", f"127.0.0.1:{self.port}", "--data-dir", str(self._data)]
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                [str(binary()), "serve", *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=_environment()
            )
        deadline = time.monotonic() + _START_SECONDS
        while self._process.poll() is None and time.monotonic() < deadline:
            # Before this line, whatever responds on the port is not this node.
            if "serving;" in self.log.read_text(errors="replace") and self._send("GET", "/readyz", None)[0] == 200:
                return True
            time.sleep(0.02)
        return False

    def _send(self, method: str, path: str, body: Any) -> tuple[int, bytes]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=_REQUEST_SECONDS)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"content-type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Sends a request to the HTTP API and returns the response's JSON. Raises `NodeError` if it is rejected."""
        status, content = self._send(method, path, body)
        if status >= 400:
            raise NodeError(f"{method} {path}: {status} {content.decode(errors='replace')}")
        return json.loads(content) if content else None

    def run(self, *arguments: str) -> Any:
        """Runs a `punctual` command against this node and returns its JSON output. Raises `NodeError` if it fails."""
        command = [str(binary()), "--server", self.url, "--output", "json", *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=_environment(), check=False)
        if done.returncode != 0:
            raise NodeError(f"punctual {' '.join(arguments)}: {done.stderr or done.stdout}")
        return json.loads(done.stdout) if done.stdout.strip() else None

    def advance(self, by: timedelta | str, *, until_idle: bool = True) -> datetime:
        """Advances the clock by a `timedelta` or a duration such as "31d", and returns the new time.

        The clock stops at each due time until the connected workers have finished. With `until_idle=False` it jumps, as
        after an outage.
        """
        left = by if isinstance(by, str) else f"{by // timedelta(milliseconds=1)}ms"
        while True:
            clock = self.request("POST", "/v1/dev/clock:advance", {"by": left, "until_idle": until_idle})
            if not clock["left_ms"]:
                return datetime.fromisoformat(clock["now"].replace("Z", "+00:00"))
            left = f"{clock['left_ms']}ms"
