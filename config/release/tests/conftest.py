"""The release under test, copied out of the checkout. scripts/check-release names it in PUNCTUAL_RELEASE."""

import json
import os
import shutil

import pytest
from commands import output


@pytest.fixture(scope="session")
def release(tmp_path_factory):
    """Finds the one file of the release that matches a pattern."""
    folder = shutil.copytree(os.environ["PUNCTUAL_RELEASE"], tmp_path_factory.mktemp("release") / "files")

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
def outside_the_checkout(release, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in list(os.environ):
        if name.startswith("PUNCTUAL_") or name == "PYTHONPATH":
            monkeypatch.delenv(name)
