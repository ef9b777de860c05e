"""Starts Kubernetes' control plane in the sandbox, and sends requests to it as an admin."""

import json
import secrets
import ssl
import urllib.error
import urllib.request
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

from sandbox import NODE_IP, SERVICE_RANGE, Sandbox, until

Json = dict[str, Any]
CHECKOUT = Path(__file__).resolve().parents[2]
API_PORT = 6443
API_URL = f"https://{NODE_IP}:{API_PORT}"
ISSUER = "kubernetes.default.svc.cluster.local"


class Cluster(Sandbox):
    def start(self) -> None:
        self.open()
        self.token = secrets.token_hex()
        (self.directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        self.create_certificate("server", f"IP:{NODE_IP},IP:10.96.0.1,DNS:{ISSUER}", "ca")
        tls = ssl.create_default_context(cafile=self.directory / "ca.crt")
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        self.environment["KUBECONFIG"] = self.write_kubeconfig("kubeconfig", "default")
        # The guides' commands name no configuration, so these scripts add it to every call.
        for name in ("kubectl", "helm"):
            script = self.directory / "bin" / name
            script.write_text(
                f'#!/bin/sh\nexec {self.directory}/tools/conda/bin/{name} --kubeconfig="${{KUBECONFIG:?}}" "$@"\n'
            )
            script.chmod(0o755)
        self.spawn("etcd", "etcd", "--unsafe-no-fsync")
        self.start_api_server()
        flags = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
        self.spawn("scheduler", "kube-scheduler", *flags)
        flags += ["--root-ca-file=ca.crt", "--service-account-private-key-file=server.key"]
        self.spawn("controllers", "kube-controller-manager", *flags, "--flex-volume-plugin-dir=/var/lib/volume-plugins")

    def create_certificate(self, name: str, hosts: str, authority: str) -> None:
        """Writes NAME.crt and NAME.key, and the same files for a new authority that signs them."""
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 90"
        self.run(
            *f"{request} -subj /CN=ca -keyout {authority}.key -out {authority}.crt -addext keyUsage=keyCertSign".split()
        )
        self.run(
            *f"{request} -subj /CN=leaf -keyout {name}.key -out {name}.crt".split(),
            *("-CA", f"{authority}.crt", "-CAkey", f"{authority}.key"),
            *("-addext", f"subjectAltName={hosts}", "-addext", "basicConstraints=CA:FALSE"),
            *("-addext", "extendedKeyUsage=serverAuth,clientAuth"),
        )

    def write_kubeconfig(self, name: str, namespace: str) -> str:
        server = {"server": API_URL, "certificate-authority": str(self.directory / "ca.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
            "current-context": "test",
        }
        (self.directory / name).write_text(json.dumps(config))
        return str(self.directory / name)

    def start_api_server(self) -> None:
        flags = f"""
            --etcd-servers=http://127.0.0.1:2379 --advertise-address={NODE_IP} --secure-port={API_PORT}
            --service-cluster-ip-range={SERVICE_RANGE} --cert-dir=certificates
            --tls-cert-file=server.crt --tls-private-key-file=server.key --token-auth-file=tokens.csv
            --service-account-issuer=https://{ISSUER} --service-account-jwks-uri=https://{ISSUER}/openid/v1/jwks
            --service-account-key-file=server.crt --service-account-signing-key-file=server.key
            --kubelet-preferred-address-types=InternalIP
            --authorization-mode=RBAC --enable-admission-plugins=OwnerReferencesPermissionEnforcement"""
        self.spawn("api-server", "kube-apiserver", *flags.split())

        def is_ready() -> bool:
            assert self.processes["api-server"].poll() is None, "the API server exited"
            try:
                self.request("GET", "/readyz").close()
            except OSError:
                return False
            return True

        until("the API server", is_ready, 180)

    def create_namespace(self, name: str) -> None:
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        path = f"/api/v1/namespaces/{name}/serviceaccounts"
        until("the default service account", lambda: self.call("GET", path)["items"])

    def request(self, method: str, path: str, body: Json | None = None) -> HTTPResponse:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = None if body is None else json.dumps(body).encode()
        response: HTTPResponse = self.opener.open(urllib.request.Request(API_URL + path, data, headers, method=method))
        return response

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        try:
            with self.request(method, path, body) as response:
                found: Json = json.load(response)
        except urllib.error.HTTPError as error:
            error.add_note(f"{method} {path}: {error.read().decode()}")
            raise
        return found
