"""Upgrades three nodes under load from a released binary: python3 rolling_upgrade.py OLD_BINARY NEW_BINARY.

Each mixed cluster runs once under an old and once under a new leader. The release's own `punctual worker` runs jobs
throughout, and is upgraded last. No acknowledged job may be lost or run twice, no tick may be missed, and all nodes must
end with the same rows. If the release has them, chains, batches, host runs and the work of change_load.py are in flight
too. From 0.3.0 on, the cluster first tries the new binary with its feature level held, and goes back, after which the
release's `export` must work. Needs clients/python/src in PYTHONPATH.
"""

import contextlib
import itertools
import os
import subprocess
import sys
import tempfile
import threading
from datetime import datetime
from pathlib import Path

import punctual

from change_load import ChangeLoad
from group_load import GroupLoad
from open_work import equal, until
from worker_load import WorkerLoad, count

DEV_CLUSTER = Path(__file__).parent / "../../scripts/dev-cluster"
NODES = (1, 2, 3)
# Below the ports that the system hands out by itself.
BASE_PORT = 20_000 + os.getpid() % 1_000 * 10
SECONDS_MAX = 120
# Alerts go to a web server of this test.
ONLY_LOOPBACK = {"PUNCTUAL_HTTP_CALLS_ALLOW": "127.0.0.1", "PUNCTUAL_HTTP_CALLS_PRIVATE_NETWORKS": "true"}
FIRST_LEVEL_WITH_GROUPS = 3
FIRST_LEVEL_WITH_ROLLBACK = 4
FIRST_LEVEL_WITH_FAIR_KEYS = 5
FIRST_LEVEL_WITH_EPOCHS = 6


class Load:
    """One producer, one schedule that fires every second, and a worker that fails each job's first attempt."""

    def __init__(self, client, level):
        self.client, self.acknowledged, self.is_over = client, [], threading.Event()
        self.runs: list[str] = []
        retry = {"initial_backoff": "100ms", "max_backoff": "100ms"}
        self.job = {"kind": "job", "queue": "q", "retry": retry}
        policies: dict = {"overlap": {"policy": "allow"}, "misfire": {"policy": "fire_all"}}
        if level >= FIRST_LEVEL_WITH_FAIR_KEYS:
            client.put_queue("q", {"fair_keys": True})
            self.job["concurrency_key"] = "customer"
            policies["long_history"] = True
        client.put_schedule("default", "tick", {"rule": {"every": "1s"}, **self.job, **policies})
        self.worker = punctual.Worker("q", client=client, slots=4)
        self.worker.job("job")(self.handle)
        self.threads = [threading.Thread(target=run, daemon=True) for run in (self.produce, self.worker.run)]
        for thread in self.threads:
            thread.start()

    def handle(self, job):
        if job.attempt == 1:
            raise punctual.RetryIn(0.1)
        self.runs.append(job.lease["execution_id"])

    def produce(self):
        while not self.is_over.wait(0.05):
            self.acknowledged.append(self.client.submit_execution("default", self.job)["execution_id"])

    def executions(self):
        return list(punctual.pages(self.client.list_executions, "default", queue="q", page_size=500))

    def continues(self):
        wanted = len(self.acknowledged) + 40
        until("more submissions", lambda: len(self.acknowledged) >= wanted)

    def check(self):
        self.is_over.set()
        self.threads[0].join()
        self.client.pause_schedule("default", "tick")
        until("all jobs to succeed", lambda: all(e["state"] == "succeeded" for e in self.executions()))
        self.worker.drain()
        self.threads[1].join()
        jobs = [e["execution_id"] for e in self.executions() if not e["schedule_id"]]
        assert sorted(jobs) == sorted(self.acknowledged), "a job was lost or doubled"
        ticks = sorted(datetime.fromisoformat(e["nominal_at"]) for e in self.executions() if e["schedule_id"])
        assert {(b - a).total_seconds() for a, b in itertools.pairwise(ticks)} == {1}, "a tick was missed or doubled"
        return count("Python jobs", [e["execution_id"] for e in self.executions()], self.runs)


def exported(binary, servers, token):
    """The files that `export` writes."""
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "PUNCTUAL_SERVER": ",".join(servers), "PUNCTUAL_TOKEN": token}
        subprocess.run([binary, "export", folder], env=environment, check=True, stdout=subprocess.DEVNULL)
        return {path.relative_to(folder) for path in Path(folder).rglob("*.yaml")}


def upgrade(old, new, directory, cluster, cleanup):
    cluster(old, "start")
    servers = [f"http://127.0.0.1:{BASE_PORT + node}" for node in NODES]
    token = (directory / "admin-token").read_text().strip()
    client = punctual.Client(servers, token=token, timeout=SECONDS_MAX)
    level = client.get_cluster()["feature_level"]
    workers = WorkerLoad(client, token, old, directory, cleanup)
    loads: list[Load | WorkerLoad | ChangeLoad | GroupLoad] = [Load(client, level), workers]
    if level >= FIRST_LEVEL_WITH_EPOCHS:
        loads.append(ChangeLoad(BASE_PORT + NODES[0], token, cleanup))
    if level >= FIRST_LEVEL_WITH_GROUPS:
        loads.append(GroupLoad(client, token, [old, new], cleanup))

    def continues():
        for load in loads:
            load.continues()

    if level >= FIRST_LEVEL_WITH_ROLLBACK:
        manifests = exported(old, servers, token)
        assert manifests, "nothing was exported"
        for binary, variables in ((new, {"PUNCTUAL_FEATURE_LEVEL_MAX": str(level)}), (old, {})):
            for node in NODES:
                cluster(binary, "stop", node, "--signal", "KILL" if node == 2 else "TERM")
                cluster(binary, "start", node, **variables)
                continues()
            continues()
            assert client.get_cluster()["feature_level"] == level, "the level was not held"
        equal(exported(old, servers, token), manifests)

    for node in NODES:
        assert client.get_cluster()["feature_level"] == level, "the level rose beside an old node"
        cluster(old, "stop", node, "--signal", "KILL" if node == 2 else "TERM")
        cluster(new, "start", node)
        for leader in (node, NODES[-1]):
            continues()
            if client.get_cluster()["leader"] != leader:
                client.transfer_leadership({"to": leader})
        continues()
    until("the new feature level", lambda: client.get_cluster()["feature_level"] > level)
    continues()
    workers.upgrade_workers(new, level)
    summary = "".join(f"\n  {load.check()}" for load in loads)
    cleanup.close()
    cluster(new, "stop")
    for node in NODES[1:]:
        directories = ["--data-dir", directory / "node-1/data", "--peer", directory / f"node-{node}/data"]
        subprocess.run([new, "store", "verify", *directories], check=True)
    print(f"upgraded from feature level {level}, with:{summary}")


def main():
    with tempfile.TemporaryDirectory() as scratch:
        os.environ["XDG_STATE_HOME"] = f"{scratch}/workers"

        def cluster(binary, *words, **variables):
            command = [str(DEV_CLUSTER), *map(str, words), "--dir", scratch, "--base-port", str(BASE_PORT)]
            env = {**os.environ, **ONLY_LOOPBACK, **variables, "PUNCTUAL_BIN": binary}
            subprocess.run(command, env=env, check=True, stdout=subprocess.DEVNULL)

        old, new = sys.argv[1:]
        try:
            with contextlib.ExitStack() as cleanup:
                upgrade(old, new, Path(scratch), cluster, cleanup)
        finally:
            cluster(new, "stop", "--signal", "KILL")


if __name__ == "__main__":
    main()
