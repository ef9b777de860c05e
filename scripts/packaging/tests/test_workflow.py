"""A tag becomes a release that installs from local registries. Run these with `scripts/checks/release --workflow`."""

import json
import os
import platform
import shutil
from collections.abc import Iterator
from pathlib import Path

import manual
import pytest
import registries
import yaml
from commands import output
from manual import CHECKOUT, Finder, shell
from registries import TOKEN
from runner import REPOSITORY, WORKFLOW, Runner, install_gh

VERSION = json.loads((CHECKOUT / "package.json").read_text())["version"]
BINARIES = {name: os.environ[name] for name in ("PUNCTUAL_BIN", "CHAOS_BIN")}
TARGETS = [entry["target"] for entry in WORKFLOW["jobs"]["publish"]["strategy"]["matrix"]["include"]]


def add_second_platform(built: Path, other: Path) -> None:
    """This machine builds for one platform, so the second build is a copy whose image is labelled as another."""
    shutil.copytree(built, other)
    script = """cd "$OTHER"; mkdir image; tar -C image -xf "$NAME"; rm "$NAME"
        sed -i -E 's/"architecture": "[^"]*"/"architecture": "riscv64"/' image/index.json
        tar -C image -cf "${NAME/$MACHINE/riscv64}" .; rm -r image; sha256sum punctual* >SHA256SUMS"""
    shell(script, OTHER=str(other), NAME=next(other.glob("*.oci.tar")).name, MACHINE=platform.machine())


def imitate_macos(folder: Path) -> dict[str, str]:
    """Returns variables that make the scripts package the Linux binary as they would a Mac's."""
    folder.mkdir()
    programs = {"uname": '[ "$1" = -s ] && echo Darwin || echo arm64', "otool": "echo minos $MACOSX_DEPLOYMENT_TARGET"}
    for name in ("brew", "gtar", "grealpath", *programs):
        (folder / name).write_text(f"#!/bin/sh\n{programs.get(name, '')}\n")
        (folder / name).chmod(0o755)
    (folder / "sitecustomize.py").write_text("import platform as p; p.system = lambda: 'Darwin'; p.machine = lambda: 'arm64'")
    return {"PATH": f"{folder}:{os.environ['PATH']}", "PYTHONPATH": str(folder)}


@pytest.fixture(scope="module")
def runner(tmp_path_factory: pytest.TempPathFactory) -> Runner:
    """Has run the jobs `build`, `macos` and `draft` for a new tag."""
    folder = tmp_path_factory.mktemp("workflow")
    runner = Runner(folder, origin=folder / "origin", tag=f"v{VERSION}")
    manual.commit_checkout(runner.origin)
    # A stand-in for the test suite, which would be compiled from nothing here. It keeps the binary that it is given.
    (runner.origin / "scripts/test").write_text(f'#!/bin/sh\n[ "$*" = --binary ] && cp "$PUNCTUAL_BIN" "{folder}/tested"\n')
    # Stand-ins for the cross build and its check, which scripts/acceptance runs as a part of their own.
    (runner.origin / "scripts/build-static").write_text('#!/bin/sh\ninstall -D "$PUNCTUAL_BIN" target/static/punctual\n')
    (runner.origin / "scripts/checks/platforms").write_text('#!/bin/sh\n"$PUNCTUAL_BIN" -V && "$STATIC_BIN" -V\n')
    settings = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    output("git", "-C", runner.origin, *settings, "commit", "--all", "--message", "stand-in")
    output("git", "-C", runner.origin, "tag", "--no-sign", runner.tag)
    install_gh(folder)
    runner.run("build", {"matrix.runner": "here"}, **BINARIES)
    (built,) = runner.artifacts.iterdir()
    add_second_platform(built, built.with_name(built.name.replace("here", "other")))
    runner.run("macos", {}, **BINARIES, **imitate_macos(folder / "mac"), PORT=manual.free_address().split(":")[1])
    runner.run("draft", {})
    return runner


@pytest.fixture
def release(runner: Runner) -> Finder:
    return lambda pattern: next((runner.artifacts / "release").glob(pattern))


@pytest.fixture(autouse=True)
def only_loopback(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A proxy that rejects every request keeps a mistake from reaching a public registry."""
    for tool in ("verdaccio@6", "npm@12", "pnpm@12"):
        manual.npm_tool(tool)
    with registries.http(registries.Handler) as proxy:
        for name, value in {"https_proxy": proxy, "no_proxy": "127.0.0.1"}.items():
            monkeypatch.setenv(name, value)
            monkeypatch.setenv(name.upper(), value)
        yield


def publish(runner: Runner, target: str, registry: str, token: str = TOKEN) -> str:
    assert target in TARGETS and "127.0.0.1" in registry
    credentials = {"steps.crates.outputs.token || secrets[matrix.secret]": token, "vars.TRUSTED_PUBLISHING": ""}
    return runner.run("publish", {"matrix.target": target, **credentials}, PUBLISH_REGISTRY=registry)


def publish_after_a_wrong_token(runner: Runner, target: str, registry: str, token: str = TOKEN) -> None:
    with pytest.raises(AssertionError, match=f"publishing to {target} failed") as failure:
        publish(runner, target, registry, "wrong-token")
    assert "wrong-token" not in str(failure.value)
    assert publish(runner, target, registry, token) == f"published {VERSION} to {target}\n"


def test_the_draft_has_the_files_of_all_platforms_and_their_checksums(runner: Runner, release: Finder) -> None:
    built = {path.name for path in runner.artifacts.glob("build-*/punctual*")}
    assert len([name for name in built if name.endswith(".oci.tar")]) == 2
    assert {
        f"punctual-{VERSION}-{platform.machine()}-linux-static.tar.gz",
        f"punctual-{VERSION}-arm64-macos.tar.gz",
        f"punctual_server-{VERSION}-py3-none-macosx_14_0_arm64.whl",
    } <= built
    checked = output("sha256sum", "--check", "SHA256SUMS", cwd=runner.artifacts / "release")
    assert {line.split(":")[0] for line in checked.splitlines()} == built
    arguments = (runner.folder / "gh.arguments").read_text().splitlines()
    assert arguments[:4] == ["release", "create", runner.tag, "--draft"]
    assert {Path(one).name for one in arguments if Path(one).is_file()} == {*built, "SHA256SUMS", "changes.md"}
    assert "](docs/" not in release("changes.md").read_text()
    assert output("dpkg-deb", "--field", release("*.deb"), "Homepage").strip() == REPOSITORY


def test_the_black_box_tests_get_the_shipped_binary(runner: Runner, release: Finder) -> None:
    output("tar", "--strip-components", "1", "-xf", release("*-linux.tar.gz"))
    output("cmp", "punctual", runner.folder / "tested")


@pytest.mark.parametrize("target", TARGETS)
def test_a_registry_without_a_secret_is_skipped(runner: Runner, target: str) -> None:
    with registries.http(registries.Handler) as url:
        assert publish(runner, target, url, token="").startswith(f"skipped {target}")


def test_pypi(runner: Runner, release: Finder) -> None:
    with registries.pypi() as url:
        publish_after_a_wrong_token(runner, "pypi", url)
        install = manual.command("clients/python/README.md", "| PyPI")
        shell(manual.in_venv(f"{install} punctual-server\npunctual --version"), PIP_INDEX_URL=f"{url}simple")
    client, server = [path.read_text() for path in sorted(Path(".venv/lib").rglob("METADATA"))]
    assert all(f"Project-URL: Repository, {REPOSITORY}\n" in text for text in (client, server))
    assert f"]({REPOSITORY}/blob/{runner.tag}/docs/guides/install.md)" in client
    manual.python_runs_a_job(release)


@pytest.mark.parametrize(("tool", "verb"), [("npm@12", "npm install"), ("pnpm@12", "pnpm add")])
def test_npm(runner: Runner, release: Finder, tool: str, verb: str) -> None:
    Path("package.json").write_text("{}")
    with registries.npm() as (url, token):
        publish_after_a_wrong_token(runner, "npm", url, token)
        install = manual.command("clients/typescript/README.md", "| The registry").replace("npm install", verb)
        shell(f"{install} --registry {url}", PATH=f"{manual.npm_tool(tool)}:{os.environ['PATH']}")
    package = json.loads(Path("node_modules/punctual/package.json").read_text())
    assert (package["name"], package["homepage"]) == ("punctual-client", REPOSITORY)
    manual.typescript_runs_a_job(release)


def test_crates(runner: Runner, monkeypatch: pytest.MonkeyPatch) -> None:
    # Cargo reads the public index to resolve dependencies. It gets a token only for the local registry.
    monkeypatch.setenv("CARGO_HTTP_PROXY", "")
    with registries.http(registries.Crates) as url:
        publish_after_a_wrong_token(runner, "crates", f"sparse+{url}")
        # A second attempt uploads the crate that is missing.
        Path("punctual-client.json").unlink()
        publish(runner, "crates", f"sparse+{url}")
    for name in ("punctual-base", "punctual-wire", "punctual-client"):
        assert json.loads(Path(f"{name}.json").read_text())["repository"] == REPOSITORY
        assert f"{name}-{VERSION}/LICENSE-MIT" in output("tar", "-tf", f"{name}.crate")


def test_go_get(runner: Runner, release: Finder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    output("git", "clone", "--bare", runner.origin, "hosted.git")
    with registries.http(registries.Git) as url:
        publish_after_a_wrong_token(runner, "go", f"{url}hosted.git")
        # A second attempt succeeds only if it pushes the same commit.
        publish(runner, "go", f"{url}hosted.git")
    Path("gitconfig").write_text(f'[url "{tmp_path.as_uri()}/hosted.git"]\ninsteadOf = {REPOSITORY}\n')
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    monkeypatch.setenv("GIT_ALLOW_PROTOCOL", "file")
    monkeypatch.setenv("GOMODCACHE", str(tmp_path / "_modules"))
    monkeypatch.setenv("GOPRIVATE", "*")
    module = "github.com/Example/Jobs/clients/go"
    shell(f"go mod init example.com/app; go get -modcacherw {module}")
    found = json.loads(output("go", "list", "-m", "-json", module))
    assert found["Version"] == runner.tag
    manual.go_runs_a_job(release, Path(found["Dir"]))


def test_the_image_and_the_chart(runner: Runner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    with registries.oci("Example") as host:
        publish_after_a_wrong_token(runner, "oci", host)
        image = f"docker://{host}/example/jobs:{VERSION}"
        index = json.loads(output("skopeo", "inspect", "--raw", "--creds", f"Example:{TOKEN}", image))
        output("skopeo", "copy", "--src-creds", f"Example:{TOKEN}", image, "oci:pulled:latest")
        output("helm", "pull", "--username", "Example", "--password", TOKEN, f"oci://{host}/example/jobs/charts/punctual")
    assert len({one["platform"]["architecture"] for one in index["manifests"]}) == 2
    assert index["annotations"]["org.opencontainers.image.source"] == REPOSITORY
    output("umoci", "unpack", "--rootless", "--image", "pulled:latest", "bundle")
    assert VERSION in output("bundle/rootfs/usr/local/bin/punctual", "--version")
    chart = f"punctual-{VERSION}.tgz"
    assert f"ghcr.io/example/jobs:{VERSION}" in output("helm", "template", chart)
    assert yaml.safe_load(output("helm", "show", "chart", chart))["home"] == REPOSITORY
