"""Checks that a node keeps its memory limit under the most expensive legal traffic.

Three tenants send each kind of traffic alone, then all kinds together. The same nodes serve all rounds of a limit, so their
caches stay full. The run fails if peak anonymous memory exceeds the limit, an acknowledged job is lost, or a quiet tenant
is not served. A round also fails if all of its traffic is rejected. The round `backups` repeats `together` during
scheduled backups. PUNCTUAL_BIN names the server.
"""

import argparse
import json
import multiprocessing
import os
import re
import resource
import secrets
import shutil
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from multiprocessing.connection import Connection
from pathlib import Path
from threading import Event
from typing import Any

from cluster import TENANTS, Client, Node
from traffic import KINDS, WITHOUT_STATUS, Kind, payloads


def repeat(kind: Kind, client: Client) -> None:
    while not client.stop.is_set():
        kind(client)


def quiet_jobs(client: Client, patience: float) -> float:
    """Runs one small, delayed job after another, and returns the longest time from submission to completion."""
    slowest = 0.0
    while not client.stop.wait(0.1):
        began = time.monotonic()
        client.submit("quiet", [{"delay": "50ms"}])
        while not (held := client.claim("quiet")) and time.monotonic() - began <= patience:
            time.sleep(0.05)
        client.report("complete", held)
        slowest = max(slowest, time.monotonic() - began)
    return slowest


def observe(nodes: set[Node], quiet: Client, patience: float, pipe: Connection) -> None:
    """Samples memory and runs the quiet tenant, in a process of its own so that the senders cannot delay either."""
    peak = 0
    with ThreadPoolExecutor(1) as pool:
        slowest = pool.submit(quiet_jobs, quiet, patience)
        try:
            while not pipe.poll(0.005):
                peak = max(peak, *(node.mebibytes() for node in nodes))
        finally:
            quiet.stop.set()
    pipe.send((peak, slowest.result(), sum(status != 200 for status in quiet.statuses), quiet.acknowledged))


def was_served(clients: list[Client]) -> bool:
    return any(status // 100 == 2 for client in clients for status in client.statuses)


def run_round(noisy: list[Client], quiet: Client, kinds: list[Kind], seconds: float, patience: float) -> dict[str, Any]:
    stop = Event()
    for client in noisy:
        client.stop, client.statuses = stop, []
    pipe, far_end = multiprocessing.Pipe()
    arguments = ({client.node for client in noisy}, quiet, patience, far_end)
    with far_end:
        multiprocessing.get_context("fork").Process(target=observe, args=arguments, daemon=True).start()
    with ThreadPoolExecutor(len(noisy) * len(kinds)) as pool:
        try:
            senders = [pool.submit(repeat, kind, client) for kind in kinds for client in noisy]
            # A node rejects large writes until it has compacted those of the previous round, so that time does not count.
            deadline = time.monotonic() + 120
            while not set(kinds) <= WITHOUT_STATUS and not was_served(noisy) and time.monotonic() < deadline:
                time.sleep(0.05)
            time.sleep(seconds)
        finally:
            stop.set()
    pipe.send("stop")
    peak, slowest, errors, quiet.acknowledged = pipe.recv()
    for sender in senders:
        sender.result()
    metrics = quiet.node.admin.request("GET", "/metrics")[1].decode()
    parts = re.findall(r'memory_used_bytes\{part="(\w+)"\} (\d{7,})', metrics)
    return {
        "peak_mib": peak,
        "statuses": Counter(status for client in noisy for status in client.statuses),
        "quiet_slowest_s": round(slowest, 2),
        "quiet_errors": errors,
        "kept_mib": {part: round(int(used) / 2**20) for part, used in parts},
    }


def recover(nodes: list[Node], clients: list[Client]) -> dict[str, int]:
    """Kills and starts every node, and looks for lost jobs. In a cluster, one node also loses its disk."""

    def count_lost() -> int:
        for node in nodes:
            node.wait_until_ready()
        return sum(client.lost() for client in clients)

    for node in nodes:
        node.close()
    if len(nodes) > 1:
        shutil.rmtree(nodes[-1].folder / "data")
    for node in nodes:
        node.start()
    peak = 0
    with ThreadPoolExecutor(1) as pool:
        lost = pool.submit(count_lost)
        while not lost.done():
            peak = max(peak, *(node.mebibytes() for node in nodes))
            time.sleep(0.005)
    return {"peak_mib": peak, "acknowledged": sum(len(client.acknowledged) for client in clients), "lost": lost.result()}


def run_limit(limit: int, size: int, names: list[str], seconds: float, patience: float) -> bool:
    passed, token = True, "punctual_" + secrets.token_hex(32)
    with tempfile.TemporaryDirectory(prefix="punctual-memory-") as folder, ExitStack() as running:
        nodes = [Node(Path(folder, str(number)), token) for number in range(size)]
        for node in nodes:
            node.configure(limit, nodes)
            node.start()
            running.callback(node.close)
        for node in nodes:
            node.wait_until_ready()
        nodes[0].admin.send("PUT", "/v1/feed", {"enabled": True})
        *noisy, quiet = (nodes[number % size].tenant(name) for number, name in enumerate((*TENANTS, "quiet")))
        for client in noisy:
            payloads(client)
        for name in names:
            if name == "backups":
                for node in nodes:
                    node.restart_with_backups()
            kinds, length = (list(KINDS.values()), 5 * seconds) if name not in KINDS else ([KINDS[name]] * 4, seconds)
            result = run_round(noisy, quiet, kinds, length, patience)
            ok = result["peak_mib"] <= limit and result["quiet_slowest_s"] <= patience and not result["quiet_errors"]
            # A cache that never evicts can stay below the limit in a short round. The part `ready` is 1/32 of the limit.
            ok = ok and result["kept_mib"].get("ready", 0) <= limit / 16
            ok = ok and result["kept_mib"].get("definitions", 0) <= limit / 16
            ok = ok and (set(kinds) <= WITHOUT_STATUS or was_served(noisy))
            passed &= ok
            print(json.dumps({"limit_mib": limit, "kind": name, "ok": ok, **result}), flush=True)
        result = recover(nodes, [*noisy, quiet])
        ok = result["peak_mib"] <= limit and not result["lost"]
        print(json.dumps({"limit_mib": limit, "kind": "restart", "ok": ok, **result}), flush=True)
    return bool(passed and ok)


def main() -> int:
    names = [*KINDS, "together", "backups"]
    parser = argparse.ArgumentParser(prog="scripts/bench --memory", description=__doc__)
    parser.add_argument("--limits", type=int, nargs="+", default=[256, 512], metavar="MIB")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="with 3, each tenant uses another node")
    parser.add_argument("--kinds", nargs="+", choices=names, default=names)
    parser.add_argument("--seconds", type=float, default=4, help="length of a round; `together` takes five times as long")
    parser.add_argument("--patience", type=float, default=5, help="seconds that a job of the quiet tenant may take")
    options = parser.parse_args()
    if not os.environ.get("PUNCTUAL_BIN"):
        parser.error("set PUNCTUAL_BIN to the server; scripts/dist builds the one that releases ship")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    results = [run_limit(limit, options.nodes, options.kinds, options.seconds, options.patience) for limit in options.limits]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
