"""Compares the worker's Jobs and pods with those of Kubernetes' CronJob controller, field by field."""

import itertools
import json
import re
from collections.abc import Iterator
from datetime import datetime

from cases import Case
from cluster import CHECKOUT, Json
from node import SHELL_IMAGE
from sandbox import until
from team import Team, cronjob, next_minute

# The fields that differ between any two objects, and are not compared.
VOLATILE = {"status", "resourceVersion", "generation", "creationTimestamp", "managedFields", "namespace", "uid"}
TIMESTAMP = "batch.kubernetes.io/cronjob-scheduled-timestamp"


def documented_fields() -> set[str]:
    section = (
        (CHECKOUT / "docs/guides/kubernetes-cronjobs.md").read_text().split("## How the Job differs")[1].split("\n## ")[0]
    )
    return {field for cell in re.findall(r"(?m)^\|(.*?)\|", section) for field in re.findall(r"`(.*?)`", cell)}


def fields(value: object, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], object]]:
    """Every value with its path. Random parts of names and ids are masked."""
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            if key not in VOLATILE:
                yield from fields(item, (*path, str(key)))
    elif isinstance(value, str):
        yield path, re.sub(r"[0-9a-f-]{36}|(?<=kube-api-access-)\w+|(?<=\d{8}-)\w{5}$", "RANDOM", value)
    else:
        yield path, value


def differences(theirs: Json, ours: Json) -> set[str]:
    """The names of the fields that differ. A difference in a variable's name or value counts as `env`."""
    paths = {path for path, _ in set(fields(theirs)) ^ set(fields(ours))}
    return {"env" if "env" in path else path[-1] for path in paths}


def same_job(team: Team) -> None:
    """At its creation, while it runs and after its end, a Job differs in exactly the fields that the guide lists."""
    native = f"{team.name}-native"
    team.cluster.create_namespace(native)
    team.start_worker("--native-job-names")
    spec = next_minute()
    init = {"initContainers": [{"name": "init", "image": SHELL_IMAGE, "command": ["true"]}]}
    script = f"echo for $PUNCTUAL_NOMINAL_AT; {team.blocking_script()}"
    bare, labelled = (
        cronjob("bare", script, spec, pod=init),
        cronjob("labelled", script, spec, {"ttlSecondsAfterFinished": 900}),
    )
    labelled["spec"]["jobTemplate"]["metadata"] = {"labels": {"team": "billing"}, "annotations": {"note": "kept"}}
    labelled["metadata"]["annotations"] = {"punctual/wait-for-capacity": "true"}
    with team.cluster.request("GET", "/apis/batch/v1/jobs?watch=1&resourceVersion=0&timeoutSeconds=180") as events:
        team.create(bare, labelled, namespace=native)
        team.migrate(bare, labelled)
        added = (event["object"] for event in map(json.loads, events) if event["type"] == "ADDED")
        created = list(itertools.islice((job for job in added if job["metadata"]["namespace"] in (native, team.name)), 4))

    def compare(objects: list[Json]) -> set[str]:
        assert len(objects) == 4
        objects.sort(key=lambda it: (it["metadata"]["labels"].get("app") == "bare", it["metadata"]["namespace"] != native))
        return differences(objects[0], objects[1]) | differences(objects[2], objects[3])

    def current(kind: str) -> list[Json]:
        return [
            it
            for space in (native, team.name)
            for it in json.loads(team.kubectl("get", kind, "-n", space, "-ojson"))["items"]
        ]

    at_creation = compare(created)
    assert len({datetime.fromisoformat(job["metadata"]["annotations"][TIMESTAMP]) for job in created}) == 1
    until("all pods to run", lambda: [pod["status"]["phase"] for pod in current("pods")] == ["Running"] * 4)
    assert compare(current("pods")) == {"env"}
    running = compare(current("jobs"))
    assert running == at_creation - {"controller-uid", "batch.kubernetes.io/controller-uid"}
    team.unblock()
    for name in team.schedules:
        run = team.wait_for(team.first_execution(name), "succeeded")
        assert f"for {run['nominal_at']}\n" in team.log(run["execution_id"])
    until("the worker to close its Jobs", lambda: not team.kubectl("get", "jobs", "-l", "punctual/open", "-oname"))
    assert compare(current("jobs")) == running - {"punctual/open", "ttlSecondsAfterFinished", "controller"}
    # The guide also lists `name`, which differs for other kinds of run. `native_names` tests that.
    assert at_creation | {"name"} == documented_fields(), at_creation ^ documented_fields()
    team.cluster.call("DELETE", f"/apis/batch/v1/namespaces/{native}/cronjobs")


def native_names(team: Team) -> None:
    """Kubernetes' name keeps a resumed CronJob from repeating a run. A replay and a trigger get hashed names."""
    team.start_worker("--native-job-names")
    spec = next_minute() | {"failedJobsHistoryLimit": 5}
    team.migrate(cronjob("report", "[ -e /files/go ]", spec))
    first = team.wait_for(team.first_execution("report"), "dead_lettered")
    minute = int(datetime.fromisoformat(first["nominal_at"]).timestamp()) // 60
    assert first["progress"]["job"] == f"report-{minute}"
    team.unblock()
    for start in (("execution", "replay", first["execution_id"]), ("schedule", "trigger", team.schedules["report"])):
        run = team.wait_for(team.punctual(*start)["execution_id"], "succeeded")
        assert re.fullmatch(r"report-[0-9a-f]{16}", run["progress"]["job"])
    team.patch("report", {"spec": {"suspend": False}})
    # The controller reacts to an existing Job with an error, and tries again and again.
    retry = f"{team.name}/report, requeuing: the server could not find"
    until("Kubernetes to try the scheduled time", lambda: team.cluster.log("controllers").count(retry) > 3)
    assert len(team.jobs()) == len(team.runs("report")) == 3


CASES: list[Case] = [same_job, native_names]
