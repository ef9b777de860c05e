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
