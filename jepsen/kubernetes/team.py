"""A team with its own namespace and queue. Its worker is a process with the Helm chart's command, Role and account."""

import json
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from cluster import API_PORT, Cluster, Json
from node import SHELL_IMAGE
from runs import Run, Runs
from sandbox import NODE_IP, until

NEVER = "0 0 29 2 *"


def cronjob(name: str, script: str, spec: Json | None = None, job: Json | None = None, pod: Json | None = None) -> Json:
    container = {"name": "main", "image": SHELL_IMAGE, "command": ["sh", "-c", script]}
    template = {
        "metadata": {"labels": {"app": name}},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 2, "containers": [container], **(pod or {})},
    }
    job_template = {"spec": {"backoffLimit": 0, "template": template, **(job or {})}}
    spec = {"schedule": NEVER, "concurrencyPolicy": "Forbid", "jobTemplate": job_template, **(spec or {})}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}


def next_minute() -> Json:
    """Waits until there is time to prepare, and returns the fields of a CronJob that is due in the next minute."""
    now = until("the first half of a minute", lambda: now if 1 < (now := datetime.now(UTC)).second < 30 else None)
    return {"schedule": f"{(now.minute + 1) % 60} * * * *", "timeZone": "UTC"}


class Team:
    def __init__(self, name: str, cluster: Cluster, runs: Runs) -> None:
        self.name, self.cluster, self.all_runs = name, cluster, runs
        self.account = f"{name}-punctual-kubernetes"
        # The team's pods see this folder as /files.
        self.files = cluster.folder(name)
        self.schedules: dict[str, str] = {}
        cluster.create_namespace(name)
        worker = {"enabled": True, "tokenSecret": "token", "namespaces": [name], "queue": name, "replicas": 0}
        values = json.dumps({"image": {"repository": "punctual"}, "kubernetesWorker": worker})
        render = f"helm template {name} release/chart -n punctual --values=- --show-only=templates/kubernetes-worker.yaml"
        cluster.run("kubectl", "create", "--filename=-", stdin=cluster.run(*render.split(), stdin=values))
        self.create_token("punctual-token", "--role=worker", "--role=viewer", "--payloads")
        shutil.copy(cluster.directory / "ca.crt", self.files)
        self.rotate_service_account_token("first")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.name in self.cluster.processes:
            self.kill_worker()
        self.cluster.call("DELETE", f"/apis/batch/v1/namespaces/{self.name}/cronjobs")

    def create_token(self, name: str, *roles: str) -> Path:
        scope = ["--for-tenant=default", f"--for-queue={self.name}"]
        (self.files / name).write_text(
            self.cluster.run("punctual", "token", "create", f"{self.name}-{name}", *roles, *scope)
        )
        return self.files / name

    def rotate_service_account_token(self, secret: str) -> None:
        """Writes a token that is valid as long as the new Secret exists."""
        self.cluster.call("POST", "/api/v1/namespaces/punctual/secrets", {"metadata": {"name": f"{self.name}-{secret}"}})
        spec = {"boundObjectRef": {"apiVersion": "v1", "kind": "Secret", "name": f"{self.name}-{secret}"}}
        path = f"/api/v1/namespaces/punctual/serviceaccounts/{self.account}/token"
        (self.files / "next").write_text(self.cluster.call("POST", path, {"spec": spec})["status"]["token"])
        (self.files / "next").replace(self.files / "token")

    def start_worker(self, *flags: str, token: str = "punctual-token") -> None:
        deployment = self.cluster.call("GET", f"/apis/apps/v1/namespaces/punctual/deployments/{self.account}")
        self.cluster.spawn(
            self.name,
            *deployment["spec"]["template"]["spec"]["containers"][0]["command"],
            *(f"--kubernetes-credentials={self.files}", "--lease=6s", *flags),
            KUBERNETES_SERVICE_HOST=NODE_IP,
            KUBERNETES_SERVICE_PORT=str(API_PORT),
            PUNCTUAL_TOKEN_FILE=str(self.files / token),
        )

    def kill_worker(self) -> None:
        self.cluster.kill(self.name)

    def kubectl(self, *words: str, stdin: str = "") -> str:
        return self.cluster.run("kubectl", f"--namespace={self.name}", *words, stdin=stdin)

    def punctual(self, *words: str) -> Json:
        found: Json = json.loads(self.cluster.run("punctual", "--output=json", *words))
        return found

    def create(self, *cronjobs: Json, namespace: str = "") -> None:
        for one in cronjobs:
            pod = one["spec"]["jobTemplate"]["spec"]["template"]["spec"]
            pod["volumes"] = [{"name": "files", "hostPath": {"path": str(self.files)}}]
            pod["containers"][0]["volumeMounts"] = [{"name": "files", "mountPath": "/files"}]
            self.cluster.call("POST", f"/apis/batch/v1/namespaces/{namespace or self.name}/cronjobs", one)

    def patch(self, name: str, patch: Json) -> None:
        self.cluster.call("PATCH", f"/apis/batch/v1/namespaces/{self.name}/cronjobs/{name}", patch)

    def import_all(self, *flags: str) -> None:
        exported = self.kubectl("get", "cronjobs", "-o", "yaml")
        command = f"punctual import kubernetes - --origin {self.name} --queue {self.name} --apply --output json".split()
        for job in json.loads(self.cluster.run(*command, *flags, stdin=exported))["jobs"]:
            self.schedules[job["schedule"]["description"].split("/")[1]] = job["schedule"]["schedule_id"]

    def migrate(self, *cronjobs: Json) -> None:
        """Creates the CronJobs, and moves them to Punctual as the guide does."""
        self.create(*cronjobs)
        self.kubectl("label", "cronjobs", "--all", "punctual/tenant=default")
        self.import_all("--by-name", "--keep-active")
        for one in cronjobs:
            self.patch(one["metadata"]["name"], {"spec": {"suspend": True}})

    def trigger(self, name: str) -> str:
        return str(self.punctual("schedule", "trigger", self.schedules[name])["execution_id"])

    def first_execution(self, name: str) -> str:
        listed = until("a run", lambda: self.punctual("execution", "list", f"--schedule={self.schedules[name]}")["items"])
        return str(listed[0]["execution_id"])

    def execution(self, id: str) -> Json:
        return self.punctual("execution", "get", id)

    def wait_for(self, id: str, state: str, attempts: int = 0) -> Json:
        def look() -> Json | None:
            found = self.execution(id)
            assert found["state"] == state or not found["finished_at"], f"expected {state}: {found}"
            return found if found["state"] == state and found["attempts_started"] >= attempts else None

        return until(f"{id} to be {state}", look, 180)

    def error(self, id: str) -> str:
        return json.dumps(self.wait_for(id, "dead_lettered")["attempts"][-1]["error"])

    def log(self, id: str) -> str:
        return self.cluster.run("punctual", "execution", "logs", id)

    def runs(self, name: str) -> list[Run]:
        return self.all_runs.of(self.name, name)

    def started(self, name: str, count: int = 1) -> Run:
        return until(f"start {count} of {name}", lambda: self.runs(name)[count - 1 :])[0]

    def jobs(self) -> list[Json]:
        return list(self.cluster.call("GET", f"/apis/batch/v1/namespaces/{self.name}/jobs")["items"])

    def blocking_script(self) -> str:
        """A script that runs until `unblock` is called."""
        return "echo started; until [ -e /files/go ]; do sleep 0.5; done; echo finished"

    def unblock(self) -> None:
        (self.files / "go").touch()
