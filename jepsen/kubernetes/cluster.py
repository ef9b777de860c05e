"""Starts etcd, Kubernetes' API server and its controllers on loopback, and sends requests to them as an admin."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from http.client import HTTPResponse
from pathlib import Path
from typing import Any, TypeVar

Json = dict[str, Any]
T = TypeVar("T")
CONTROLLERS = "cronjob,job,ttl-after-finished,garbagecollector,serviceaccount"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def until(what: str, look: Callable[[], T | None], seconds: float = 60) -> T:
    deadline = time.monotonic() + seconds
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.3)
    return found


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.token = secrets.token_hex()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.etcd = f"http://127.0.0.1:{free_port()}"
        # No setting of the user's reaches a program, so none can contact another cluster.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "KUBECONFIG": str(directory / "kubeconfig")}
        self.create_credentials()
        self.tls = ssl.create_default_context(cafile=directory / "ca.crt")
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )

    def create_credentials(self) -> None:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2"
        self.run(*f"{request} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign".split())
        self.run(
            *f"{request} -subj /CN=server -keyout server.key -out server.crt -CA ca.crt -CAkey ca.key".split(),
            *("-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"),
        )
        (self.directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.directory / "kubeconfig").write_text(json.dumps(config))

    def start(self) -> None:
        peers = f"http://127.0.0.1:{free_port()}"
        self.spawn(
            "etcd",
            *f"etcd --unsafe-no-fsync --listen-client-urls {self.etcd} --advertise-client-urls {self.etcd}".split(),
            *f"--listen-peer-urls {peers} --initial-advertise-peer-urls {peers} --initial-cluster default={peers}".split(),
        )
        self.start_api_server()
        flags = f"--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --controllers={CONTROLLERS}"
        self.spawn("controllers", "kube-controller-manager", *flags.split())

    def start_api_server(self) -> None:
        flags = f"""
            --etcd-servers={self.etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={self.port}
            --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24 --cert-dir=certificates
            --tls-cert-file=server.crt --tls-private-key-file=server.key --token-auth-file=tokens.csv
            --service-account-issuer={self.url} --service-account-key-file=server.crt
            --service-account-signing-key-file=server.key --kubelet-preferred-address-types=InternalIP
            --authorization-mode=RBAC --enable-admission-plugins=OwnerReferencesPermissionEnforcement"""
        self.spawn("api-server", "kube-apiserver", *flags.split())

        def is_ready() -> bool:
            assert self.processes["api-server"].poll() is None, "the API server exited"
            try:
                self.open("GET", "/readyz").close()
            except OSError:
                return False
            return True

        until("the API server", is_ready, 180)

    def spawn(self, name: str, *command: str, **environment: str) -> subprocess.Popen[bytes]:
        """Starts a program, whose output goes to NAME.log."""
        with (self.directory / f"{name}.log").open("ab") as log:
            env = self.environment | environment
            self.processes[name] = subprocess.Popen(command, cwd=self.directory, env=env, stdout=log, stderr=log)
        return self.processes[name]

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def run(self, *command: str, stdin: str = "", status: int | None = 0) -> str:
        """Returns a program's output. If it should fail, that includes standard error."""
        done = subprocess.run(
            command, cwd=self.directory, env=self.environment, input=stdin, text=True, capture_output=True, timeout=120
        )
        assert status in (None, done.returncode), f"{command} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + (done.stderr if status else "")

    def open(self, method: str, path: str, body: Json | None = None) -> HTTPResponse:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = None if body is None else json.dumps(body).encode()
        response: HTTPResponse = self.opener.open(urllib.request.Request(self.url + path, data, headers, method=method))
        return response

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        try:
            with self.open(method, path, body) as response:
                found: Json = json.load(response)
        except urllib.error.HTTPError as error:
            error.add_note(f"{method} {path}: {error.read().decode()}")
            raise
        return found
