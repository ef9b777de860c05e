"""Boots the Debian guest of scripts/lib/debian-guest in QEMU, and runs commands in it. The guest has no network card."""

from __future__ import annotations

import base64
import os
import socket
import subprocess
import tarfile
from pathlib import Path

# These only detect a hang: an emulated CPU on a busy machine is very slow.
CONDITION_SECONDS = 600
COMMAND_SECONDS = 1200
# With random addresses, QEMU would translate a program again at each start.
KERNEL_OPTIONS = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 mitigations=off no_timer_check norandmaps"


class Guest:
    def __init__(self, folder: Path, files: list[Path]) -> None:
        """Starts to boot. The files are a tar archive on the second disk, /dev/nvme0n2."""
        image = Path(os.environ["DEBIAN_GUEST"])
        with tarfile.open(folder / "files.tar", "w") as archive:
            for file in files:
                archive.add(file, file.name)
        self.console = folder / "console.log"
        self.serial, other_end = socket.socketpair()
        self.serial.settimeout(COMMAND_SECONDS)
        self.lines = self.serial.makefile("rb")
        options = [
            # Some virtual machines have /dev/kvm, but a guest inside them never boots. Emulation works everywhere.
            ("-accel", "tcg"),
            # The oldest CPU that the install guide allows.
            ("-cpu", "Westmere"),
            ("-m", "2G"),
            ("-nic", "none"),
            ("-display", "none"),
            # The firmware of an unpacked QEMU.
            *(("-L", f"{os.environ['QEMU_UNPACKED']}/usr/share/{name}") for name in ("qemu", "seabios")),
            ("-kernel", f"{image}/kernel"),
            ("-append", KERNEL_OPTIONS),
            ("-drive", f"id=root,file={image}/disk,format=raw,if=none,snapshot=on"),
            ("-drive", f"id=files,file={folder}/files.tar,format=raw,if=none"),
            ("-device", "nvme,serial=guest"),
            ("-device", "nvme-ns,drive=root"),
            ("-device", "nvme-ns,drive=files"),
            ("-serial", f"file:{self.console}"),
            ("-chardev", f"socket,id=shell,fd={other_end.fileno()}"),
            ("-serial", "chardev:shell"),
        ]
        # QEMU ends with the test, even if the test is killed.
        command = ["setpriv", "--pdeathsig=KILL", "qemu-system-x86_64", "-nodefaults"]
        command += [word for option in options for word in option]
        with other_end:
            self.qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[other_end.fileno()])

    def read_line(self) -> bytes:
        try:
            line = self.lines.readline()
        except OSError:
            line = b""
        assert line, f"the guest does not respond:\n{self.console.read_text(errors='replace')}"
        return line

    def wait_for_boot(self) -> None:
        while not self.read_line().endswith(b"ready\n"):
            pass
        self.run("systemctl is-system-running --wait || { systemctl --failed; false; }")

    def run(self, script: str) -> str:
        """Runs a script as root, which must succeed. Returns its standard output and standard error."""
        encoded = base64.b64encode(script.encode()).decode()
        start = f'bash -eo pipefail -c "$(base64 -d <<<{encoded})" </dev/null >/run/printed 2>&1'
        self.serial.sendall(f'cd; {start}; echo "$? $(base64 -w0 /run/printed)"\n'.encode())
        status, _, response = self.read_line().partition(b" ")
        printed = base64.b64decode(response).decode(errors="replace").strip()
        assert status == b"0", f"{script}\n{printed}"
        return printed

    def wait_until(self, condition: str) -> None:
        self.run(f"until {condition}; do ((SECONDS < {CONDITION_SECONDS})); sleep 2; done")

    def reboot_with(self, command: str) -> None:
        self.serial.sendall(f"{command}\n".encode())
        self.wait_for_boot()

    def close(self) -> None:
        self.qemu.kill()
        self.qemu.wait()
        self.lines.close()
        self.serial.close()
