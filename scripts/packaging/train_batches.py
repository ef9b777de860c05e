"""Training load for scripts/dist: small batches with idempotency keys, as the client libraries send them."""

from __future__ import annotations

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


def main(binary: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    with tempfile.TemporaryDirectory() as directory:
        command = [binary, "serve", "--dev", "--listen", address, "--data-dir", directory]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as node, ThreadPoolExecutor(2) as pool:
            try:
                wait_until_ready(f"http://{address}")
                list(pool.map(lambda number: submit(f"http://{address}", number), range(BATCHES)))
            finally:
                node.kill()


if __name__ == "__main__":
    main(sys.argv[1])
