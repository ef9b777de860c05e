"""A stand-in for the parts of the Kubernetes API that the chart reads."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextlib.contextmanager
def serving(documents: Mapping[str, object], address: tuple[str, int]) -> Iterator[int]:
    """Serves JSON documents by path, and yields the port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            document = documents.get(self.path.split("?")[0])
            body = json.dumps(document).encode() if document else b""
            self.send_response(200 if document else 404)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(address, Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def stateful_set(replicas: int) -> dict[str, object]:
    """The documents in which Helm's `lookup` finds the nodes of the release `jobs`."""

    def resources(version: str, *kinds: str) -> object:
        listed = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]} for kind in kinds]
        return {"groupVersion": version, "resources": listed}

    names = ("apps", "batch", "policy")
    groups = [{"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]} for name in names]
    found = {"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"replicas": replicas}}
    return {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
        "/api/v1": resources("v1", "Secret", "Service"),
        "/apis/policy/v1": resources("policy/v1", "PodDisruptionBudget"),
        "/apis/batch/v1": resources("batch/v1", "Job"),
        "/apis/apps/v1": resources("apps/v1", "StatefulSet"),
        "/apis/apps/v1/namespaces/prod/statefulsets/jobs-punctual": found,
    }
