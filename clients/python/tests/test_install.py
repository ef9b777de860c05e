"""The library installs outside the checkout, from a wheel and from a git URL, and its README's examples run."""

import re
import shutil
import subprocess
import sys

import pytest
from conftest import HERE, PATIENCE

pytestmark = pytest.mark.extended


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def repository(tmp_path):
    """A complete repository with the files as they are now. The checkout may be shallow, which pip cannot clone from."""
    root = tmp_path / "repository"
    shutil.copytree(HERE.parent, root / "clients/python", ignore=shutil.ignore_patterns("build", "*.egg-info", ".*_cache"))
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in (["init"], ["add", "."], ["commit", "-m", "test"]):
        run("git", "-C", root, *identity, *words)
    assert run("git", "-C", root, "rev-parse", "--is-shallow-repository").strip() == "false"
    return root


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_readme_works_after_installing(source, repository, tmp_path, node, spawn, monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setenv("PUNCTUAL_SERVER", node)
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv")
    python, pip = tmp_path / "venv/bin/python", [sys.executable, "-m", "pip"]
    if source == "wheel":
        run(*pip, "wheel", "--wheel-dir", tmp_path / "dist", repository / "clients/python")
        [package] = (tmp_path / "dist").iterdir()
    else:
        package = f"git+{repository.as_uri()}#subdirectory=clients/python"
    run(*pip, "--python", python, "install", package)
    [site] = (tmp_path / "venv").glob("lib/*/site-packages")
    assert {path.name.split("-")[0] for path in site.iterdir()} - {"__pycache__"} == {"punctual", "_punctual_kombu.py"}
    assert (site / "punctual/py.typed").exists()

    tasks, caller, *others = re.findall(r"```python\n(.*?)```", (HERE.parent / "README.md").read_text(), re.S)
    (tmp_path / "tasks.py").write_text(tasks)
    worker = spawn(python, "-m", "punctual", "worker", "tasks:app", cwd=tmp_path)
    assert run(python, "-c", caller, cwd=tmp_path) == "succeeded {'sent': True}\n"
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    for example in others:
        run(python, "-c", example, cwd=tmp_path)
