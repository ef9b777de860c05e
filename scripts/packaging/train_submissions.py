"""Training load for scripts/dist: single submissions and small batches with idempotency keys, as the libraries send them."""

from __future__ import annotations

import http.client
import json
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

BATCHES = 1_500
ITEMS = 32
SINGLES = 20_000
PREFERENCES = ["return=minimal", "return=representation", "return=representation; compact"]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def wait_until_ready(server: str) -> None:
    for _ in range(600):
        try:
            OPENER.open(f"{server}/readyz", timeout=10).close()
            return
        except OSError:
            time.sleep(0.1)
    sys.exit("error: the node did not become ready within a minute")


def submit(server: str, number: int) -> None:
    items = [{"kind": "mail", "queue": "training", "payload": {"to": f"user-{i}@example.com"}} for i in range(ITEMS)]
    body = {"idempotency_keys": [f"batch-{number}-item-{i}" for i in range(ITEMS)], "items": items}
    headers = {"Content-Type": "application/json", "Prefer": PREFERENCES[number % len(PREFERENCES)]}
    request = urllib.request.Request(f"{server}/v1/tenants/default/executions:batch", json.dumps(body).encode(), headers)
    with OPENER.open(request, timeout=60) as response:
        response.read()


def submit_singly(address: str) -> None:
    """The benchmark's jobs have no key and no options, so it alone would leave that code marked as cold."""
    connection = http.client.HTTPConnection(address, timeout=60)
    for number in range(SINGLES):
        job = {
            "kind": "mail",
            "queue": "training",
            "priority": number % 10,
            "labels": {"order": str(number)},
            "requires": {"region": "eu"},
            "retry": {"max_attempts": 5, "initial_backoff": "1s", "max_backoff": "10s"},
            "payload": {"args": [number, None, False], "kwargs": {"to": f"user-{number}@example.com"}},
        }
        headers = {"Content-Type": "application/json", "Idempotency-Key": f"single-{number}", "Prefer": PREFERENCES[number % 2]}
        connection.request("POST", "/v1/tenants/default/executions", json.dumps(job).encode(), headers)
        response = connection.getresponse()
        body = response.read()
        if response.status != http.client.CREATED:
            sys.exit(f"error: a submission failed: {body.decode()}")


def main(binary: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    with tempfile.TemporaryDirectory() as directory:
        command = [binary, "serve", "--dev", "--listen", address, "--data-dir", directory]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as node, ThreadPoolExecutor(2) as pool:
            try:
                wait_until_ready(f"http://{address}")
                list(pool.map(lambda number: submit(f"http://{address}", number), range(BATCHES)))
                submit_singly(address)
            finally:
                node.kill()


if __name__ == "__main__":
    main(sys.argv[1])
