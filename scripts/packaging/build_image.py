"""Builds an OCI image archive without a container engine: build_image.py BINARY VERSION ARCHIVE.

The image holds the binary, a few programs, their libraries and CA certificates, all copied from this Debian or Ubuntu
machine. Prints the Debian packages that the files come from, for the software bill of materials.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import platform
import re
import subprocess
import sys
import tarfile
from pathlib import Path, PurePosixPath
from typing import Any

USER = 7070
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
OCI = "application/vnd.oci.image"
# A worker's cleanup process uses sh, sleep and grep, and `kubectl cp` uses tar. Operators need ls and rm after a restore.
PROGRAMS = [f"/bin/{name}" for name in ("sh", "sleep", "grep", "tar", "ls", "rm")]
TEXT_FILES = {
    "/etc/passwd": f"root:x:0:0:root:/root:/bin/sh\npunctual:x:{USER}:{USER}:punctual:/data:/bin/sh\n",
    "/etc/group": f"root:x:0:\npunctual:x:{USER}:\n",
    "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    "/etc/punctual/punctual.toml": 'data_dir = "/data"\nlisten = "0.0.0.0:7070"\n',
}
# Path: mode and owner.
DIRECTORIES = {"/data": (0o700, USER), "/tmp": (0o1777, 0), "/dev": (0o755, 0), "/proc": (0o555, 0), "/sys": (0o555, 0)}

# Path: content and mode.
Files = dict[str, tuple[bytes, int]]


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def libraries(program: str) -> set[str]:
    return set(re.findall(r"(/\S+) \(0x", output("ldd", program)))


def package_of(path: str) -> str:
    """dpkg knows a file under /lib or under /usr/lib, depending on the release."""
    real = str(Path(path).resolve())
    for name in (real, real.removeprefix("/usr")):
        found = subprocess.run(["dpkg-query", "--search", name], capture_output=True, text=True, check=False)
        if found.returncode == 0:
            return found.stdout.splitlines()[-1].split(":")[0]
    sys.exit(f"error: {path} belongs to no Debian package, so its licence is unknown")


def root_files(binary: str) -> tuple[Files, list[str]]:
    """The image's files, and the packages that they come from."""
    system = sorted(set(PROGRAMS).union(*map(libraries, [binary, *PROGRAMS])))
    files = {path: (Path(path).read_bytes(), 0o755) for path in system}
    files["/usr/local/bin/punctual"] = (Path(binary).read_bytes(), 0o755)
    files.update({path: (text.encode(), 0o644) for path, text in TEXT_FILES.items()})
    # Not this machine's bundle, which may hold private authorities.
    authorities = sorted(Path("/usr/share/ca-certificates/mozilla").glob("*.crt"))
    if not authorities:
        sys.exit("error: the image needs CA certificates; install the package ca-certificates")
    files[CERTIFICATES] = (b"\n".join(path.read_bytes() for path in authorities), 0o644)
    files["/etc/os-release"] = (Path("/etc/os-release").read_bytes(), 0o644)
    for licence in Path(__file__).parents[2].glob("LICENSE-*"):
        files[f"/usr/share/doc/punctual/{licence.name}"] = (licence.read_bytes(), 0o644)
    packages = sorted({package_of(path) for path in system} | {"ca-certificates"})
    for package in packages:
        # Vulnerability scanners read this directory.
        files[f"/var/lib/dpkg/status.d/{package}"] = (output("dpkg-query", "--status", package).encode(), 0o644)
        notice = Path(f"/usr/share/doc/{package}/copyright")
        if notice.exists():
            files[str(notice)] = (notice.read_bytes(), 0o644)
    return files, packages


def tar_of(files: Files, directories: dict[str, tuple[int, int]]) -> bytes:
    """Has no timestamps, so the same files give the same digest."""
    parents = {str(parent): (0o755, 0) for path in files for parent in PurePosixPath(path).parents if parent.name}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, (mode, owner) in sorted({**parents, **directories}.items()):
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.type, entry.mode, entry.uid, entry.gid = tarfile.DIRTYPE, mode, owner, owner
            archive.addfile(entry)
        for path, (content, mode) in sorted(files.items()):
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size, entry.mode = len(content), mode
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def image_of(layer: bytes, version: str) -> Files:
    layout: Files = {}

    def path_of(descriptor: dict[str, Any]) -> str:
        return "blobs/" + str(descriptor["digest"]).replace(":", "/")

    def blob(kind: str, content: bytes) -> dict[str, Any]:
        descriptor = {"mediaType": f"{OCI}.{kind}", "digest": digest(content), "size": len(content)}
        layout[path_of(descriptor)] = (content, 0o644)
        return descriptor

    target = {"architecture": ARCHITECTURES[platform.machine()], "os": "linux"}
    labels = {"title": "punctual", "version": version, "licenses": "Apache-2.0 OR MIT"}
    process = {
        "User": f"{USER}:{USER}",
        "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"],
        "Entrypoint": ["punctual"],
        "Cmd": ["serve", "--config", "/etc/punctual/punctual.toml"],
        "WorkingDir": "/data",
        "Volumes": {"/data": {}},
        "ExposedPorts": {"7070/tcp": {}, "7170/tcp": {}},
        "StopSignal": "SIGTERM",
        "Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()},
    }
    settings = {**target, "config": process, "rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}
    config = blob("config.v1+json", json.dumps(settings).encode())
    packed = blob("layer.v1.tar+gzip", gzip.compress(layer, compresslevel=6, mtime=0))
    manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": config, "layers": [packed]}
    names = {"org.opencontainers.image.ref.name": version, "io.containerd.image.name": f"docker.io/library/punctual:{version}"}
    entry = {**blob("manifest.v1+json", json.dumps(manifest).encode()), "platform": target, "annotations": names}
    documents = {
        "oci-layout": {"imageLayoutVersion": "1.0.0"},
        "index.json": {"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": [entry]},
        # `docker load` reads this one.
        "manifest.json": [{"Config": path_of(config), "RepoTags": [f"punctual:{version}"], "Layers": [path_of(packed)]}],
    }
    return {**layout, **{name: (json.dumps(document).encode(), 0o644) for name, document in documents.items()}}


def main(binary: str, version: str, archive: str) -> None:
    files, packages = root_files(binary)
    Path(archive).write_bytes(tar_of(image_of(tar_of(files, DIRECTORIES), version), {}))
    sys.stdout.write("".join(f"{package}\n" for package in packages))


if __name__ == "__main__":
    main(*sys.argv[1:])
