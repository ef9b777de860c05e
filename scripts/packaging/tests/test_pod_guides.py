"""The guides' Kubernetes examples, run against the rendered chart and the image."""

import json
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import tomllib
import yaml
from commands import eventually, only, render
from kubernetes_api import Issuer, serving
from manual import Finder, examples
from pods import GATEWAY, Cluster
from test_pods import WORKER, found, keeps_running_jobs, start_worker


def follow_runbook(cluster: Cluster, chart: Path, values: dict[str, Any], source: str) -> str:
    """Plays Kubernetes for the runbook's commands, and returns what they print."""
    script = "".join(examples("disaster-recovery", "On Kubernetes")).replace("from=/data/node", f"from={source}")
    flags: list[str] = []
    printed = ""
    for words in map(shlex.split, script.splitlines()):
        if words[:2] == ["helm", "upgrade"]:
            flags += words[words.index("--set") :]
            cluster.stop(*range(len(cluster.pods)))
            cluster.apply(render(chart, values, *flags))
            if replicas := only(cluster.objects, "StatefulSet")["spec"]["replicas"]:
                cluster.start(*range(replicas))
                cluster.wait_for_voters(replicas)
            else:
                cluster.start(0, kind="Job")
                job = cluster.pods.pop(cluster.name(0, "Job"))
                assert job.process.wait(120) == 0
        elif words[:2] == ["kubectl", "logs"]:
            assert tuple(words[-1].split("=")) in job.labels.items()
            printed += job.log.read_text()
        else:
            assert words[:2] == ["kubectl", "exec"]
            printed += cluster.pods[f"jobs-{words[2]}"].exec(*words[4:])
    return printed


@pytest.mark.parametrize("source", ["/data/node", "/backups/NAME", "remote:punctual/NAME.tar"])
def test_backups_and_the_runbook(cluster: Cluster, release: Finder, off_site: Path, source: str) -> None:
    chart = release("punctual-chart-*.tgz")
    cluster.apply(render(chart, {}))
    found(cluster, 3)
    values = {"worker": WORKER, **yaml.safe_load(examples("kubernetes", "Back up")[0])}
    cluster.apply(render(chart, values))
    cluster.stop(0, 1, 2)
    cluster.start(0, 1, 2)
    cluster.wait_until_ready()
    status = eventually(lambda: cluster.node(0).exec("punctual", "status").partition(" ago (")[2], "a backup has succeeded")
    name = status.split(",")[0]
    assert (off_site / f"punctual/{name}.tar").exists()
    cluster.cli("schedule", "put", "after-the-backup", "--every", "24h")
    cluster.node(2).exec("punctual", "schedule", "get", "after-the-backup")

    has_survivor = source == "/data/node"
    cluster.stop(0, 1, 2, gracefully=False)
    for ordinal in range(2 if has_survivor else 3):
        shutil.rmtree(cluster.volume(cluster.name(ordinal)))
    cluster.start(0, 1, 2)
    eventually(lambda: all(pod.probe("startup") for pod in cluster.pods.values()), "the pods have restarted")

    printed = follow_runbook(cluster, chart, values, source.replace("NAME", name))
    assert "can run again" in printed and "tick" in printed
    assert ("after-the-backup" in printed) == has_survivor
    start_worker(cluster)
    keeps_running_jobs(cluster)


def test_a_worker_signs_in_with_its_service_account(cluster: Cluster, install: Callable[..., None]) -> None:
    rules = tomllib.loads(examples("single-sign-on", "Pipelines and workers")[0])["oidc"]["machines"]
    config = {"oidc": {"machines": [{**rule, "queues": ["default"]} for rule in rules if rule["name"] == "k8s"]}}
    cluster.issuer = issuer = Issuer()
    with serving(issuer.documents, (GATEWAY, 443), issuer.tls):
        install(replicas=1, config=config, worker={**WORKER, "tokenSecret": "", "serviceAccountName": "mail"})
        found(cluster, 1)
        cluster.start(0, kind="Deployment")
        keeps_running_jobs(cluster)
    assert "k8s:system:serviceaccount:jobs:mail" in json.dumps(cluster.cli("audit", "list"))
