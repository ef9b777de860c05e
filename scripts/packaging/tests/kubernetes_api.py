"""Stand-ins for the parts of the Kubernetes API that the chart and the nodes read."""

from __future__ import annotations

import base64
import contextlib
import json
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from commands import output

HOST = "kubernetes.default.svc.cluster.local"
BEARER = "token-of-the-pod"


@contextlib.contextmanager
def serving(documents: Mapping[str, object], address: tuple[str, int], tls: ssl.SSLContext | None = None) -> Iterator[int]:
    """Serves JSON documents by path, and yields the port. With TLS, a request needs the pod's token."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_allowed = not tls or self.headers["authorization"] == f"Bearer {BEARER}"
            document = documents.get(self.path.split("?")[0]) if is_allowed else None
            body = json.dumps(document).encode() if document else b""
            self.send_response(200 if document else 404)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(address, Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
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


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    """Signs the tokens of the service accounts in the namespace `jobs`. Keeps its keys in the working directory."""

    def __init__(self) -> None:
        self.files = Path("serviceaccount")
        self.files.mkdir()
        (self.files / "token").write_text(BEARER)
        new_key = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes"]
        output(*new_key, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", self.files / "ca.crt")
        output(
            *(*new_key, "-subj", "/CN=api", "-CA", self.files / "ca.crt", "-CAkey", "ca.key", "-keyout", "api.key"),
            *("-out", "api.crt", "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:{HOST}"),
        )
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain("api.crt", "api.key")
        modulus = bytes.fromhex(output("openssl", "rsa", "-in", "api.key", "-noout", "-modulus").split("=")[1])
        self.documents = {
            "/.well-known/openid-configuration": {"issuer": f"https://{HOST}", "jwks_uri": f"https://{HOST}/openid/v1/jwks"},
            "/openid/v1/jwks": {"keys": [{"kty": "RSA", "alg": "RS256", "kid": "1", "n": encoded(modulus), "e": "AQAB"}]},
        }

    def token(self, account: str, audience: str) -> str:
        subject = f"system:serviceaccount:jobs:{account}"
        claims = {"iss": f"https://{HOST}", "aud": [audience], "sub": subject, "exp": int(time.time()) + 3600}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        signature = output("openssl", "dgst", "-sha256", "-sign", "api.key", "-hex", input=signed).split()[-1]
        return f"{signed}.{encoded(bytes.fromhex(signature))}"
