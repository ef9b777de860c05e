"""Starts servers and drivers for the comparisons, and reads their CPU time."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

SAMPLE_SECONDS = 0.02
PATIENCE_SECONDS = 60.0
# Not /tmp, which is often in memory, where a sync costs nothing.
DISK = "/var/tmp"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PUNCTUAL_", "PG"))}

Result = dict[str, Any]


def log(message: str) -> None:
    sys.stderr.write(f"{time.strftime('%T')} {message}\n")


def exit_on_sigterm() -> None:
    """Turns SIGINT, SIGTERM and SIGHUP into a quiet exit, so that they end the servers and drivers too."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda received, _: sys.exit(128 + received))


def digest(binary: str) -> str:
    return hashlib.sha256(Path(binary).read_bytes()).hexdigest()[:16]


@contextlib.contextmanager
def started(
    command: list[str], environment: dict[str, str], directory: str, **options: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in its own process group, and shows its output if the measurement fails."""
    with tempfile.TemporaryFile() as log:
        options = {"stdout": log, "stderr": log, **options}
        process = subprocess.Popen(command, env=environment, cwd=directory, start_new_session=True, **options)
        try:
            yield process
        except Exception:
            log.seek(0)
            sys.stderr.write(f"output of {' '.join(command)}:\n{log.read()[-4_000:].decode(errors='replace')}\n")
            raise
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def output_of(command: list[str], environment: dict[str, str]) -> str:
    with started(command, environment, ".", stdout=subprocess.PIPE) as process:
        output = process.communicate()[0].decode()
        if process.returncode != 0:
            raise RuntimeError(f"{' '.join(command)} failed\n{output}")
    return output


def bench(arguments: str, binary: str, keep: Path | None = None) -> list[Result]:
    """Runs the load generator of scripts/bench against the server `binary`, and returns its results."""
    command = [os.environ["BENCH_BIN"], *arguments.split(), *([f"--keep={keep.resolve()}"] if keep else [])]
    with tempfile.TemporaryDirectory(dir=DISK) as directory:
        output = output_of(command, {**ENVIRONMENT, "PUNCTUAL_BIN": binary, "TMPDIR": directory})
    results = [json.loads(line) for line in output.splitlines()]
    return [{key: result[key] for key in result if key not in ("settings", "machine")} for result in results]


def free_ports(count: int) -> list[int]:
    """Returns free ports.

    A closed connection (TIME_WAIT) keeps each from other callers for a minute, but a server can bind it.
    """
    ports = []
    for _ in range(count):
        with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
            probe.accept()[0].close()
            ports.append(probe.getsockname()[1])
    return ports


def redis_command(installed: Path, port: int) -> list[str]:
    settings = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always --save"
    return [str(installed / "redis-server"), *settings.split(), ""]


def wait_for_port(port: int, server: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return
        time.sleep(SAMPLE_SECONDS)
    raise RuntimeError("the server did not start")


def cpu_clock(pid: int) -> float:
    """The exact CPU time of one process in seconds. Its clock's id is the one that clock_getcpuclockid(3) returns."""
    return time.clock_gettime(-8 * pid - 6)


def cpu_seconds(pids: list[int]) -> float:
    """CPU time of these processes and their children, ended ones too. PostgreSQL has a child for each connection."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            # proc(5): after the name come the state and the parent; fields 14 to 17 are the own and the children's times.
            fields = path.read_text().rpartition(")")[2].split()
            if int(path.parent.name) in pids or int(fields[1]) in pids:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")
