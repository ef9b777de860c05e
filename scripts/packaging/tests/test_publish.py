"""Merging and publishing reject bad input before anything is uploaded. test_workflow.py tests the uploads."""

import os
import subprocess
from pathlib import Path

import pytest
from manual import CHECKOUT, shell
from runner import REPOSITORY, install_gh


@pytest.fixture(autouse=True)
def small_release(outside_the_checkout: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell("mkdir one; cd one; echo notes >changes.md; echo chart >punctual-chart-1.2.3.tgz; sha256sum punctual* >SHA256SUMS")
    install_gh(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("RELEASE_REPOSITORY", REPOSITORY)
    monkeypatch.setenv("PUBLISH_TOKEN", "token")


def script(line: str, **variables: str) -> subprocess.CompletedProcess[str]:
    name, *arguments = line.split()
    return subprocess.run(
        [CHECKOUT / "scripts/packaging" / name, *arguments], env={**os.environ, **variables}, capture_output=True, text=True
    )


@pytest.mark.parametrize("line", ["merge-release merged one", "publish github one"])
@pytest.mark.parametrize("damage", ["echo >>punctual-chart-1.2.3.tgz", "touch punctual.whl", "rm punctual*", "rm SHA256SUMS"])
def test_a_damaged_release_is_rejected(line: str, damage: str) -> None:
    shell(f"cd one; {damage}")
    done = script(line)
    assert done.returncode == 1 and "SHA256SUMS" in done.stderr.rpartition("error: ")[2]
    assert not Path("merged").exists() and not Path("gh.arguments").exists()


@pytest.mark.parametrize("line", ["merge-release one one", "../release --untagged --out one"])
def test_an_existing_folder_is_not_overwritten(line: str) -> None:
    done = script(line)
    assert done.returncode == 1 and "already exists" in done.stderr
    assert Path("one/changes.md").exists()


@pytest.mark.parametrize("address", ["", "git@git.example:a/b.git", "https://me:secret@git.example/a/b", "https://git.example/a"])
def test_a_bad_address_is_rejected(address: str) -> None:
    done = script("publish github one", RELEASE_REPOSITORY=address)
    assert done.returncode == 1 and "RELEASE_REPOSITORY" in done.stderr and "secret" not in done.stderr


@pytest.mark.parametrize("ending", ["", "/", ".git", "\r\n"])
def test_an_address_may_be_copied_from_a_browser_or_from_git(ending: str) -> None:
    assert script("publish github one", RELEASE_REPOSITORY=REPOSITORY + ending).returncode == 0
    assert {REPOSITORY, "v1.2.3"} <= set(Path("gh.arguments").read_text().splitlines())


@pytest.mark.parametrize(("trusted", "cause"), [("npm", "id-token: write"), ("pypi,nmp", "names nmp")])
def test_misconfigured_trusted_publishing_is_not_skipped(trusted: str, cause: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("ACTIONS_ID_TOKEN_REQUEST_URL", raising=False)
    done = script("publish npm one", PUBLISH_TOKEN="", TRUSTED_PUBLISHING=trusted)
    assert done.returncode == 1 and cause in done.stderr


@pytest.mark.parametrize("token", ["", "left-over"])
@pytest.mark.parametrize(("target", "tool", "option"), [("pypi", "uv", "--trusted-publishing always"), ("npm", "npm", "npmrc")])
def test_trusted_publishing_gives_the_tool_no_token(target: str, tool: str, option: str, token: str) -> None:
    shell("mkdir package; echo {} >package/package.json; tar -czf one/punctual-npm-1.2.3.tgz package")
    shell("cd one; touch punctual.whl; sha256sum punctual* >SHA256SUMS")
    Path(tool).write_text('#!/bin/sh\necho "$* token:${UV_PUBLISH_TOKEN+set}$(cat npmrc)" >"$0.saw"\n')
    Path(tool).chmod(0o755)
    job = {"TRUSTED_PUBLISHING": "pypi npm", "ACTIONS_ID_TOKEN_REQUEST_URL": "unused", "PUBLISH_REGISTRY": "unused"}
    assert script(f"publish {target} one", PUBLISH_TOKEN=token, **job).stdout == f"published 1.2.3 to {target}\n"
    seen = Path(f"{tool}.saw").read_text()
    assert option in seen and seen.endswith("token:\n")
