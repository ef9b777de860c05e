"""Records each start and end of a container, as the kubelet reports them. The record outlives the pod."""

import contextlib
import json
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPException

from cluster import Cluster, Json


@dataclass
class Run:
    """One start of a container. The times are in whole seconds."""

    namespace: str
    app: str
    started: float
    ended: float | None = None
    exit_code: int | None = None


class Runs:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.by_container: dict[str, Run] = {}
        threading.Thread(target=self.watch, daemon=True).start()

    def of(self, namespace: str, app: str) -> list[Run]:
        return [run for run in list(self.by_container.values()) if (run.namespace, run.app) == (namespace, app)]

    def watch(self) -> None:
        # Without a version, the watch waits for the cache to reach etcd's revision. With an old etcd, it may never do so.
        path = "/api/v1/pods?watch=1&resourceVersion=0"
        while True:
            with contextlib.suppress(OSError, HTTPException), self.cluster.request("GET", path) as events:
                for event in map(json.loads, events):
                    if event["type"] != "ERROR":
                        self.record(event["object"])
            time.sleep(0.5)

    def record(self, pod: Json) -> None:
        metadata = pod["metadata"]
        for container in pod["status"].get("containerStatuses", []):
            state = container["state"].get("running") or container["state"].get("terminated")
            if not (state and state["startedAt"]):
                continue
            started = datetime.fromisoformat(state["startedAt"]).timestamp()
            run = Run(metadata["namespace"], metadata.get("labels", {}).get("app", ""), started)
            run = self.by_container.setdefault(container["containerID"], run)
            if "exitCode" in state:
                run.exit_code, run.ended = state["exitCode"], datetime.fromisoformat(state["finishedAt"]).timestamp()
