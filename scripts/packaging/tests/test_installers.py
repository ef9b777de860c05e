"""The READMEs' install commands work with each package manager. Run these with `scripts/checks/release --installers`."""

import os
import shutil
from pathlib import Path

import manual
import pytest
from manual import Finder, shell

NPM = ["npm@10", "npm@11", "npm@12"]
PNPM = ["pnpm@10", "pnpm@12"]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The variables that the READMEs' commands use."""
    folder = tmp_path_factory.mktemp("repository")
    return {"COMMIT": manual.commit_checkout(folder), "REPOSITORY": folder.as_uri(), "CLONE": str(folder)}


@pytest.mark.parametrize(
    ("tool", "row"),
    [(tool, "A [release") for tool in NPM + PNPM]
    + [(tool, "Git, with pnpm") for tool in PNPM]
    + [(tool, row) for row in ("Git, with npm", "A clone") for tool in NPM],
)
def test_typescript(tool: str, row: str, release: Finder, source: dict[str, str]) -> None:
    shutil.copy(release("punctual-npm-*.tgz"), ".")
    shutil.rmtree(Path(source["CLONE"], "clients/typescript/dist"), ignore_errors=True)
    Path("package.json").write_text("{}")
    name, major = tool.split("@")
    path = f"{manual.npm_tool(tool)}:{os.environ['PATH']}"
    assert shell(f"{name} --version 2>/dev/null", PATH=path).startswith(f"{major}.")
    install = manual.command("clients/typescript/README.md", f"| {row}")
    if tool in PNPM:
        install = install.replace("npm install", "pnpm add")
    shell(install, **source, PATH=path, npm_config_audit="false", npm_config_prefer_offline="true")
    manual.typescript_runs_a_job(release)


@pytest.mark.parametrize("row", ["A [release", "Git"])
@pytest.mark.parametrize("tool", ["pip install", "uv pip install", "uv init --bare --name app && uv add"])
def test_python(tool: str, row: str, release: Finder, source: dict[str, str]) -> None:
    shutil.copy(release("punctual_client-*.whl"), ".")
    install = manual.command("clients/python/README.md", f"| {row}").replace("pip install", tool)
    shell(manual.in_venv(install), **source)
    manual.python_runs_a_job(release)


def test_a_git_requirement_written_for_an_earlier_release_still_installs(release: Finder, source: dict[str, str]) -> None:
    shell(manual.in_venv('uv pip install "punctual @ git+$REPOSITORY#subdirectory=clients/python"'), **source)
    manual.python_runs_a_job(release)
