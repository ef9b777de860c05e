"""Runs the jobs of the release workflow on this machine, with stand-ins for GitHub's actions."""

import re
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from commands import output
from manual import CHECKOUT, TOOLS, shell

WORKFLOW = yaml.safe_load((CHECKOUT / ".github/workflows/release.yml").read_text())
# Go keeps the capitals, and the image's name must lose them.
SERVER, NAME = "https://github.com", "Example/Jobs"
REPOSITORY = f"{SERVER}/{NAME}"


def install_gh(folder: Path) -> None:
    """A stand-in for GitHub's CLI, which writes its arguments to gh.arguments."""
    (folder / "gh").write_text('#!/bin/sh\n[ -n "$GH_TOKEN" ] && printf "%s\\n" "$@" >"$0.arguments"\n')
    (folder / "gh").chmod(0o755)


def expand(text: str, context: dict[str, str]) -> str:
    known = {"github.server_url": SERVER, "github.repository": NAME, "github.token": "token", **context}
    return re.sub(r"\$\{\{ (.+?) \}\}", lambda found: known[found[1]], text)


@dataclass
class Runner:
    folder: Path
    origin: Path
    tag: str

    @property
    def artifacts(self) -> Path:
        return self.folder / "artifacts"

    def run(self, job: str, context: dict[str, str], **variables: str) -> str:
        """Runs a job in an empty directory, and returns what it printed."""
        workspace = Path(tempfile.mkdtemp(prefix=job, dir=self.folder))
        printed = ""
        for step in WORKFLOW["jobs"][job]["steps"]:
            if step.get("name", "").startswith("Set up ") or "/setup-" in step.get("uses", ""):
                continue
            assert set(step) <= {"name", "uses", "with", "run", "env"}, f"this runner does not understand {step}"
            if "uses" in step:
                options = {key: expand(str(value), context) for key, value in step["with"].items()}
                self.action(step["uses"].split("@")[0], options, workspace)
            else:
                env = {key: expand(value, context) for key, value in {**WORKFLOW["env"], **step.get("env", {})}.items()}
                start = f'cd "{workspace}"; unset CARGO_TARGET_DIR PYTEST_ADDOPTS; PATH="{self.folder}:$PATH"\n'
                printed += shell(start + expand(step["run"], context), **env, **variables)
        return printed

    def action(self, name: str, options: dict[str, Any], workspace: Path) -> None:
        if name == "actions/checkout":
            output("git", "clone", "--branch", self.tag, self.origin, workspace)
            (workspace / "target").mkdir()
            (workspace / "target/release-tools").symlink_to(TOOLS)
        elif name == "actions/upload-artifact":
            shutil.copytree(workspace / options["path"], self.artifacts / options["name"])
        else:
            assert name == "actions/download-artifact"
            for artifact in self.artifacts.glob(options.get("name") or options["pattern"]):
                shutil.copytree(artifact, workspace / options["path"] / ("" if "name" in options else artifact.name))
