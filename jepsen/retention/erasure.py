"""Checks that deleted and expired data leaves every file of an idle cluster, and new backups, within three days.

One follower is killed every day. Later it stays down, and must not hold up the others.
Needs Linux, a C compiler, and the server in $PUNCTUAL_BIN.
"""

import secrets
import struct
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from files import new_marker, search
from nodes import DAY_SECONDS, JOBS, TENANT, Node, wait_for

CLOCK_SOURCE = Path(__file__).parent.parent / "benchmarks/load/full_scale/clock.c"
PROMISED_DAYS = 3
RESOURCE = "/v1/resources/Schedule%2Fdefault%2Fmanaged"
DELETED = ("deleted payload", "deleted large payload", "deleted schedule")
EXPIRING = ("payload", "label", "id", "unique key", "result", "log", "deleted manifest", "error in a problem")
KEPT = ("dead letter", "waiting job")
MARKERS = {name: new_marker() for name in DELETED + EXPIRING + KEPT}


class Cluster:
    """Three nodes with default settings and `purge_after`, whose clocks can skip ahead."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        library, self.clock, self.ahead = folder / "clock.so", folder / "clock", 0
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", CLOCK_SOURCE, "-ldl", "-o", library], check=True)
        self.clock.write_bytes(bytes(8))
        self.nodes = [Node(folder / f"node-{number}") for number in (1, 2, 3)]
        shared = ["insecure_no_auth = true", 'purge_after = "60h"', f'peer_secret = "{secrets.token_hex(32)}"']
        for number, node in enumerate(self.nodes, 1):
            shared += [
                "[[peers]]",
                f"id = {number}",
                f'peer_addr = "{node.peer_address}"',
                f'api_url = "http://{node.address}"',
            ]
        for number, node in enumerate(self.nodes, 1):
            node.settings += [f"node_id = {number}", f'peer_listen = "{node.peer_address}"', *shared]
            node.environment |= {"LD_PRELOAD": str(library), "CLOCK_AHEAD": str(self.clock)}
            node.start()
            cleanup.callback(node.kill)
        for node in self.nodes:
            node.wait_until_ready()
        self.nodes.insert(0, self.nodes.pop(self.nodes[0].request("GET", "/v1/cluster")["leader"] - 1))

    def skip_day(self, restarting: Node | None = None) -> None:
        if restarting:
            restarting.kill()
        self.ahead += DAY_SECONDS
        with self.clock.open("r+b") as clock:
            clock.write(struct.pack("q", self.ahead))
        if restarting:
            restarting.start()
        for node in self.nodes:
            node.wait_until_ready()
            node.wait_for_erasure(time.time() + self.ahead)

    def expect(self, names: tuple[str, ...]) -> None:
        """Each node and a new backup have exactly these markers. Finding them shows that the search works."""
        with tempfile.TemporaryDirectory() as backups:
            for node in self.nodes:
                expect_in(node.data, names)
            self.nodes[0].cli("backup", "create", backups)
            expect_in(Path(backups), names)
        print(
            f"day {self.ahead // DAY_SECONDS}: {len(self.nodes)} nodes and a backup have only: {', '.join(names)}",
            flush=True,
        )


def expect_in(folder: Path, names: tuple[str, ...]) -> None:
    try:
        wait_for("the expected markers", lambda: set(search(folder, MARKERS)) == set(names))
    except SystemExit:
        raise SystemExit(f"expected {names} in {folder}, but found {search(folder, MARKERS)}") from None


def store_markers(node: Node) -> None:
    job = {"kind": "k", "execution_id": MARKERS["id"], "payload": MARKERS["payload"], "labels": {"to": MARKERS["label"]}}
    node.request("POST", JOBS, {**job, "unique": {"key": MARKERS["unique key"]}})
    node.request("POST", JOBS, {"kind": "k", "payload": MARKERS["waiting job"], "delay": "30d"})
    node.request("POST", "/v1/cluster:snapshot")
    node.work("w", MARKERS["log"], result=MARKERS["result"])
    node.request("POST", JOBS, {"kind": "k", "payload": MARKERS["dead letter"]})
    node.request("POST", JOBS, {"kind": "k", "execution_id": "small", "payload": MARKERS["deleted payload"]})
    node.request("POST", JOBS, {"kind": "k", "execution_id": "large", "payload": MARKERS["deleted large payload"] * 100})
    node.request("POST", "/v1/cluster:snapshot")
    node.work("w", "failed", "fail", error={"type": "Broken", "message": "no"}, retryable=False)
    schedule = {"kind": "k", "rule": {"at": "2199-01-01T00:00:00Z"}, "payload": MARKERS["deleted schedule"]}
    node.request("PUT", f"{TENANT}/schedules/s", schedule)


def store_deleted_manifest(node: Node) -> None:
    spec = {"rule": {"at": "2199-01-01T00:00:00Z"}, "payload": MARKERS["deleted manifest"]}
    options = {"collection": "c", "prune": True, "allow_mass_prune": True, "hold": "1m"}
    for manifests in ([{"kind": "Schedule", "name": "default/managed", "spec": spec}], []):
        plan = node.request("POST", "/v1/plans", {**options, "manifests": manifests})
        node.request("POST", f"/v1/plans/{plan['plan_id']}:apply", {"plan_hash": plan["plan_hash"]})


def store_problem(node: Node) -> str:
    """Returns the path of the failed run."""
    node.request("PUT", f"{TENANT}/schedules/failing", {"rule": {"at": "2199-01-01T00:00:00Z"}})
    run = node.request("POST", f"{TENANT}/schedules/failing:trigger")
    error = {"type": "Broken", "message": MARKERS["error in a problem"]}
    wait_for("the run to fail", lambda: node.work("w", "failed", "fail", error=error, retryable=False))
    return f"{JOBS}/{run['execution_id']}"


def shows(node: Node, path: str, name: str) -> bool:
    try:
        return MARKERS[name] in str(node.request("GET", path))
    except OSError as error:
        if "resource_not_found" in str(error):
            return False
        raise


def check(cluster: Cluster) -> None:
    first, _, unsteady = cluster.nodes
    store_markers(first)
    store_deleted_manifest(first)
    failed_run = store_problem(first)
    cluster.expect(DELETED + EXPIRING + KEPT)
    for path in (f"{JOBS}/small", f"{JOBS}/large", f"{TENANT}/schedules/s"):
        first.request("DELETE", path)
    # Passes take no simulated time, so they get one day less than promised.
    for _ in range(PROMISED_DAYS - 1):
        cluster.skip_day(unsteady)
    cluster.expect(EXPIRING + KEPT)

    wait_for("the hold to end", lambda: not shows(first, RESOURCE, "deleted manifest"))
    copies = {f"{RESOURCE}/history": "deleted manifest", "/v1/problems": "error in a problem"}
    wait_for("the copies to show", lambda: all(shows(first, *copy) for copy in copies.items()))
    first.request("DELETE", failed_run)
    cluster.nodes.pop().kill()
    for _ in range(2):
        cluster.skip_day()
    wait_for("the job to expire", lambda: not first.request("GET", f"{JOBS}?state=succeeded")["items"])
    wait_for("the plans to be purged", lambda: not first.request("GET", "/v1/plans")["items"])
    wait_for("the copies to be purged", lambda: not any(shows(first, *copy) for copy in copies.items()))
    for _ in range(PROMISED_DAYS):
        cluster.skip_day()
    cluster.expect(KEPT)

    cluster.nodes.append(unsteady)
    for _ in range(PROMISED_DAYS - 1):
        cluster.skip_day(unsteady)
    cluster.expect(KEPT)
    for node in cluster.nodes:
        node.request("POST", "/v1/cluster:snapshot")
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes[1:]:
        first.cli("store", "verify", "--data-dir", first.data, "--peer", node.data)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        check(Cluster(Path(root), stack))
