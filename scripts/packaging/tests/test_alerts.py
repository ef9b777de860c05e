"""The shipped alert rules in a real Prometheus, set up as the monitoring guide says, while nodes of an idle cluster vanish."""

import contextlib
import http.client
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from commands import eventually
from manual import CHECKOUT
from pods import Cluster

PROMETHEUS = "127.0.0.1:9090"


def query(expression: str) -> list[dict[str, str]]:
    """The labels of the matching series."""
    with contextlib.suppress(ConnectionError), contextlib.closing(http.client.HTTPConnection(PROMETHEUS)) as connection:
        connection.request("GET", f"/api/v1/query?query={quote(expression)}")
        response = connection.getresponse()
        if response.status == 200:
            return [series["metric"] for series in json.load(response)["data"]["result"]]
    return []


def fires_within(seconds: int, alert: str) -> list[dict[str, str]]:
    start = time.monotonic()
    while not (firing := query(f'ALERTS{{alertstate="firing",alertname=~"{alert}"}}')):
        assert time.monotonic() < start + seconds, f"{alert} did not fire; there are {query('ALERTS')}"
        time.sleep(0.5)
    print(f"{firing} after {time.monotonic() - start:.0f} s")  # noqa: T201 - shown with -s
    return firing


@contextlib.contextmanager
def monitored(cluster: Cluster, size: int) -> Iterator[list[int]]:
    """Starts the nodes and Prometheus. Yields the pods' ordinals, with the leader's first."""
    cluster.start(*range(size))
    cluster.wait_for_voters(size)
    Path("prometheus.token").write_text(cluster.node(0).exec("punctual", "token", "create", "prometheus", "--role", "viewer"))
    job = {
        "job_name": "punctual",
        "scrape_interval": "15s",
        "authorization": {"credentials_file": "prometheus.token"},
        "static_configs": [{"targets": [f"{pod.address}:7070" for pod in cluster.pods.values()]}],
    }
    rules = str(CHECKOUT / "config/monitoring/alerts.yml")
    Path("prometheus.yml").write_text(json.dumps({"rule_files": [rules], "scrape_configs": [job]}))
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={PROMETHEUS}", "--log.level=warn"]
    with subprocess.Popen(["prometheus", *flags]) as server:
        try:
            eventually(lambda: len(query("punctual_raft_has_leader == 1")) == size, "all nodes are scraped")
            eventually(lambda: not query('ALERTS{alertname!="PunctualDiskFillsUp"}'), "no alert is pending")
            leader = cluster.cli("cluster", "status")["leader"] - 1
            yield sorted(range(size), key=lambda ordinal: ordinal != leader)
        finally:
            server.kill()


def test_a_dead_node_alerts(cluster: Cluster, install: Callable[..., None]) -> None:
    install()
    with monitored(cluster, 3) as (leader, dead, _):
        cluster.stop(dead, gracefully=False)
        assert [alert["node"] for alert in fires_within(180, "PunctualNodeIsDown")] == [str(dead + 1)]
        assert not query('ALERTS{alertname="PunctualHasNoLeader",alertstate="firing"}')
        (row,) = [row for row in cluster.node(leader).exec("punctual", "cluster", "status").splitlines() if "unreachable" in row]
        assert cluster.name(dead) in row


# Of five nodes, the surviving follower still gets the old leader's heartbeats.
@pytest.mark.parametrize(("size", "lost"), [(3, slice(1, 3)), (3, slice(0, 2)), (5, slice(2, 5))])
def test_a_lost_majority_alerts(cluster: Cluster, install: Callable[..., None], size: int, lost: slice) -> None:
    install(replicas=size)
    with monitored(cluster, size) as ordinals:
        cluster.stop(*ordinals[lost], gracefully=False)
        fires_within(60, "PunctualHasNoLeader")
        viewer = {"authorization": "Bearer " + Path("prometheus.token").read_text().strip()}
        for pod in cluster.pods.values():
            status, body = pod.get("/readyz")
            assert status == 503 and "no majority" in body
            assert "no majority" in pod.get("/sign-in")[1]
            assert "no majority" in pod.get("/cluster", viewer, timeout=30)[1]
            assert "no majority" in pod.exec("punctual", "cluster", "status")


def test_a_lost_majority_alerts_if_the_survivor_restarts(cluster: Cluster, install: Callable[..., None]) -> None:
    install()
    with monitored(cluster, 3):
        address = cluster.node(0).address
        cluster.stop(0, 1, 2, gracefully=False)
        cluster.start(0, address=address)
        # Until it has a leader, the node may not know the token of Prometheus.
        fires_within(60, "PunctualHasNoLeader|PunctualIsGone")
