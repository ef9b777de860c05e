"""Each file of a release works without the checkout."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from commands import eventually, output
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from manual import Finder, free_address

TOKEN = f"punctual_{7:064}"


@contextlib.contextmanager
def running(*command, env):
    process = subprocess.Popen([str(part) for part in command], env=env, stdin=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def runs_a_scheduled_job(punctual, serve, **variables):
    """Starts a node and a worker, and waits for the result of a schedule's run. `punctual` is the command, as a list."""
    address = free_address()
    env = {
        "PATH": "/usr/local/bin:/usr/bin:/bin",
        "PUNCTUAL_LISTEN": address,
        "PUNCTUAL_SERVER": f"http://{address}",
        **variables,
    }

    def cli(*arguments):
        return json.loads(output(*punctual, "--output", "json", *arguments, env=env))

    with running(*punctual, *serve, env=env) as node:

        def is_up():
            assert node.poll() is None, "the node has stopped"
            return subprocess.run([*punctual, "schedule", "list"], env=env, capture_output=True).returncode == 0

        eventually(is_up, "the node responds")
        cli("schedule", "put", "tick", "--cron", "* * * * * *", "--time-zone", "Europe/Berlin")
        with running(*punctual, "worker", "--queue", "default", "--", "/bin/sh", "-c", "echo ran-$PUNCTUAL_SCHEDULE_ID", env=env):
            done = eventually(lambda: cli("execution", "list", "--state", "succeeded")["items"], "a job has run")
        assert "ran-tick" in json.dumps(cli("execution", "get", done[0]["execution_id"]))
        node.terminate()
        assert node.wait(60) == 0


def test_the_checksums_cover_every_file(release):
    folder = release("SHA256SUMS").parent
    checked = re.findall(r"(?m)^(.+): OK$", output("sha256sum", "--check", "SHA256SUMS", cwd=folder, env={"LC_ALL": "C"}))
    assert set(checked) == set(os.listdir(folder)) - {"SHA256SUMS", "changes.md"}


@pytest.fixture(scope="module")
def archive(release, tmp_path_factory):
    box = tmp_path_factory.mktemp("archive")
    output("tar", "-C", box, "-xzf", release("*-linux.tar.gz"))
    return next(box.iterdir())


def test_the_archive_runs_a_scheduled_job(archive):
    assert archive.name.startswith(output(archive / "punctual", "-V").strip().replace(" ", "-"))
    output(archive / "chaos", "--help")
    runs_a_scheduled_job([archive / "punctual"], ["serve", "--dev"])


def test_the_static_archive_runs_a_scheduled_job(release: Finder) -> None:
    found = list(release("SHA256SUMS").parent.glob("*-linux-static.tar.gz"))
    if not found:
        pytest.skip("this trial release has no static archive; set STATIC_BIN to add one")
    output("tar", "-xzf", *found)
    (punctual,) = Path.cwd().glob("*-linux-static/punctual")
    assert "NEEDED" not in output("readelf", "--dynamic", punctual)
    assert (punctual.parent / "docs/README.md").is_file()
    runs_a_scheduled_job([punctual], ["serve", "--dev"])


def test_the_archive_and_the_debian_package_have_the_whole_manual(archive: Path, release: Finder) -> None:
    output("dpkg-deb", "--extract", release("*.deb"), ".")
    for folder in (archive, Path("usr/share/doc/punctual")):
        assert (folder / "clients/python/README.md").is_file()
        examples = re.findall(r"config/examples/\S+", (folder / "README.md").read_text())
        assert examples and all((folder / example).is_file() for example in examples), folder
        for page in [folder / "README.md", folder / "docs/README.md", *folder.glob("docs/*/*.md")]:
            links = re.findall(r"\]\(([\w./-]*[./][\w-]+)[#)]", page.read_text())
            assert [link for link in links if not (page.parent / link).exists()] == [], page
    named = output("grep", "-rhoE", r"usr/share/doc/\S+\.md", "etc", "lib").split()
    assert [page for page in named if not Path(page).exists()] == []


def test_the_packaged_settings_are_the_same_in_every_release(archive: Path) -> None:
    """`init` and `join` replace these files. After a change, dpkg would stop each upgrade, and offer to overwrite them."""
    for name, digest in (("punctual.toml", "96e78b22b48c9376"), ("cron.env", "dfebb519b2b317e2")):
        assert output("sha256sum", archive / "config/package" / name).startswith(digest), name


def test_chaos_runs_wherever_the_server_does(archive: Path) -> None:
    def needs(program: str) -> dict[str, list[int]]:
        versions = re.findall(r"Name: ([A-Z]+)_([\d.]+) +Flags", output("readelf", "--version-info", archive / program))
        return dict(sorted((library, [int(part) for part in number.split(".")]) for library, number in versions))

    server, chaos = needs("punctual"), needs("chaos")
    assert chaos and all(version <= server.get(library, []) for library, version in chaos.items()), (chaos, server)


def test_the_server_has_full_relro(archive: Path) -> None:
    """The compiler is told to use partial RELRO, so this depends on a linker flag in .cargo/config.toml."""
    headers = output("readelf", "--program-headers", "--dynamic", archive / "punctual")
    assert "GNU_RELRO" in headers and "BIND_NOW" in headers, headers


def test_the_configurations_in_the_compose_file_are_valid(archive, tmp_path):
    (tmp_path / "admin-token").write_text(TOKEN)
    text = (archive / "container/compose.yml").read_text().split("\nconfigs:\n")[1]
    bodies = re.findall(r"content: \|\n((?:      .*\n)+)", text)
    assert len(bodies) == 3
    for body in bodies:
        Path("node.toml").write_text(body.replace("/run/secrets/", ""))
        output(archive / "punctual", "config", "check", "--config", "node.toml", env={"PUNCTUAL_PEER_SECRET": "0123" * 8})


def test_the_debian_package_runs_a_scheduled_job(release, tmp_path):
    output("dpkg-deb", "--extract", release("*.deb"), "root")
    punctual = tmp_path / "root/usr/bin/punctual"
    if shutil.which("systemd-analyze"):
        for unit in Path("root/lib/systemd/system").iterdir():
            Path(unit.name).write_text(unit.read_text().replace("/usr/bin/punctual", str(punctual)))
            output("systemd-analyze", "verify", tmp_path / unit.name)
    Path("admin-token").write_text(TOKEN)
    serve = ["serve", "--config", "root/etc/punctual/punctual.toml"]
    runs_a_scheduled_job(
        [punctual], serve, PUNCTUAL_DATA_DIR="data", PUNCTUAL_ADMIN_TOKEN_FILE="admin-token", PUNCTUAL_TOKEN=TOKEN
    )


def test_the_image_runs_a_scheduled_job_from_its_root_file_system(image):
    root, process = image
    (root / "tmp/admin-token").write_text(TOKEN)
    if os.geteuid() == 0:
        assert process["user"]["uid"] == 7070
        namespaces, user = ["--mount"], ["--setuid=7070", "--setgid=7070"]
    else:
        namespaces, user = ["--map-root-user", "--mount"], []
    # A container runtime provides /dev and /proc.
    mounts = 'mount --rbind /dev "$0/dev" && mount --rbind /proc "$0/proc" && exec "$@"'
    enter = ["unshare", *namespaces, "sh", "-c", mounts, root, "unshare", f"--root={root}", f"--wd={process['cwd']}", *user]
    entrypoint, *serve = process["args"]
    variables = dict(entry.split("=", 1) for entry in process["env"])
    runs_a_scheduled_job(
        [*enter, entrypoint], serve, **variables, PUNCTUAL_ADMIN_TOKEN_FILE="/tmp/admin-token", PUNCTUAL_TOKEN=TOKEN
    )


@pytest.fixture(scope="module")
def venv(release, tmp_path_factory):
    """A new environment with the server's and the client's wheel, installed without an index."""
    folder = tmp_path_factory.mktemp("venv")
    output(sys.executable, "-m", "venv", "--without-pip", folder)
    wheels = release("punctual_server-*.whl"), release("punctual_client-*.whl")
    output(sys.executable, "-m", "pip", "--python", folder / "bin/python", "install", "--no-index", *wheels)
    return folder


def test_the_wheel_runs_a_scheduled_job(venv):
    runs_a_scheduled_job([venv / "bin/punctual"], ["serve", "--dev"])


def test_the_wheel_gives_pytest_a_node(venv):
    shutil.copy(Path(__file__).with_name("fixture_example.py"), "test_example.py")
    # The path lends the new environment this pytest. The other variables must not reach the node or the client.
    env = {"PYTHONPATH": str(Path(pytest.__file__).parent.parent), "PUNCTUAL_PEERS": "nonsense", "PUNCTUAL_TOKEN_FILE": "absent"}
    assert "4 passed" in output(venv / "bin/python", "-m", "pytest", "-q", "--basetemp", "temp", env=env)


def test_the_bill_of_materials_is_valid_and_lists_what_is_shipped(release):
    text = release("*.cdx.json").read_text()
    assert JsonStrictValidator(SchemaVersion.V1_5).validate_str(text) is None
    names = {component["name"] for component in json.loads(text)["components"]}
    assert {"openraft", "librocksdb-sys", "rustls", "libc6", "ca-certificates"} <= names
    assert "proptest" not in names
    assert len({"libcxx", "libstdc++6"} & names) == 1
