"""The chart's pods in situations that the real node of jepsen/kubernetes cannot produce.

Run these with `scripts/checks/release --pods`.
"""

import shutil

import pytest
from commands import eventually


def found(cluster, count):
    """Starts the nodes, and stores a schedule that must survive everything."""
    cluster.start(*range(count))
    cluster.wait_for_voters(count)
    cluster.cli("schedule", "put", "tick", "--every", "1s")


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


def test_the_cluster_survives_restarts_of_all_pods_with_new_addresses(cluster, install):
    install()
    found(cluster, 3)
    for gracefully in (True, False):
        cluster.stop(0, 1, 2, gracefully=gracefully)
        cluster.start(2, 1, 0)
        assert cluster.wait_for_voters(3) == {1: 1, 2: 2, 3: 3}
        assert cluster.cli("schedule", "get", "tick")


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


def test_it_scales_from_one_to_three_under_a_memory_limit(cluster, install):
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
