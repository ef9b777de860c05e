"""Takes commands and examples from the manual, and runs them as a reader would."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from commands import eventually, output

CHECKOUT = Path(__file__).resolve().parents[3]
TOOLS = Path(os.environ.get("RELEASE_TOOLS", CHECKOUT / "target/release-tools"))
GUIDE = "docs/guides/install.md"
# The type of the fixture `release`.
Finder = Callable[[str], Path]


def blocks(page: str | Path, language: str) -> list[str]:
    return re.findall(rf"(?s)```{language}\n(.*?)```", (CHECKOUT / page).read_text())


def examples(guide: str, heading: str) -> list[str]:
    """The code blocks below a heading, with continued lines joined."""
    section = (CHECKOUT / f"docs/guides/{guide}.md").read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"(?s)```\w+\n(.*?)```", section.replace("\\\n", ""))


def command(page: str, start: str) -> str:
    """The last piece of code on the line that starts with the text."""
    (line,) = [line for line in (CHECKOUT / page).read_text().splitlines() if line.startswith(start)]
    return line.split("`")[-2]


def shell(script: str, **variables: str) -> str:
    """Runs a script, and ends whatever it left in the background."""
    with tempfile.TemporaryFile("w+") as log:
        env = {**os.environ, **variables}
        bash = subprocess.Popen(
            ["bash", "-ec", script], env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                bash.wait(1200)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(bash.pid, signal.SIGKILL)
        # Dying processes share the file's offset, so it cannot be used for reading.
        printed = os.pread(log.fileno(), os.fstat(log.fileno()).st_size, 0).decode(errors="replace")
        assert bash.wait() == 0, f"{script}\n{printed}"
        return printed


def free_address() -> str:
    """A closed connection keeps the port from other callers for a minute (TIME_WAIT), but a server can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return f"127.0.0.1:{probe.getsockname()[1]}"


@contextlib.contextmanager
def serving(address: str, *arguments: str | Path) -> Iterator[None]:
    process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL)

    def is_listening() -> bool:
        assert process.poll() is None, f"{arguments[0]} has stopped"
        host, port = address.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    try:
        eventually(is_listening, f"{arguments[0]} listens")
        yield
    finally:
        process.kill()
        process.wait()


def with_node(release: Finder, script: str) -> str:
    """Runs a script against a new node from the release's archive."""
    address = free_address()
    with tempfile.TemporaryDirectory() as box:
        output("tar", "-C", box, "--strip-components=1", "-xzf", release("*-linux.tar.gz"))
        with serving(address, f"{box}/punctual", "serve", "--dev", "--listen", address, "--data-dir", f"{box}/data"):
            return shell(script, PUNCTUAL_SERVER=f"http://{address}")


def in_venv(script: str) -> str:
    """Makes the script run in a new virtual environment, which borrows pip because installing it is slow."""
    output(sys.executable, "-m", "venv", "--without-pip", ".venv")
    return f'source .venv/bin/activate\npip() {{ "{sys.executable}" -m pip --python .venv/bin/python "$@"; }}\n{script}'


def npm_tool(package: str) -> Path:
    """Installs NAME@MAJOR once, and returns the folder with its programs."""
    programs = TOOLS / package / "node_modules/.bin"
    if not programs.exists():
        output("npm", "install", "--prefix", TOOLS / package, "--no-audit", "--no-fund", package)
    return programs


def commit_checkout(folder: Path) -> str:
    """Makes a complete repository of the files as they are now, because the checkout may be shallow or have changes."""
    script = """git init --quiet "$TO"; cd "$FROM"
        git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC "$TO"
        cd "$TO"; git add --all
        git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit --quiet --message test"""
    shell(script, FROM=str(CHECKOUT), TO=str(folder))
    return str(output("git", "-C", folder, "rev-parse", "HEAD")).strip()


def python_runs_a_job(release: Finder) -> None:
    tasks, caller = blocks("clients/python/README.md", "python")[:2]
    Path("tasks.py").write_text(tasks)
    Path("caller.py").write_text(caller)
    # In a shared output, the worker's log could split the printed line.
    log = with_node(release, ".venv/bin/python -m punctual worker tasks:app & .venv/bin/python caller.py >printed")
    assert Path("printed").read_text() == "succeeded {'sent': True}\n", log


def typescript_runs_a_job(release: Finder) -> None:
    Path("main.mts").write_text(blocks("clients/typescript/README.md", "ts")[0])
    assert "{ sent: true }" in with_node(release, """node main.mts; node -e 'require("punctual/testing")'""")


def go_runs_a_job(release: Finder, module: Path) -> None:
    Path("main.go").write_text(blocks(module.resolve() / "README.md", "go")[0])
    # The library's own tests have compiled the standard library into this cache.
    cache = os.environ.get("GOCACHE", TOOLS.resolve().parent / "clients-go")
    assert "sent to ann@example.com" in with_node(release, f'GOCACHE="{cache}" GOPROXY=off CGO_ENABLED=0 go run .')
