"""Runs programs as the root of new user, mount, network, PID, UTS and IPC namespaces.

That root is an unprivileged user outside, so the kernel lets it change none of the machine's mounts, cgroups or firewall
rules. Its network has only a loopback device. All its processes end with the process that opened the sandbox.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
# The user and group outside that are root inside.
OUTER_ID = 1_870_000_000
NODE_IP = "10.99.0.1"
SERVICE_RANGE = "10.96.0.0/24"

# The tools may be in a home directory that the unprivileged user cannot enter, so the real root mounts them first.
# The shell then waits until its ids have been mapped.
OUTER_SCRIPT = """
mount --bind -o ro "$1" tools
exec unshare --user --keep-caps --mount --net --pid --uts --ipc --fork --kill-child \
  sh -c 'echo created; read -r _; exec setpriv --reuid=0 --regid=0 --clear-groups bash -ec "$0"' "$2"
"""
# The first process. Bash reaps orphans while `cat` waits for the end of its input.
INNER_SCRIPT = f"""
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
for folder in lib log cache tmp; do mkdir -p var/$folder; mount --bind var/$folder /var/$folder; done
mount --make-rshared /
hostname node
ip link set lo up
ip address add {NODE_IP}/32 dev lo
ip route add {SERVICE_RANGE} dev lo src {NODE_IP}
echo 1 >/proc/sys/net/ipv4/ip_forward
# These kernel features are needed later. A machine that lacks one cannot run the node.
ip link add probe type veth peer name probe-peer
ip link delete probe
iptables --table nat --list >/dev/null
mkdir -p probe/{{lower,upper,work,merged}}
mount -t overlay overlay -o lowerdir=probe/lower,upperdir=probe/upper,workdir=probe/work probe/merged
echo ready
cat
exit
"""


class UnsupportedMachineError(Exception):
    """The kernel does not allow the sandbox."""


def until(what: str, look: Callable[[], T | None], seconds: float = 120) -> T:
    deadline = time.monotonic() + seconds
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)
    return found


class Sandbox:
    def __init__(self, directory: Path, tools: Path) -> None:
        self.directory, self.tools = directory, tools
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.first: subprocess.Popen[str] | None = None

        def inside(*patterns: str) -> str:
            found = [path for pattern in patterns for path in sorted(tools.glob(pattern))]
            return ":".join(str(directory / "tools" / path.relative_to(tools)) for path in found)

        # Programs get only this environment. Without the user's variables, none can contact another cluster.
        self.environment = {
            "PATH": f"{directory}/bin:{inside('debian/*/usr/*bin')}:/usr/sbin:/usr/bin:/sbin:/bin:{inside('conda/bin')}",
            "LD_LIBRARY_PATH": inside("debian/*/usr/lib/*-linux-gnu", "debian/*/lib/*-linux-gnu"),
            "XTABLES_LIBDIR": inside("debian/iptables/usr/lib/*/xtables"),
            "HOME": str(directory),
            "TMPDIR": str(directory / "tmp"),
        }

    def folder(self, name: str) -> Path:
        """Creates a folder that programs inside may write to."""
        path = self.directory / name
        path.mkdir(parents=True)
        os.chown(path, OUTER_ID, OUTER_ID)
        return path

    def open(self) -> None:
        """Creates the namespaces. The calling thread, and those that it starts later, move into the sandbox's network."""
        try:
            os.chown(self.directory, OUTER_ID, OUTER_ID)
        except OSError as error:
            raise UnsupportedMachineError(f"the user id {OUTER_ID} is not available: {error}") from error
        for name in ("tools", "bin", "tmp", "log"):
            self.folder(name)
        for name in ("iptables", "iptables-save", "iptables-restore"):
            (self.directory / "bin" / name).symlink_to("../tools/debian/iptables/usr/sbin/xtables-nft-multi")
        command = ["unshare", "--mount", "sh", "-ec", OUTER_SCRIPT, "sh", str(self.tools), INNER_SCRIPT]
        pipe = subprocess.PIPE
        self.first = first = subprocess.Popen(
            command, cwd=self.directory, env=self.environment, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
        )
        assert first.stdin and first.stdout
        if (line := first.stdout.readline()) != "created\n":
            raise UnsupportedMachineError(line.strip())
        try:
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{first.pid}/{name}").write_text(f"0 {OUTER_ID} 65536")
        except OSError as error:
            raise UnsupportedMachineError(f"user ids cannot be mapped: {error}") from error
        print(file=first.stdin, flush=True)
        printed: list[str] = []
        while (line := first.stdout.readline()) != "ready\n":
            if not line:
                raise UnsupportedMachineError(" ".join(printed))
            printed.append(line.strip())
        with Path(f"/proc/{first.pid}/ns/net").open() as network:
            if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), 0):
                raise UnsupportedMachineError(f"setns: {os.strerror(ctypes.get_errno())}")

    def close(self) -> None:
        if self.first and self.first.stdin:
            with contextlib.suppress(BrokenPipeError):
                self.first.stdin.close()
            self.first.wait()

    def entry(self, **environment: str) -> list[str]:
        """The words that make the following command run inside."""
        assert self.first and self.first.poll() is None, "the sandbox is closed"
        namespaces = (
            f"--target={self.first.pid} --user --mount --net --uts --ipc --pid=/proc/{self.first.pid}/ns/pid_for_children"
        )
        variables = [f"{name}={value}" for name, value in (self.environment | environment).items()]
        return ["nsenter", *namespaces.split(), "env", "-i", f"--chdir={self.directory}", *variables]

    def spawn(self, name: str, *command: str, **environment: str) -> None:
        """Starts a program, whose output goes to log/NAME."""
        with (self.directory / "log" / name).open("ab") as log:
            words = [*self.entry(**environment), *command]
            self.processes[name] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def log(self, name: str) -> str:
        return (self.directory / "log" / name).read_text()

    def kill(self, name: str, number: int = signal.SIGKILL) -> int:
        """Sends a signal to a program, and returns its exit status."""
        process = self.processes[name]
        # The program is the child of nsenter, which passes on its status but no signals.
        command = ["pkill", f"-{number:d}", "--parent", str(process.pid)]
        until(f"a signal to reach {name}", lambda: process.poll() is not None or not subprocess.call(command))
        return process.wait(60)

    def run(self, *command: str, stdin: str = "", status: int | None = 0, **environment: str) -> str:
        """Returns a program's output. If it should fail, that includes standard error."""
        words = [*self.entry(**environment), *command]
        done = subprocess.run(words, input=stdin, text=True, capture_output=True, timeout=900, check=False)
        assert status in (None, done.returncode), f"{command} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + (done.stderr if status else "")
