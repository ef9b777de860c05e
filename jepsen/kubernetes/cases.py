"""The cases of the Kubernetes worker. Each gets a team of its own."""

import json
import signal
import time
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import pairwise

from sandbox import until
from team import Team, cronjob, next_minute

POLICIES = ["Allow", "Forbid", "Replace"]
# The seconds by which a start may differ. The worker learns of a cancellation with its next renewal, and of a Job's end
# with its next poll.
TOLERANCE = 10


def policies(team: Team) -> None:
    """The same pods start as under the CronJob controller, although the worker is killed twice."""
    spec = {"schedule": "* * * * *"}
    moved = [cronjob(it.lower(), "sleep 72", spec | {"concurrencyPolicy": it}) for it in POLICIES]
    native = [cronjob(f"native-{it.lower()}", "sleep 72", spec | {"concurrencyPolicy": it}) for it in POLICIES]
    team.start_worker()
    next_minute()
    first = (time.time() // 60 + 1) * 60
    team.migrate(*moved)
    team.import_all("--by-name", "--keep-active")
    team.create(*native)
    assert time.time() < first, "the machine is too slow"

    def wait_until(second: int) -> None:
        time.sleep(max(0, first + second - time.time()))

    for second in (15, 90):
        wait_until(second)
        team.kill_worker()
        wait_until(second + 5)
        team.start_worker()
    wait_until(176)
    for policy in POLICIES:
        theirs, ours = (team.runs(prefix + policy.lower()) for prefix in ("native-", ""))
        starts = [[round(run.started - first, 1) for run in runs] for runs in (theirs, ours)]
        print(f"{policy}: pods started after {starts[0]} s natively, and after {starts[1]} s through Punctual")
        assert len(theirs) == len(ours) == 3
        assert [run.exit_code for run in theirs] == [run.exit_code for run in ours]
        # With Forbid, each run waits for the previous one, and inherits its delay.
        times = [[b - a for a, b in pairwise([0, *it])] for it in starts] if policy == "Forbid" else starts
        assert all(abs(one - other) < TOLERANCE for one, other in zip(*times, strict=True))
        if policy != "Allow":
            assert all(one.ended and one.ended <= next.started for one, next in pairwise(ours))
    for name, schedule in team.schedules.items():
        team.punctual("schedule", "delete", schedule, "--cancel-open")
        team.patch(f"native-{name}", {"spec": {"suspend": True}})


def permissions(team: Team) -> None:
    """A token that can submit jobs runs only labelled CronJobs, and the Role allows nothing beyond its namespace."""
    team.migrate(cronjob("allowed", "echo old"))
    team.create(private := cronjob("private", "true"))
    team.create_token("blind", "--role=worker")
    team.start_worker(token="blind")
    assert team.cluster.processes[team.name].wait(60) == 2
    assert "--role viewer" in team.cluster.log(team.name)
    team.start_worker()
    producer = team.create_token("producer", "--role=producer")

    def submit(payload: object) -> str:
        flags = ["--kind=kubernetes-job", f"--queue={team.name}", f"--payload={json.dumps(payload)}"]
        return str(team.punctual(f"--token-file={producer}", "execution", "submit", *flags)["execution_id"])

    assert "punctual/tenant=default" in team.error(submit({"cronjob": "private"}))
    assert "--run-payload-templates" in team.error(submit(private["spec"]["jobTemplate"]))
    assert "does not serve" in team.error(submit({"cronjob": "allowed", "namespace": "punctual"}))
    assert not team.jobs()
    team.patch("allowed", cronjob("allowed", "echo deployed"))
    team.wait_for(id := submit({"cronjob": "allowed"}), "succeeded")
    assert "deployed\n" in team.log(id)
    account = f"--as=system:serviceaccount:punctual:{team.account}"
    for request in (
        "create jobs -n punctual",
        *(f"{it} -n {team.name}" for it in ("get secrets", "create pods", "patch cronjobs")),
    ):
        assert team.cluster.run("kubectl", "auth", "can-i", account, *request.split(), status=1).startswith("no")


def crashes(team: Team) -> None:
    """After three crashes and a deploy, four Jobs without retries have one pod each, and succeed."""
    names = ["a", "b", "c", "d" * 52]
    team.migrate(*(cronjob(name, team.blocking_script(), {"startingDeadlineSeconds": 30}) for name in names))
    team.start_worker()
    ids = [team.trigger(name) for name in names]
    for name in names:
        team.started(name)
    for attempts in (2, 3, 4):
        team.kill_worker()
        team.start_worker()
        for id in ids:
            team.wait_for(id, "leased", attempts)
    assert team.cluster.kill(team.name, signal.SIGTERM) == 0
    team.unblock()
    team.start_worker()
    for name, id in zip(names, ids, strict=True):
        assert team.wait_for(id, "succeeded")["attempts_started"] == 4
        assert len(team.runs(name)) == 1 and "started\nfinished\n" in team.log(id)


def cancellation(team: Team) -> None:
    """Cancelling deletes the pod, also while no worker runs. The next run waits until it is gone."""
    script = "trap 'sleep 3; echo stopped; exit 1' TERM; echo started; sleep 600 & wait"
    team.migrate(cronjob("slow", script, pod={"terminationGracePeriodSeconds": 30}))
    team.start_worker()
    id = team.trigger("slow")
    run = team.started("slow")
    until("the first output", lambda: "started\n" in team.log(id))
    team.punctual("execution", "cancel", id)
    team.wait_for(id, "cancelled")
    assert run.ended and not team.jobs() and "stopped\n" in team.log(id)
    for count, has_successor in ((2, False), (3, True)):
        id = team.trigger("slow")
        run = team.started("slow", count)
        team.kill_worker()
        team.punctual("execution", "cancel", id)
        team.wait_for(id, "cancelled")
        assert run.ended is None
        if has_successor:
            id = team.trigger("slow")
        team.start_worker()
        until("the pod to stop", lambda: team.runs("slow")[count - 1].ended)  # noqa: B023 - called at once
    assert run.ended and run.ended <= team.started("slow", 4).started
    team.kubectl("delete", "jobs", "--all")
    assert "JobDeleted" in team.error(id) and len(team.runs("slow")) == 4


def cleanup(team: Team) -> None:
    """A TTL of 0 cannot hide an outcome from an absent worker. Afterwards, the TTL and the history limits apply."""
    team.migrate(cronjob("brief", team.blocking_script(), job={"ttlSecondsAfterFinished": 0}), cronjob("often", "true"))
    team.start_worker()
    id = team.trigger("brief")
    team.started("brief")
    team.kill_worker()
    team.unblock()
    team.wait_for(id, "ready")
    until("the Job to finish", lambda: team.jobs()[0]["status"].get("completionTime"))
    assert "finalizers" not in team.jobs()[0]["metadata"]
    team.start_worker()
    team.wait_for(id, "succeeded")
    assert len(team.runs("brief")) == 1 and "finished\n" in team.log(id)
    for _ in range(5):
        team.wait_for(team.trigger("often"), "succeeded")
    until("the history limit", lambda: [job["metadata"]["name"][:5] for job in team.jobs()] == ["often"] * 3)
    assert "UnexpectedJob" not in team.kubectl("get", "events")
    assert team.kubectl("get", "cronjob", "often", "-o", "jsonpath={.status.lastSuccessfulTime}")


def failures(team: Team) -> None:
    """Checks that a failed execution's error gives Kubernetes' reason, and that its log has the output of every retry."""
    missing = cronjob("image", "true")
    missing["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["image"] = "localhost/missing:1"
    team.migrate(
        missing,
        cronjob("account", "true", pod={"serviceAccountName": "absent"}),
        cronjob("restarts", "echo try; sleep 2; exit 3", job={"backoffLimit": 2}, pod={"restartPolicy": "OnFailure"}),
        cronjob("retries", "echo try; exit 4", job={"backoffLimit": 1}),
        cronjob("deadline", "sleep 600", job={"activeDeadlineSeconds": 5}),
        cronjob("noisy", "echo first; head -c 20000000 /dev/zero | tr '\\0' x | fold -w 5000; echo; echo last"),
    )
    team.start_worker("--pod-start-timeout=40s")
    ids = {name: team.trigger(name) for name in team.schedules}
    assert "localhost/missing" in team.error(ids["image"]) and "ImagePull" in team.error(ids["image"])
    assert "ImagePull" in team.cluster.run("punctual", "status", status=None)
    assert "error looking up service account" in team.error(ids["account"])
    assert "DeadlineExceeded" in team.error(ids["deadline"])
    assert "exited with 4" in team.error(ids["retries"]) and team.log(ids["retries"]).count("\ntry") == 2
    assert "exited with 3" in team.error(ids["restarts"]) and team.log(ids["restarts"]).count("\ntry") >= 2
    until("the failed pod to be deleted", lambda: "restarts" not in team.kubectl("get", "pods"))
    team.wait_for(ids["noisy"], "succeeded")
    log = team.log(ids["noisy"])
    assert "first\n" in log and log.endswith("last\n") and len(log) < 2 << 20


def next_pod(team: Team) -> None:
    """The start timeout spares a Job whose failures are ignored, and one whose last index waits for a quota."""
    ignore = {"rules": [{"action": "Ignore", "onExitCodes": {"operator": "In", "values": [42]}}]}
    script = "echo >>/files/tries; [ $(wc -l </files/tries) = 4 ] || exit 42"
    indexed = {"completionMode": "Indexed", "completions": 2}
    team.migrate(
        cronjob("ignored", script, job={"podFailurePolicy": ignore}), cronjob("indexed", team.blocking_script(), job=indexed)
    )
    # Before the fourth pod, Kubernetes waits for 40 seconds.
    team.start_worker("--pod-start-timeout=25s")
    team.wait_for(team.trigger("ignored"), "succeeded")
    id = team.trigger("indexed")
    team.started("indexed")
    team.kubectl("create", "quota", "none", "--hard=pods=0")
    until("the quota to apply", lambda: team.kubectl("get", "quota", "none", "-o", "jsonpath={.status.hard}"))
    team.unblock()
    until("the timeout to pass", lambda: "no further pod has started yet: FailedCreate" in team.log(id))
    team.kubectl("delete", "quota", "none")
    team.wait_for(id, "succeeded")
    assert len(team.runs("indexed")) == 2


def capacity(team: Team) -> None:
    """With the annotation, a run waits beyond the start timeout for a quota and for a node. Without it, the run fails."""
    placed = {"nodeSelector": {"pool": team.name}}
    team.migrate(cronjob("patient", "true", pod=placed), cronjob("hasty", "true", pod=placed))
    team.kubectl("annotate", "cronjob", "patient", "punctual/wait-for-capacity=true")
    team.kubectl("create", "quota", "none", "--hard=pods=0")
    until("the quota to apply", lambda: team.kubectl("get", "quota", "none", "-o", "jsonpath={.status.hard}"))
    team.start_worker("--pod-start-timeout=20s")
    id = team.trigger("patient")
    for reason, remedy in (("exceeded quota", "delete quota none"), ("Unschedulable", f"label node node pool={team.name}")):
        until("the reason in the log", lambda: reason in team.log(id))  # noqa: B023 - called at once
        error = team.error(team.trigger("hasty"))
        assert reason in error and "punctual/wait-for-capacity=true" in error
        team.kubectl(*remedy.split())
    team.wait_for(id, "succeeded")


def templates(team: Team) -> None:
    """With the flag, an import without --by-name runs as one Job, which has the CronJob's retries."""
    team.create(cronjob("old", "echo try; [ -e /files/go ] || ! touch /files/go", job={"backoffLimit": 1}))
    team.import_all()
    team.kubectl("delete", "cronjob", "old")
    team.start_worker("--run-payload-templates")
    assert team.wait_for(team.trigger("old"), "succeeded")["attempts_started"] == 1
    assert (len(team.jobs()), len(team.runs("old"))) == (1, 2)


def handover(team: Team) -> None:
    """A time that Kubernetes ran is not repeated, and the policies apply to the Jobs that Kubernetes started."""
    team.start_worker()
    spec = next_minute()
    names = ["forbid", "replace"]
    team.create(*(cronjob(it, team.blocking_script(), spec | {"concurrencyPolicy": it.title()}) for it in names))
    team.kubectl("label", "cronjobs", "--all", "punctual/tenant=default")
    team.import_all("--by-name")
    until("Kubernetes' runs", lambda: all(team.runs(name) for name in names))
    for name in names:
        id = team.first_execution(name)
        assert "CronJobNotSuspended" in team.error(id)
        team.patch(name, {"spec": {"suspend": True}})
        assert "CronJobNotSuspended" in team.error(team.punctual("execution", "replay", id)["execution_id"])
    waiting, replacing = map(team.trigger, names)
    team.started("replace", 2)
    until("the replaced pod to be killed", lambda: team.runs("replace")[0].exit_code)
    until("the run to wait", lambda: "is still running" in team.log(waiting))
    assert len(team.runs("forbid")) == 1
    team.unblock()
    for id in (waiting, replacing):
        team.wait_for(id, "succeeded")


def going_back(team: Team) -> None:
    """A resumed CronJob repeats its latest time, unless `lastScheduleTime` is set first, as in the guide."""
    team.start_worker()
    spec = next_minute()
    team.migrate(cronjob("careful", "true", spec), cronjob("hasty", "true", spec))
    until("both runs", lambda: team.runs("careful") and team.runs("hasty"))
    for schedule in team.schedules.values():
        team.punctual("schedule", "pause", schedule)
    status = {"status": {"lastScheduleTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")}}
    team.kubectl("patch", "cronjob", "careful", "--subresource=status", "--type=merge", "-p", json.dumps(status))
    for name in ("careful", "hasty"):
        team.patch(name, {"spec": {"suspend": False}})
    team.started("hasty", 2)
    assert len([job for job in team.jobs() if job["metadata"]["name"].startswith("careful")]) == 1


def helm_upgrade(team: Team) -> None:
    """A suspension by kubectl survives an upgrade, unless the chart sets `suspend`. That upgrade fails."""
    for name, spec in (("silent", {}), ("explicit", {"suspend": False})):
        chart = team.files / name
        (chart / "templates").mkdir(parents=True)
        (chart / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": name, "version": "1.0.0"}))
        (chart / "templates/cronjob.yaml").write_text(json.dumps(cronjob(name, "true", spec), indent=1))
        upgrade = ["helm", "upgrade", "--install", name, str(chart), f"--namespace={team.name}"]
        team.cluster.run(*upgrade)
        team.kubectl("patch", "cronjob", name, "-p", '{"spec": {"suspend": true}}')
        assert ("conflict" in team.cluster.run(*upgrade, status=1 if spec else 0)) == bool(spec)
        assert team.kubectl("get", "cronjob", name, "-o", "jsonpath={.spec.suspend}") == "true"


def api_restart(team: Team) -> None:
    """A run continues with a whole log while the API server restarts and the worker's token is replaced."""
    script = "i=0; until [ -e /files/go ]; do echo line $((i += 1)); sleep 0.2; done; echo $i >/files/count"
    team.migrate(cronjob("counter", script))
    team.start_worker()
    id = team.trigger("counter")
    until("output while the pod runs", lambda: "line 2\n" in team.log(id))
    team.rotate_service_account_token("second")
    team.cluster.call("DELETE", f"/api/v1/namespaces/punctual/secrets/{team.name}-first")
    team.cluster.kill("api-server")
    team.cluster.start_api_server()
    team.unblock()
    assert team.wait_for(id, "succeeded")["attempts_started"] == 1
    lines = [line for line in team.log(id).splitlines() if line.startswith("line ")]
    assert lines == [f"line {number + 1}" for number in range(int((team.files / "count").read_text()))]


def kubelet_error(team: Team) -> None:
    """On a node without a free inotify instance, the kubelet's error appears once, and the output stays whole."""
    team.migrate(cronjob("quiet", "echo first; sleep 15; echo last"))
    team.start_worker()
    # The sandbox has its own copy of this kernel setting, so the machine is not affected.
    limit = "/proc/sys/user/max_inotify_instances"
    usual = team.cluster.run("cat", limit)
    team.cluster.run("tee", limit, stdin="0")
    try:
        team.wait_for(id := team.trigger("quiet"), "succeeded")
    finally:
        team.cluster.run("tee", limit, stdin=usual)
    lines = team.log(id).splitlines()
    (error,) = [line for line in lines if "fsnotify" in line]
    assert lines[lines.index(error) - 1] == "==> punctual <==" and lines.count("first") == lines.count("last") == 1


Case = Callable[[Team], None]
# The groups run side by side.
GROUPS: list[list[Case]] = [
    [policies],
    [crashes, cancellation, templates],
    [permissions, failures, cleanup, helm_upgrade],
    [handover, going_back],
    [next_pod, capacity],
]
# These cases disturb the whole node, so they run alone.
LAST: list[Case] = [kubelet_error, api_restart]
