"""The chart's pods through the life of a cluster. Run these with `scripts/checks/release --pods`."""

import shutil
from pathlib import Path

import pytest
from commands import eventually, output
from pods import SUFFIX

WORKER = {"enabled": True, "tokenSecret": "worker", "args": ["--", "/bin/sh", "-c", "echo done"]}


def found(cluster, count):
    """Starts the nodes, and stores a schedule that must survive everything."""
    cluster.start(*range(count))
    cluster.wait_for_voters(count)
    cluster.cli("schedule", "put", "tick", "--every", "1s")


def start_worker(cluster):
    cluster.secrets["worker"] = {"token": cluster.cli("token", "create", "worker", "--role", "worker")["secret"].encode()}
    cluster.start(0, kind="Deployment")


def keeps_running_jobs(cluster):
    def succeeded():
        listed = cluster.cli("execution", "list", "--schedule", "tick", "--state", "succeeded", "--limit", "1")
        return [one["execution_id"] for one in listed["items"]]

    before = succeeded()
    eventually(lambda: succeeded() != before, "another job has run")


def lose_volume(cluster, ordinal, voters):
    old = cluster.wait_for_voters(voters)[ordinal + 1]
    cluster.stop(ordinal, gracefully=False)
    shutil.rmtree(cluster.volume(cluster.name(ordinal)))
    cluster.start(ordinal)
    eventually(lambda: cluster.wait_for_voters(voters)[ordinal + 1] != old, "the new volume has replaced the old one")


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 0, 1), (1, 2, 0)])
def test_nodes_start_in_any_order(cluster, install, order):
    install()
    for ordinal in order[:-1]:
        cluster.start(ordinal)
        pod = cluster.node(ordinal)
        eventually(lambda pod=pod: pod.probe("startup"), "the node is alive, though its peers do not resolve")
        assert pod.probe("liveness") and not pod.probe("readiness")
    cluster.start(order[-1])
    assert cluster.wait_for_voters(3) == {1: 1, 2: 2, 3: 3}


def test_the_cluster_survives_restarts_with_new_addresses_and_lost_volumes(cluster, install):
    install(worker=WORKER)
    found(cluster, 3)
    start_worker(cluster)
    keeps_running_jobs(cluster)
    cluster.roll()
    keeps_running_jobs(cluster)
    for gracefully in (True, False):
        cluster.stop(0, 1, 2, gracefully=gracefully)
        cluster.start(2, 1, 0)
        assert cluster.wait_for_voters(3) == {1: 1, 2: 2, 3: 3}
        keeps_running_jobs(cluster)
    for ordinal in (0, 2):
        lose_volume(cluster, ordinal, voters=3)
        keeps_running_jobs(cluster)


def test_pods_may_swap_addresses_while_dns_is_stale(cluster, install):
    install()
    found(cluster, 3)
    cluster.stale = {name: pod.address for name, pod in cluster.pods.items()}
    cluster.stop(0, 1, 2, gracefully=False)
    for ordinal in range(3):
        cluster.start(ordinal, address=cluster.stale[cluster.name((ordinal + 1) % 3)])
    for pod in cluster.pods.values():
        eventually(
            lambda pod=pod: "rejected a connection from another node" in pod.log.read_text(),
            "a node has reached the wrong peer",
        )
    cluster.stale = {}
    assert cluster.wait_for_voters(3) == {1: 1, 2: 2, 3: 3}


def test_the_first_pod_does_not_start_a_new_cluster_when_it_loses_its_volume_during_an_outage(cluster, install):
    install()
    found(cluster, 3)
    cluster.roll()
    cluster.stop(0, 1, 2, gracefully=False)
    shutil.rmtree(cluster.volume(cluster.name(0)))
    cluster.start(0)
    eventually(lambda: cluster.node(0).probe("startup"), "the empty node is alive")
    assert not cluster.node(0).probe("readiness")
    cluster.start(1, 2)
    eventually(lambda: cluster.wait_for_voters(3)[1] != 1, "the new volume has replaced the old one")
    assert cluster.cli("schedule", "get", "tick")


def test_it_scales_from_three_to_five_and_back_and_up_again(cluster, install):
    install(worker=WORKER)
    found(cluster, 3)
    start_worker(cluster)
    install(worker=WORKER, replicas=5)
    cluster.start(3, 4)
    assert cluster.wait_for_voters(5) == {name: name for name in range(1, 6)}
    cluster.roll()
    lose_volume(cluster, 4, voters=5)
    keeps_running_jobs(cluster)

    for name, node in sorted(cluster.wait_for_voters(5).items())[3:]:
        cluster.node(name - 1).is_ready = False
        cluster.cli("cluster", "remove-member", str(node))
        cluster.node(name - 1).process.wait(60)
        # Kubernetes restarts the pod, which must not join again.
        cluster.stop(name - 1, gracefully=False)
        cluster.start(name - 1)
        assert cluster.node(name - 1).process.wait(60) != 0
    install(worker=WORKER, replicas=3)
    cluster.stop(3, 4, gracefully=False)
    cluster.roll()
    cluster.wait_for_voters(3)

    for ordinal in (3, 4):
        shutil.rmtree(cluster.volume(cluster.name(ordinal)))
    install(worker=WORKER, replicas=5)
    cluster.start(3, 4)
    assert cluster.wait_for_voters(5)[4] != 4, "the id of a removed node is never used again"
    keeps_running_jobs(cluster)


def test_it_scales_from_one_to_three(cluster, install):
    install(replicas=1, resources={"limits": {"memory": "512Mi"}})
    found(cluster, 1)
    cache = next(one for one in cluster.cli("config", "dump")["settings"] if one["key"] == "store.cache_bytes")
    assert (cache["value"], cache["source"]) == ("128MiB", "memory limit of 512 MiB")
    install(replicas=3)
    cluster.start(1, 2)
    assert cluster.wait_for_voters(3) == {1: 1, 2: 2, 3: 3}
    cluster.stop(0)
    cluster.wait_until_ready()
    assert cluster.cli("schedule", "get", "tick")


def test_tls_for_the_api_the_peers_the_probes_and_the_worker(cluster, install):
    new_key = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30"]
    output(*new_key, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt")
    output(
        *(*new_key, "-subj", "/CN=node", "-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", "tls.key", "-out", "tls.crt"),
        *("-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=serverAuth,clientAuth"),
        *("-addext", f"subjectAltName=DNS:jobs-punctual.prod.svc,DNS:*.jobs-punctual-peers.{SUFFIX}"),
    )
    cluster.secrets["tls"] = {name: Path(name).read_bytes() for name in ("ca.crt", "tls.crt", "tls.key")}
    install(worker=WORKER, tls={"secretName": "tls", "peers": True})
    found(cluster, 3)
    viewer = {"authorization": "Bearer " + cluster.cli("token", "create", "prometheus", "--role", "viewer")["secret"]}
    backlog = 'punctual_queue_backlog{queue="default"} 1\n'
    eventually(lambda: backlog in cluster.node(1).get("/metrics", "HTTPS", viewer)[1], "the backlog shows the waiting job")
    start_worker(cluster)
    keeps_running_jobs(cluster)
