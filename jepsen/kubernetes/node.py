"""A stand-in for the scheduler and the kubelet. It runs each pod's first container as a process, and serves its log.

No image is pulled, and no container runs. The image `missing` stays in ImagePullBackOff.
"""

import contextlib
import json
import os
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import Cluster, Json


def timestamp() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z")


@dataclass
class Run:
    """One start of a pod's container."""

    namespace: str
    app: str
    pod: str
    process: subprocess.Popen[bytes]
    started: float
    ended: float | None = None
    lines: list[bytes] = field(default_factory=list)

    def collect_output(self) -> None:
        for line in self.process.stdout or []:
            self.lines.append(f"{timestamp()} ".encode() + line)
        self.process.wait()
        self.ended = time.time()

    def send_signal(self, number: int) -> None:
        if self.ended is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)


class Node:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.runs: list[Run] = []
        # By each pod's uid.
        self.deletions: dict[str, threading.Event] = {}
        self.is_stopped = False

    def start(self) -> None:
        server = ThreadingHTTPServer(("127.0.0.1", 0), self.log_handler())
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.cluster.directory / "server.crt", self.cluster.directory / "server.key")
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": server.server_port}},
        }
        self.cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "node"}, "status": status})
        for task in (server.serve_forever, self.watch_pods):
            threading.Thread(target=task, daemon=True).start()

    def stop(self) -> None:
        self.is_stopped = True
        for run in self.runs:
            run.send_signal(signal.SIGKILL)

    def runs_of(self, namespace: str, app: str) -> list[Run]:
        return [run for run in self.runs if (run.namespace, run.app) == (namespace, app)]

    def watch_pods(self) -> None:
        # Without a version, the watch waits for the cache to reach etcd's revision. With an old etcd, it may never do so.
        path = "/api/v1/pods?watch=1&resourceVersion=0"
        while not self.is_stopped:
            with contextlib.suppress(OSError, HTTPException), self.cluster.open("GET", path) as events:
                for event in map(json.loads, events):
                    if event["type"] == "ERROR":
                        break
                    metadata = event["object"]["metadata"]
                    if metadata["uid"] not in self.deletions:
                        self.deletions[metadata["uid"]] = threading.Event()
                        threading.Thread(target=self.run_pod, args=[event["object"]], daemon=True).start()
                    if "deletionTimestamp" in metadata or event["type"] == "DELETED":
                        self.deletions[metadata["uid"]].set()
            time.sleep(0.5)

    def send(self, method: str, path: str, body: Json) -> None:
        """Repeats a request while the API server is away. The pod may be gone."""
        while not self.is_stopped:
            try:
                self.cluster.call(method, path, body)
                return
            except (OSError, HTTPException) as error:
                if isinstance(error, urllib.error.HTTPError) and error.code in (404, 409):
                    return
            time.sleep(0.5)

    def run_pod(self, pod: Json) -> None:
        metadata, container = pod["metadata"], pod["spec"]["containers"][0]
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        deletion = self.deletions[metadata["uid"]]
        status = {"name": container["name"], "image": container["image"], "imageID": "", "ready": False, "restartCount": 0}

        def report(phase: str, state: Json) -> None:
            self.send(
                "PATCH", f"{path}/status", {"status": {"phase": phase, "containerStatuses": [status | {"state": state}]}}
            )

        self.send("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": "node"}})
        if container["image"] == "missing":
            report("Pending", {"waiting": {"reason": "ImagePullBackOff", "message": 'Back-off pulling image "missing"'}})
            deletion.wait()
        code = 137
        while not (deletion.is_set() or self.is_stopped):
            code = self.run_container(pod, lambda: report("Running", {"running": {"startedAt": timestamp()}}))
            if code == 0 or pod["spec"]["restartPolicy"] == "Never":
                break
            status["lastState"] = {"terminated": {"exitCode": code, "reason": "Error"}}
            report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            # A kubelet waits ten seconds or more.
            if not deletion.wait(3):
                status["restartCount"] += 1
        end = {"exitCode": code, "reason": "Error" if code else "Completed", "finishedAt": timestamp()}
        report("Failed" if code else "Succeeded", {"terminated": end})
        deletion.wait()
        self.send("DELETE", path, {"gracePeriodSeconds": 0})

    def run_container(self, pod: Json, on_start: Callable[[], None]) -> int:
        metadata, command = pod["metadata"], pod["spec"]["containers"][0]["command"]
        process = subprocess.Popen(
            command, cwd=self.cluster.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True
        )
        run = Run(metadata["namespace"], metadata["labels"].get("app", ""), metadata["name"], process, time.time())
        self.runs.append(run)
        collector = threading.Thread(target=run.collect_output, daemon=True)
        collector.start()
        on_start()
        while collector.is_alive() and not self.deletions[metadata["uid"]].is_set():
            collector.join(0.2)
        run.send_signal(signal.SIGTERM)
        collector.join(pod["spec"]["terminationGracePeriodSeconds"])
        run.send_signal(signal.SIGKILL)
        collector.join()
        return process.returncode if process.returncode >= 0 else 128 - process.returncode

    def log_handler(self) -> type[BaseHTTPRequestHandler]:
        runs = self.runs

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                url = urllib.parse.urlsplit(self.path)
                query = dict(urllib.parse.parse_qsl(url.query))
                found = [run for run in runs if run.pod == url.path.split("/")[3]]
                # While a container waits for its restart, its latest run is also its previous one.
                run = found[-2] if "previous" in query and len(found) > 1 and found[-1].ended is None else found[-1]
                since, sent = query.get("sinceTime", "")[:19].encode(), 0
                self.send_response(200)
                self.end_headers()
                with contextlib.suppress(OSError):
                    while True:
                        is_last, lines = run.ended is not None or "follow" not in query, run.lines[sent:]
                        self.wfile.write(b"".join(line for line in lines if line >= since))
                        sent += len(lines)
                        if is_last:
                            return
                        time.sleep(0.2)

            def log_message(self, format: str, *args: object) -> None:
                pass

        return Handler
