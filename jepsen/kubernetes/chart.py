"""Runs the commands of the guides for the Helm chart. Each case gets a namespace of its own."""

import json
import re
import tomllib
from collections.abc import Callable

from installation import Installation, examples
from sandbox import NODE_IP, until
from team import cronjob

Case = Callable[[Installation], None]
GUIDE = "kubernetes"


def scaling(it: Installation) -> None:
    """One node grows to three and five, shrinks and grows again. The chart rejects a step that would lose the majority."""
    it.install("--set replicas=1")
    it.start_worker()
    (grow,) = examples(GUIDE, "Scale the cluster")
    it.shell(grow.replace("replicas=5", "replicas=3"))
    assert it.wait_for_voters(3) == {0: 1, 1: 2, 2: 3}
    it.keeps_running_jobs()
    it.shell(grow)
    voters = it.wait_for_voters(5)
    assert "would lose the majority" in it.shell(grow.replace("replicas=5", "replicas=1"), status=1)
    for pod in (4, 3):
        it.punctual(f"cluster remove-member {voters[pod]}")
    until("a removed node's restart to fail", lambda: "CrashLoopBackOff" in json.dumps(it.get("pods/punctual-4")["status"]))
    it.upgrade("--set replicas=3")
    it.shell("kubectl delete pvc data-punctual-3 data-punctual-4")
    it.wait_for_voters(3)
    it.shell(grow)
    assert it.wait_for_voters(5)[3] != voters[3], "the id of a removed node is never used again"
    it.keeps_running_jobs()


def lost_volume(it: Installation) -> None:
    """A pod with a new volume replaces its old node."""
    it.install()
    it.start_worker()
    old = it.wait_for_voters(3)
    replace_volume(it, 1)
    until("the new node", lambda: it.wait_for_voters(3)[1] != old[1])
    it.keeps_running_jobs()


def replace_volume(it: Installation, pod: int) -> None:
    def claims() -> list[str]:
        found = it.get(f"persistentvolumeclaims?fieldSelector=metadata.name=data-punctual-{pod}")["items"]
        return [claim["metadata"]["uid"] for claim in found]

    old = claims()
    script = examples(GUIDE, "Replace a lost volume")[0].replace("punctual-1", f"punctual-{pod}")
    it.shell(script)
    until("the old volume to go", lambda: claims() != old)
    # The guide says: "If the pod stays Pending, delete it again."
    if not claims():
        it.shell(script.splitlines()[1])
    until("the new volume", claims)


def create_tls_secret(it: Installation, name: str) -> None:
    hosts = f"DNS:punctual.{it.name}.svc,DNS:*.punctual-peers.{it.name}.svc.cluster.local"
    it.cluster.create_certificate(name, hosts, f"{name}-ca")
    files = f"tls.crt=../{name}.crt,tls.key=../{name}.key,ca.crt=../{name}-ca.crt"
    it.shell(f"kubectl create secret generic {name} --from-file {files}")


def finish_as_told(it: Installation, printed: str, change: str) -> None:
    """Waits until the rolling restart is stuck, and then runs the command that Helm has printed."""
    assert f"NOT FINISHED: {change}" in printed, printed

    def is_stuck() -> bool:
        pods = {pod["metadata"]["name"]: pod for pod in it.get("pods")["items"]}
        revision = it.get("statefulsets/punctual")["status"]["updateRevision"]
        last = pods.get("punctual-2", {"metadata": {"labels": {}}})
        if last["metadata"]["labels"].get("controller-revision-hash") != revision:
            return False
        return any(state["started"] and not state["ready"] for state in last["status"].get("containerStatuses", []))

    until("the first pod to restart", is_stuck)
    assert f"NOT FINISHED: {change}" in it.upgrade(""), "a repeated upgrade names the step again"
    assert is_stuck()
    it.shell(printed.splitlines()[-1])
    it.wait_for_voters(3)
    assert "NOT FINISHED" not in it.upgrade("")


def tls(it: Installation) -> None:
    """HTTPS needs only a rolling restart. For peer TLS and a new authority, Helm names the step that finishes the change."""
    it.install()
    it.start_worker()
    create_tls_secret(it, "punctual-tls")
    https, peers, restart = examples(GUIDE, "Turn on TLS")[0].splitlines()
    assert "NOT FINISHED" not in it.shell(https)
    printed = it.shell(peers)
    assert printed.replace(f" -n {it.name}", "").strip().endswith(restart)
    finish_as_told(it, printed, "peer TLS is turned on")
    it.keeps_running_jobs()
    printed = it.upgrade("--set tls.secretName=other-tls --dry-run=server")
    assert "the Secret other-tls does not exist" in printed and "delete pod" not in printed, printed
    create_tls_secret(it, "other-tls")
    finish_as_told(it, it.upgrade("--set tls.secretName=other-tls"), "the certificate authority")
    it.keeps_running_jobs()
    it.shell(peers.replace("true", "false --wait --timeout 10s"), status=1)
    assert "NOT FINISHED: peer TLS is turned off" in it.shell("helm get notes punctual")


def peer_secret(it: Installation) -> None:
    """The guide's rotation completes by itself, as does a Secret with the same content. Another secret needs Helm's step."""
    it.install()
    it.start_worker()
    old = it.get("secrets/punctual")["data"]
    it.shell(examples(GUIDE, "Rotate the peer secret")[0])
    assert "NOT FINISHED" not in it.upgrade("")
    new = it.get("secrets/punctual")["data"]
    assert new["peer-secret"] != old["peer-secret"] and len(new["peer-secret"]) == len(old["peer-secret"])
    it.keeps_running_jobs()
    for name, data in (("same", new), ("other", old)):
        it.cluster.call("POST", f"/api/v1/namespaces/{it.name}/secrets", {"metadata": {"name": name}, "data": data})
    assert "NOT FINISHED" not in it.upgrade("--set existingSecret=same --dry-run=server")
    finish_as_told(it, it.upgrade("--set existingSecret=other"), "the peer secret is replaced")
    it.keeps_running_jobs()


def restore(it: Installation) -> None:
    """After the loss of two volumes, the runbook restores the third. It also restores both kinds of backup."""
    off_site = it.cluster.folder("off-site")
    it.cluster.spawn("off-site", "rclone", "--config=", "serve", "webdav", f"--addr={NODE_IP}:8080", str(off_site))
    remote = f"[remote]\ntype = webdav\nurl = http://{NODE_IP}:8080\n"
    it.shell("kubectl create secret generic rclone --from-file rclone.conf=/dev/fd/3 3< <(cat)", stdin=remote)
    it.install()
    it.start_worker()
    it.upgrade("--wait --values -", stdin=examples(GUIDE, "Back up")[0])
    status = "kubectl exec punctual-0 -- punctual status"
    backup = until("a backup", lambda: it.shell(status, status=None).partition(" ago (")[2]).split(",")[0]
    assert (off_site / f"punctual/{backup}.tar").exists()
    it.punctual("schedule put after-the-backup --every 24h")
    it.shell("kubectl exec punctual-2 -- punctual schedule get after-the-backup")
    # Both volumes must be gone before either pod can join again.
    it.shell("kubectl delete pvc data-punctual-0 data-punctual-1 --wait=false; kubectl delete pod punctual-0 punctual-1")
    for pod in (0, 1):
        until("a claim", lambda: it.shell(f"kubectl get pvc data-punctual-{pod} || kubectl delete pod punctual-{pod} >&2"))  # noqa: B023
    run_job, start, clean_up = examples("disaster-recovery", "On Kubernetes")
    for number, source in enumerate(["/data/node", f"/backups/{backup}", f"remote:punctual/{backup}.tar"], start=1):
        printed = it.shell(run_job.replace("from=/data/node", f"from={source}").replace("restored-1", f"restored-{number}"))
        assert "can run again" in printed, printed
        listed = it.shell(start)
        assert "tick" in listed and ("after-the-backup" in listed) == (source == "/data/node"), listed
        it.wait_for_voters(3)
        assert "waits for the end of the hold" in it.shell("kubectl exec punctual-2 -- punctual restore show")
        it.shell("kubectl exec punctual-2 -- punctual restore continue --run")
        it.keeps_running_jobs()
    it.shell(clean_up)


def sign_in(it: Installation) -> None:
    """A worker signs in with its service account, and a person with the link and the `port-forward` of an invitation."""
    rules = tomllib.loads(examples("single-sign-on", "Pipelines and workers")[0])["oidc"]["machines"]
    account = f"system:serviceaccount:{it.name}:"
    machines = [rule | {"queues": ["tick"], "claims": {"sub": f"{account}*"}} for rule in rules if rule["name"] == "k8s"]
    worker = {"enabled": True, "serviceAccountName": "mail", "queue": "tick", "args": ["--", "sh", "-c", "true"]}
    it.shell("kubectl create serviceaccount mail")
    it.install(values=json.dumps({"replicas": 1, "config": {"oidc": {"machines": machines}}, "worker": worker}))
    it.keeps_running_jobs()
    assert f"k8s:{account}mail" in json.dumps(it.punctual("audit list"))
    printed = it.shell("kubectl exec punctual-0 -- punctual invite person ann --role viewer 2>&1")
    (link,), (forward,) = re.findall(r"(?m)^http\S+", printed), re.findall(r"kubectl .*", printed)
    it.cluster.spawn("port-forward", *forward.split())
    try:
        until("the port-forward", lambda: "Forwarding" in it.cluster.log("port-forward"))
        origin, invitation = link.split("/sign-in/")
        curl = f"curl --fail --silent --location --cookie-jar ../cookies --cookie ../cookies --header 'Origin: {origin}'"
        assert "Sign in as ann" in it.shell(f"{curl} {link}")
        it.shell(f"{curl} --data-urlencode invitation={invitation} {origin}/sign-in/link")
        assert "tick" in it.shell(f"{curl} {origin}/schedules")
    finally:
        it.cluster.kill("port-forward")


def follow_cronjob_guide(it: Installation, worker_commands: Callable[[str], str] = str) -> str:
    """Moves a CronJob that runs every minute to the chart's worker, and returns the id of its schedule."""
    shop = f"{it.name}-shop"
    it.cluster.create_namespace(shop)
    report = cronjob("report", "echo for $PUNCTUAL_NOMINAL_AT", {"schedule": "* * * * *"})
    it.cluster.call("POST", f"/apis/batch/v1/namespaces/{shop}/cronjobs", report)
    it.environment["PUNCTUAL_SERVER"] = f"http://{it.get('services/punctual')['spec']['clusterIP']}:7070"
    it.environment["PUNCTUAL_TOKEN"] = it.shell("kubectl get secret punctual -o jsonpath='{.data.admin-token}' | base64 -d")
    steps = ["1. Start the worker", "2. Label and import the CronJobs", "3. Suspend the CronJobs"]
    start, *others = (examples("kubernetes-cronjobs", step)[0].replace("shop", shop) for step in steps)
    it.shell("".join([worker_commands(start), *others]))
    (schedule,) = [one["schedule_id"] for one in it.punctual("schedule list")["items"] if one["schedule_id"] != "tick"]
    return str(schedule)


def wait_for_job(it: Installation, schedule: str, name: str) -> str:
    """Waits until a run has succeeded in a Job whose name matches, and returns the run's log."""

    def runs() -> list[str]:
        ids = [
            one["execution_id"]
            for one in it.punctual(f"execution list --schedule {schedule} --state succeeded --limit 1")["items"]
        ]
        return [id for id in ids if re.fullmatch(name, it.punctual(f"execution get {id}")["progress"]["job"])]

    return it.shell(f"punctual execution logs {until(f'a Job named {name}', runs, 240)[0]}")


def cronjob_guide(it: Installation) -> None:
    """The worker runs in the chart's pod, and the guide's commands move a CronJob to it and back."""
    it.install("--set replicas=1")
    schedule = follow_cronjob_guide(it)
    assert re.search(r"\nfor \d{4}-.*:00.000Z\n", wait_for_job(it, schedule, r"report-\d{8}"))
    back = examples("kubernetes-cronjobs", "Go back to Kubernetes")[0]
    it.shell(back.replace("shop", f"{it.name}-shop").replace(" ID", f" {schedule}"))
    active = (
        f"kubectl -n {it.name}-shop get events --field-selector involvedObject.kind=CronJob,reason=SuccessfulCreate -oname"
    )
    before = it.shell(active)
    until("a Job of Kubernetes", lambda: it.shell(active) != before)
    it.shell(f"kubectl delete namespace {it.name}-shop --wait=false")


def upgrade(it: Installation) -> None:
    """The last release's chart, nodes and workers are upgraded while jobs run. Native names are turned on afterwards."""
    it.release = "old-release"
    it.install()
    it.start_worker()
    option = "--set kubernetesWorker.nativeJobNames=true"
    schedule = follow_cronjob_guide(it, lambda script: script.replace(option, ""))
    wait_for_job(it, schedule, r"report-[0-9a-f]{16}")
    it.release = "release"
    assert "NOT FINISHED" not in it.shell(examples(GUIDE, "Upgrade")[0])
    it.wait_for_voters(3)
    it.upgrade(option)
    wait_for_job(it, schedule, r"report-\d{8}")
    it.keeps_running_jobs()
    version = it.shell("./punctual --version").split()[1]
    assert all(pod["spec"]["containers"][0]["image"].endswith(f":{version}") for pod in it.get("pods")["items"])
    jobs = it.cluster.call("GET", f"/apis/batch/v1/namespaces/{it.name}-shop/jobs")["items"]
    times = [job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"][:19] for job in jobs]
    assert len(times) == len(set(times)), "a scheduled time ran twice"
    it.shell(f"kubectl delete namespace {it.name}-shop --wait=false")


# The groups run side by side. The guide imports the CronJobs of all namespaces, so its two cases cannot overlap.
GROUPS: list[list[Case]] = [[scaling, lost_volume, sign_in], [tls, peer_secret], [restore], [cronjob_guide, upgrade]]
