"""The release under test, copied out of the checkout. scripts/checks/release names it in PUNCTUAL_RELEASE."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from commands import output, render
from pods import GATEWAY, Cluster, create_network

# Read before the tests clear the environment.
FOLDER = os.environ.get("PUNCTUAL_RELEASE")
IS_ISOLATED = "PUNCTUAL_PODS" in os.environ


@pytest.fixture(scope="session")
def release(tmp_path_factory):
    """Finds the one file of the release that matches a pattern."""
    folder = shutil.copytree(FOLDER, tmp_path_factory.mktemp("release") / "files")

    def find(pattern):
        (found,) = folder.glob(pattern)
        return found

    return find


@pytest.fixture(scope="session")
def image(release, tmp_path_factory):
    """The image's root file system and process settings, as umoci unpacks them."""
    box = tmp_path_factory.mktemp("image")
    output("tar", "-C", box, "-xf", release("*.oci.tar"))
    tag = json.loads((box / "index.json").read_text())["manifests"][0]["annotations"]["org.opencontainers.image.ref.name"]
    rootless = ["--rootless"] if os.geteuid() else []
    output("umoci", "unpack", *rootless, "--image", f"{box}:{tag}", box / "bundle")
    return box / "bundle/rootfs", json.loads((box / "bundle/config.json").read_text())["process"]


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in list(os.environ):
        if name.startswith("PUNCTUAL_") or name == "PYTHONPATH":
            monkeypatch.delenv(name)


@pytest.fixture(scope="session")
def current():
    """The cluster that DNS describes."""
    assert IS_ISOLATED, "these tests change the network; run them with scripts/checks/release --pods"
    clusters = []
    create_network(lambda name: clusters[-1].resolve(name))
    return clusters


@pytest.fixture
def cluster(current, image, tmp_path):
    current.append(cluster := Cluster(tmp_path, image))
    yield cluster
    for pod in cluster.pods.values():
        pod.stop(gracefully=False)
    for log in sorted(tmp_path.glob("*.log")):
        print(log.name, *log.read_text().splitlines()[-25:], sep="\n")  # noqa: T201 - shown when the test fails


@pytest.fixture
def install(cluster, release):
    return lambda **values: cluster.apply(render(release("punctual-chart-*.tgz"), values))


@pytest.fixture
def off_site(cluster: Cluster) -> Iterator[Path]:
    """A WebDAV server for backups."""
    folder = Path("off-site")
    folder.mkdir()
    with subprocess.Popen(["rclone", "--config=", "serve", "webdav", f"--addr={GATEWAY}:8080", folder]) as server:
        yield folder
        server.kill()
