"""Makes the cluster's one node: containerd, a kubelet, kube-proxy, CoreDNS, images and local volumes.

This is Kubernetes' rootless mode without cgroups, so CPU and memory limits are not enforced. No image is pulled.
"""

import hashlib
import io
import json
import platform
import subprocess
import sys
import tarfile
from pathlib import Path

from cluster import CHECKOUT, Cluster
from sandbox import NODE_IP, until

POD_RANGE = "10.88.0.0/22"
# An image with BusyBox's programs, which also serves as each pod's pause container.
SHELL_IMAGE = "docker.io/library/shell:1"
# The chart's default. Here, it is the shell image with conda-forge's rclone.
RCLONE_IMAGE = "docker.io/rclone/rclone:1.71.2"

CONTAINERD = f"""
version = 2
# This plugin would write to /opt.
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{SHELL_IMAGE}"
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true
cni = {{ bin_dir = "HOME/tools/debian/containernetworking-plugins/usr/lib/cni", conf_dir = "HOME/cni" }}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [NODE_IP],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "volumePluginDir": "/var/lib/volume-plugins",
    # The sandbox may not write to cgroups or kernel settings.
    "featureGates": {"KubeletInUserNamespace": True},
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "localStorageCapacityIsolation": False,
    # The machine's swap and full disk must not stop pods or remove images.
    "failSwapOn": False,
    "evictionHard": {"memory.available": "1Mi"},
    "imageGCHighThresholdPercent": 100,
}
# DNS responses are cached for 30 seconds, as in kubeadm's clusters. So a restarted pod's name can resolve to its old
# address for that long, as it would in production.
COREDNS = (
    f".:53 {{\n bind {NODE_IP}\n kubernetes cluster.local {{\n kubeconfig kubeconfig test\n ttl 30\n }}\n cache 30\n}}\n"
)


def start(cluster: Cluster) -> None:
    addresses = {"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]}
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    (cluster.folder("cni") / "pods.conflist").write_text(json.dumps(network))
    (cluster.directory / "containerd.toml").write_text(CONTAINERD.replace("HOME", str(cluster.directory)))
    (cluster.directory / "kubelet.json").write_text(json.dumps(KUBELET))
    (cluster.directory / "Corefile").write_text(COREDNS)
    cluster.spawn("containerd", "containerd", "--config=containerd.toml")
    until("containerd", lambda: "Server" in cluster.run("ctr", "version", status=None))
    load_shell_image(cluster, SHELL_IMAGE, {})
    load_shell_image(cluster, RCLONE_IMAGE, {"usr/local/bin/rclone": (cluster.tools / "conda/bin/rclone").read_bytes()})
    cluster.spawn("kubelet", "kubelet", "--kubeconfig=kubeconfig", "--config=kubelet.json", f"--node-ip={NODE_IP}")
    # Setting these options to 0 keeps kube-proxy from changing kernel settings.
    zeros = [
        "oom-score-adj",
        "conntrack-max-per-core",
        "conntrack-tcp-timeout-established",
        "conntrack-tcp-timeout-close-wait",
    ]
    cluster.spawn(
        "proxy", "kube-proxy", "--kubeconfig=kubeconfig", f"--cluster-cidr={POD_RANGE}", *(f"--{it}=0" for it in zeros)
    )
    cluster.spawn("dns", "coredns", "-conf", "Corefile")
    for number in range(44):
        add_volume(cluster, f"volume-{number}", "ReadWriteOnce" if number < 40 else "ReadWriteMany")
    until("the kubelet to register", lambda: cluster.call("GET", "/api/v1/nodes")["items"])
    cluster.run("kubectl", "wait", "--for=condition=Ready", "node/node", "--timeout=180s")


def add_volume(cluster: Cluster, name: str, mode: str) -> None:
    anywhere = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
    spec = {
        "accessModes": [mode],
        "capacity": {"storage": "100Gi"},
        "local": {"path": str(cluster.folder(f"volumes/{name}"))},
        "nodeAffinity": {"required": anywhere},
    }
    cluster.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})


def archive(files: dict[str, bytes], links: dict[str, str]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.size = 0o755, len(content)
            tar.addfile(entry, io.BytesIO(content))
        for name, target in links.items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            tar.addfile(entry)
    return packed.getvalue()


def load_shell_image(cluster: Cluster, name: str, files: dict[str, bytes]) -> None:
    (busybox,) = cluster.tools.glob("debian/busybox-static/**/bin/busybox")
    programs = subprocess.check_output([busybox, "--list"], text=True).split()
    layer = archive(files | {"busybox": busybox.read_bytes()}, {f"bin/{it}": "/busybox" for it in programs})
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "365d"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"RepoTags": [name], "Config": "config", "Layers": ["layer"]}]
    parts = {"manifest.json": json.dumps(manifest).encode(), "config": json.dumps(config).encode(), "layer": layer}
    (cluster.directory / "image.tar").write_bytes(archive(parts, {}))
    load_image(cluster)


def load_image(cluster: Cluster) -> None:
    cluster.run("ctr", "--namespace=k8s.io", "images", "import", "image.tar")
    (cluster.directory / "image.tar").unlink()


def add_release(cluster: Cluster, name: str, checkout: Path, binary: Path) -> None:
    """Loads the image `punctual:VERSION`, and creates the folder `name` with the binary and the packaged chart."""
    folder = cluster.folder(name)
    subprocess.run(["install", "--strip", binary, folder / "punctual"], check=True)
    subprocess.run(["cp", "-r", "--no-preserve=mode", checkout / "config/helm", folder / "chart"], check=True)
    cluster.run("helm", "package", f"{name}/chart", "--destination=tmp")
    (package,) = cluster.directory.glob("tmp/punctual-*.tgz")
    version = package.stem.removeprefix("punctual-")
    package.rename(folder / f"punctual-chart-{version}.tgz")
    build = [sys.executable, "-B", str(CHECKOUT / "scripts/packaging/build_image.py"), str(folder / "punctual"), version]
    subprocess.run([*build, cluster.directory / "image.tar"], check=True, stdout=subprocess.DEVNULL)
    load_image(cluster)
