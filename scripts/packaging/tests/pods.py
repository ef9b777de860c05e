"""Runs the chart's nodes as processes, for tests that need a vanished machine, stale DNS or a given order of starts.

Each pod has its own network namespace and host name, the image as its read-only root, and a new address at each start.
A small DNS server publishes pods and services. The memory limit is only a file in /sys/fs/cgroup and is not enforced.
This changes the network and mounts of its own process, so scripts/checks/release runs it in namespaces of its own.
"""

import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import socket
import struct
import subprocess
import threading
from pathlib import Path

from commands import eventually, only, output

GATEWAY = "10.77.0.1"
SUFFIX = "prod.svc.cluster.local"
RESOLVER = f"nameserver {GATEWAY}\nsearch {SUFFIX} svc.cluster.local cluster.local\noptions ndots:5\n"
NUMBERS = itertools.count(2)


def create_network(resolve):
    """Creates the bridge, and answers DNS queries with `resolve(name)`, a list of addresses."""
    Path("/run/netns").mkdir(exist_ok=True)
    output("mount", "-t", "tmpfs", "none", "/run/netns")
    # Without a fixed address, the bridge takes that of a new pod's link, and running pods lose DNS until their ARP entry expires.
    bridge = "link add name pods address 02:00:00:00:00:01 type bridge"
    steps = ["link set lo up", bridge, f"addr add {GATEWAY}/24 dev pods", "link set pods up"]
    output("ip", "-batch", "-", input="\n".join(steps))
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((GATEWAY, 53))

    def serve():
        while True:
            query, client = server.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            addresses = resolve(".".join(labels))
            answers = addresses if query[at + 1 : at + 3] == b"\0\1" else []
            header = query[:2] + struct.pack(">5H", 0x8180 if addresses else 0x8183, 1, len(answers), 0, 0)
            records = (struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in answers)
            server.sendto(header + query[12 : at + 5] + b"".join(records), client)

    threading.Thread(target=serve, daemon=True).start()


class Pod:
    def __init__(self, cluster, name, template, address):
        self.name, self.spec, self.labels = name, template["spec"], template["metadata"]["labels"]
        (self.container,) = self.spec["containers"]
        number = next(NUMBERS)
        self.address, self.namespace = address or f"10.77.0.{number}", f"pod{number}"
        self.folder = cluster.folder / self.namespace
        self.root, self.log = self.folder / "root", cluster.folder / f"{name}.log"
        self.env = dict(entry.split("=", 1) for entry in cluster.image_process["env"])
        for variable in self.container["env"]:
            self.env[variable["name"]] = self._value(variable)
        self.cwd, self.is_ready = cluster.image_process["cwd"], False
        self._connect()
        self._mount(cluster)
        command = self._inside(*self.container["command"], *self.container.get("args", []))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _value(self, variable):
        if "value" not in variable:
            return {"metadata.name": self.name}[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        return re.sub(r"\$\$|\$\((\w+)\)", lambda found: self.env[found[1]] if found[1] else "$", variable["value"])

    def _connect(self):
        name = self.namespace
        outside = [f"netns add {name}", f"link add name {name} type veth peer name eth0 netns {name}"]
        output("ip", "-batch", "-", input="\n".join([*outside, f"link set {name} master pods up"]))
        inside = ["link set lo up", f"addr add {self.address}/24 dev eth0", "link set eth0 up"]
        output("ip", "-netns", name, "-batch", "-", input="\n".join(inside))

    def _mount(self, cluster):
        self.folder.mkdir()
        output("cp", "-al", cluster.image_root, self.root)
        (self.root / "etc/resolv.conf").write_text(RESOLVER)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        if limit := self.container["resources"].get("limits", {}).get("memory"):
            (self.root / "sys/fs/cgroup").mkdir(parents=True)
            (self.root / "sys/fs/cgroup/memory.max").write_text(str(int(limit[:-2]) << {"Mi": 20, "Gi": 30}[limit[-2:]]))
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        mounts = [("/dev", "/dev", "rbind"), ("/proc", "/proc", "rbind")]
        for mount in self.container["volumeMounts"]:
            volume = volumes.get(mount["name"])
            source = self.folder / mount["name"] if volume else cluster.volume(self.name)
            self._fill(source, (volume or {}).get("secret"), cluster.secrets)
            mounts.append((source, mount["mountPath"], "bind,ro" if mount.get("readOnly") else "bind"))
            (self.root / mount["mountPath"][1:]).mkdir(parents=True, exist_ok=True)
        mode = "ro" if self.container["securityContext"]["readOnlyRootFilesystem"] else "rw"
        lines = [f"mount -o {how} {source} {self.root}{path}" for source, path, how in [(self.root, "", f"bind,{mode}"), *mounts]]
        self.setup = " && ".join([*lines, f"hostname {self.name}", 'exec "$@"'])

    def _fill(self, folder, secret, secrets):
        """As the kubelet does, leaves a volume to root and gives the pod's fsGroup access."""
        group = self.spec["securityContext"]["fsGroup"]
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, group)
        folder.chmod(0o2775)
        if secret:
            data = secrets[secret["secretName"]]
            for item in secret.get("items", [{"key": key, "path": key} for key in data]):
                file = folder / item["path"]
                file.write_bytes(data[item["key"]])
                os.chown(file, 0, group)
                file.chmod(secret.get("defaultMode", 0o644))

    def _inside(self, *command):
        user = self.spec["securityContext"]
        return [
            *("ip", "netns", "exec", self.namespace, "unshare", "--uts", "sh", "-c", self.setup, "sh"),
            *("env", "-i", *(f"{name}={value}" for name, value in self.env.items())),
            *(shutil.which("unshare"), f"--root={self.root}", f"--wd={self.cwd}"),
            *(f"--setuid={user['runAsUser']}", f"--setgid={user['runAsGroup']}", *command),
        ]

    def exec(self, *command):
        return output(*self._inside(*command))

    def get(self, path, headers=None, timeout=5):
        port = next(one["containerPort"] for one in self.container["ports"] if one["name"] == "api")
        connection = http.client.HTTPConnection(self.address, port, timeout=timeout)
        with contextlib.closing(connection):
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def probe(self, kind):
        assert self.process.poll() is None, f"{self.name} has stopped"
        check = self.container[f"{kind}Probe"]["httpGet"]
        assert check["port"] == "api"
        try:
            passed = self.get(check["path"])[0] == 200
        except OSError:
            passed = False
        if kind == "readiness":
            self.is_ready = passed
        return passed

    def stop(self, gracefully):
        self.is_ready = False
        if gracefully:
            self.process.terminate()
            assert self.process.wait(self.spec["terminationGracePeriodSeconds"]) == 0
        # The link goes first, so that a killed pod closes no connection, as when its machine vanishes.
        output("ip", "link", "delete", self.namespace)
        self.process.kill()
        self.process.wait()


class Cluster:
    """What Kubernetes would hold: objects, secrets, volumes and pods."""

    def __init__(self, folder, image):
        self.folder, (self.image_root, self.image_process) = folder, image
        self.objects, self.secrets, self.pods = [], {}, {}
        # Addresses by pod name that DNS returns instead of the current ones, as a cache does.
        self.stale = {}

    def apply(self, objects):
        self.objects = objects
        for secret in (one for one in objects if one["kind"] == "Secret"):
            # The chart's `lookup` keeps the first values.
            self.secrets.setdefault(secret["metadata"]["name"], {k: base64.b64decode(v) for k, v in secret["data"].items()})

    def resolve(self, name):
        """Instead of a virtual address, a service resolves to its pods."""
        for service in (one for one in self.objects if one["kind"] == "Service"):
            spec, domain = service["spec"], f"{service['metadata']['name']}.{SUFFIX}"
            pods = [pod for pod in list(self.pods.values()) if spec["selector"].items() <= pod.labels.items()]
            pods = [pod for pod in pods if pod.is_ready or spec.get("publishNotReadyAddresses")]
            if name == domain:
                return [pod.address for pod in pods]
            if service["metadata"]["name"] == only(self.objects, "StatefulSet")["spec"]["serviceName"] and name.endswith(domain):
                return [self.stale.get(pod.name, pod.address) for pod in pods if name == f"{pod.name}.{domain}"]
        return []

    def volume(self, pod):
        return self.folder / f"data-{pod}"

    def name(self, ordinal):
        return f"{only(self.objects, 'StatefulSet')['metadata']['name']}-{ordinal}"

    def start(self, *ordinals, address=None):
        for name in (self.name(ordinal) for ordinal in ordinals):
            self.pods[name] = Pod(self, name, only(self.objects, "StatefulSet")["spec"]["template"], address)

    def stop(self, *ordinals, gracefully=True):
        for ordinal in ordinals:
            self.pods.pop(self.name(ordinal)).stop(gracefully)

    def node(self, ordinal):
        return self.pods[self.name(ordinal)]

    def wait_until_ready(self):
        nodes = [pod for pod in self.pods.values() if "readinessProbe" in pod.container]
        eventually(lambda: all([pod.probe("readiness") for pod in nodes]), "all nodes are ready")
        assert all(pod.probe("liveness") for pod in nodes)

    def roll(self):
        for ordinal in reversed(range(only(self.objects, "StatefulSet")["spec"]["replicas"])):
            self.stop(ordinal)
            self.start(ordinal)
            self.wait_until_ready()

    def cli(self, *arguments):
        """As `kubectl exec POD -- punctual ...`."""
        pod = next(pod for pod in self.pods.values() if pod.is_ready)
        return json.loads(pod.exec("punctual", "--output", "json", *arguments) or "null")

    def wait_for_voters(self, count):
        """Returns each voter's id by its node_id."""

        def voters():
            self.wait_until_ready()
            status = self.cli("cluster", "status")
            ids = {member["name"]: member["node"] for member in status["members"] if member["voter"]}
            return not status["joint"] and len(status["members"]) == count and sorted(ids) == list(range(1, count + 1)) and ids

        return eventually(voters, f"{count} nodes vote")
