"""Runs one crontab under Debian's cron, under `punctual cron`, and imported for a host's worker."""

import contextlib
import errno
import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# The check has a network of its own, so every port is free.
WEBHOOK_PORT = 7000
PORTS = itertools.count(WEBHOOK_PORT + 1)
MIB = 1 << 20

RUNNER_OPTIONS = "--notify-problems --follow-clock"
WORKER_OPTIONS = "--survive-outage 30m"
ALERT_OPTIONS = "--channel ops --problems --cluster --recommended"


@dataclass(frozen=True)
class Programs:
    cron: Path
    faketime: Path
    punctual: Path
    before_upgrade: Path


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 180
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.25)


def with_descendants(pids: set[int]) -> set[int]:
    found = set(pids)
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) in pids:
                found.add(int(stat.parent.name))
    return found if found == pids else with_descendants(found)


class Scheduler(ABC):
    """An installation with its own directory, disk and wall clock."""

    def __init__(self, directory: Path, programs: Programs, *, fake_clock: bool, outdated: bool) -> None:
        self.directory, self.programs = directory, programs
        self.disk, self.crontab = directory / "disk", directory / "etc/crontab"
        self.address = f"127.0.0.1:{next(PORTS)}"
        self.webhook = f"http://127.0.0.1:{WEBHOOK_PORT}/{directory.name}"
        self.env = {"PATH": os.environ["PATH"], "TZ": "UTC", "HOME": str(directory)}
        self.disk.mkdir(parents=True)
        self.crontab.parent.mkdir()
        for name in ("log", "finished", "etc/crontab"):
            (directory / name).touch()
        # Cron reloads a crontab only if its modification time has changed by a whole second.
        os.utime(self.crontab, (time.time() - 60,) * 2)
        self.run("mount -t tmpfs -o size=8g,mode=755 none disk")
        (directory / "punctual").hardlink_to(programs.before_upgrade if outdated else programs.punctual)
        if fake_clock:
            self.set_clock(0)
            self.env |= {
                "LD_PRELOAD": str(programs.faketime),
                "FAKETIME_TIMESTAMP_FILE": str(directory / "clock"),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
                "DONT_FAKE_MONOTONIC": "1",
                "NO_FAKE_STAT": "1",
            }
        self.daemon = self.start()

    def spawn(self, command: str) -> subprocess.Popen[bytes]:
        """Starts a command. Only its standard error goes to the log, because problems must appear there."""
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(
                ["sh", "-c", f"exec {command}"],
                cwd=self.directory,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=log,
            )

    def run(self, command: str) -> None:
        if status := self.spawn(command).wait(180):
            raise RuntimeError(f"{command} exited with {status}:\n{self.log()}")

    def log(self) -> str:
        """Standard error, and the notifications that were delivered."""
        return (self.directory / "log").read_text()

    def finished(self) -> Counter[str]:
        return Counter((self.directory / "finished").read_text().split())

    def write(self, path: Path, text: str) -> None:
        draft = self.directory / "draft"
        draft.write_text(text)
        draft.replace(path)

    @abstractmethod
    def start(self) -> subprocess.Popen[bytes]:
        """Starts the process that decides when jobs run."""

    def stop(self) -> None:
        self.daemon.terminate()
        self.daemon.wait(180)

    def load(self, jobs: str) -> None:
        self.jobs = jobs
        self.write(self.crontab, f"DIRECTORY={self.directory}\n{jobs}")

    def edit(self) -> None:
        self.load(self.jobs.replace("before-edit", "after-edit"))

    def restart(self) -> None:
        self.stop()
        self.daemon = self.start()

    def kill(self) -> None:
        self.daemon.kill()
        self.restart()

    def upgrade(self) -> None:
        (self.directory / "punctual").unlink()
        (self.directory / "punctual").hardlink_to(self.programs.punctual)
        self.restart()

    def reboot_server(self, seconds: int) -> None:
        """Only a host's worker depends on another machine."""
        time.sleep(seconds)

    def pids(self) -> set[int]:
        return {self.daemon.pid}

    def suspend(self, seconds: int) -> None:
        pids = with_descendants(self.pids())
        for number, pause in ((signal.SIGSTOP, seconds), (signal.SIGCONT, 0)):
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            time.sleep(pause)

    def set_clock(self, offset: int) -> None:
        self.write(self.directory / "clock", f"{offset:+}\n")

    def leave_free(self, size: int) -> None:
        self.run(f"mount -o remount,size={shutil.disk_usage(self.disk).used + size} disk")

    def fill_disk(self, seconds: int) -> None:
        """Keeps the disk full, as a runaway log does."""
        self.leave_free(MIB)
        end = time.monotonic() + seconds
        with (self.disk / "filler").open("wb", buffering=0) as filler:
            while time.monotonic() < end:
                try:
                    filler.write(bytes(MIB))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    time.sleep(0.25)
        self.leave_free(8192 * MIB)


class Cron(Scheduler):
    """Debian's cron, which sees none of the machine's crontabs."""

    def start(self) -> subprocess.Popen[bytes]:
        for name in ("etc/pam.d", "etc/cron.d", "disk/cron/crontabs"):
            (self.directory / name).mkdir(parents=True, exist_ok=True)
        for name in ("passwd", "group"):
            shutil.copy(f"/etc/{name}", self.directory / "etc")
        rules = (f"{kind} required pam_permit.so\n" for kind in ("auth", "account", "session"))
        self.write(self.directory / "etc/pam.d/cron", "".join(rules))
        mounts = "mount -t tmpfs none /run; mount --bind disk /var/spool; mount --bind etc /etc"
        return self.spawn(f"unshare --mount sh -ec '{mounts}; exec \"$0\" -f -L 0' '{self.programs.cron}'")


class Runner(Scheduler):
    """`punctual cron` with its embedded node."""

    def start(self) -> subprocess.Popen[bytes]:
        usage = subprocess.check_output([self.directory / "punctual", "cron", "--help"], text=True)
        # The release before an upgrade may lack an option.
        options = " ".join(option for option in RUNNER_OPTIONS.split() if option in usage)
        loads = self.log().count("loaded")
        daemon = self.spawn(
            f"./punctual cron etc/crontab --flavour debian --quiet --data-dir disk/data --listen {self.address}"
            f" --notify {self.webhook} {options}"
        )
        wait_until("the crontab to be loaded", lambda: self.log().count("loaded") > loads)
        return daemon


class Host(Scheduler):
    """A single server, and a host's worker with the flags of the packaged service."""

    WORKER = (
        "./worker worker --host db1 --queue cron-db1 --run-payload-commands --kind command --users '*'"
        f" --drain-timeout 10m {WORKER_OPTIONS}"
    )
    worker = 0

    def start(self) -> subprocess.Popen[bytes]:
        self.write(self.directory / "token", "punctual_" + "0123456789abcdef" * 4)
        self.write(self.directory / "node.toml", 'admin_token_file = "token"\nhttp_calls.private_networks = true\n')
        self.env |= {"PUNCTUAL_SERVER": f"http://{self.address}", "PUNCTUAL_TOKEN_FILE": "token"}
        server = self.spawn(f"./punctual serve -c node.toml --data-dir disk/data --listen {self.address} --log-level warn")
        wait_until("the server", lambda: self.spawn("./punctual schedule list 2>&1").wait() == 0)
        if not self.worker:
            self.run(f"./punctual channel put ops --type webhook --url {self.webhook}")
            is_old = not (self.directory / "punctual").samefile(self.programs.punctual)
            options = ALERT_OPTIONS.removesuffix(" --recommended") if is_old else ALERT_OPTIONS
            self.run(f"./punctual tenant notify default {options}")
            (self.directory / "worker").hardlink_to(self.programs.punctual)
            self.env["STATE_DIRECTORY"] = str(self.disk)
            self.worker = self.spawn(self.WORKER).pid
        return server

    def load(self, jobs: str) -> None:
        super().load(jobs)
        # If the import fails, the comparison shows the missing jobs.
        self.spawn("./punctual import crontab etc/crontab --flavour debian --queue cron-db1 --prune --apply").wait()

    def restart(self) -> None:
        """Restarts the server, and reloads the worker as `systemctl reload` does."""
        super().restart()
        self.run(f"./worker worker replace {self.worker} -- {self.WORKER}")
        self.worker = int(re.findall(r"process (\d+) replaces", self.log())[-1])

    def upgrade(self) -> None:
        (self.directory / "worker").unlink()
        (self.directory / "worker").hardlink_to(self.programs.punctual)
        super().upgrade()

    def kill(self) -> None:
        os.kill(self.worker, signal.SIGKILL)
        # The unit's RestartSec.
        time.sleep(5)
        self.worker = self.spawn(self.WORKER).pid

    def reboot_server(self, seconds: int) -> None:
        self.stop()
        time.sleep(seconds)
        self.daemon = self.start()

    def pids(self) -> set[int]:
        return {self.daemon.pid, self.worker}
