"""Runs a unit's ExecStart with its user, read-only file system and system call filter: run_unit.py ROOT UNIT.

It stands in for systemd, which needs a virtual machine. Run it as root, in a mount namespace of its own.
"""

import ctypes
import errno
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

SCMP_ACT_ALLOW, SCMP_ACT_ERRNO = 0x7FFF0000, 0x00050000


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def system_calls(name: str) -> set[str]:
    if not name.startswith("@"):
        return {name}
    lines = [line.strip() for line in run("systemd-analyze", "syscall-filter", name).splitlines()[1:]]
    return {call for line in lines if line and not line.startswith("#") for call in system_calls(line)}


def allow_only(calls: set[str]) -> None:
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(seccomp.seccomp_init(SCMP_ACT_ERRNO | errno.EPERM))
    for call in calls:
        # This fails for the calls of other architectures.
        seccomp.seccomp_rule_add(context, SCMP_ACT_ALLOW, seccomp.seccomp_syscall_resolve_name(call.encode()), 0)
    assert seccomp.seccomp_load(context) == 0


def main(root: str, path: str) -> None:
    unit: dict[str, list[str]] = defaultdict(list)
    for line in Path(root + path).read_text().splitlines():
        key, _, value = line.partition("=")
        unit[key] += value.split()
    calls: set[str] = set()
    for name in unit["SystemCallFilter"]:
        calls = calls - system_calls(name[1:]) if name.startswith("~") else calls | system_calls(name)
    assert (unit["ProtectSystem"], unit["PrivateTmp"]) == (["strict"], ["yes"])

    os.chroot(root)
    os.chdir("/")
    user, group = (int(run("id", flag, *unit["User"])) for flag in ("-u", "-g"))
    state = "/var/lib/" + unit["StateDirectory"][0]
    run("install", "-d", f"-o{user}", f"-g{group}", "-m", *unit["StateDirectoryMode"], state)
    for writable in [state, *unit["ReadWritePaths"]]:
        if not writable.startswith("-") or Path(writable[1:]).exists():
            run("mount", "--bind", writable.lstrip("-"), writable.lstrip("-"))
    run("mount", "-t", "tmpfs", "none", "/tmp")
    run("mount", "-o", "remount,bind,ro", "/")
    os.chdir(unit["WorkingDirectory"][0])
    os.umask(int(unit["UMask"][0], 8))
    os.setgroups([])
    os.setgid(group)
    os.setuid(user)
    allow_only(calls)
    os.execve(unit["ExecStart"][0], unit["ExecStart"], {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": state})


if __name__ == "__main__":
    main(*sys.argv[1:])
