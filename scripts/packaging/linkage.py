"""Reads what a binary needs from the system that runs it.

`linkage.py BINARY` prints the oldest glibc that runs a Linux binary, or nothing if glibc is not its only requirement.
"""

from __future__ import annotations

import os
import platform
import re
import subprocess
import sys

GLIBC_LIBRARY = re.compile(r"(lib(c|m|dl|pthread|rt|util)|ld-linux-[\w-]+)\.so\.\d")
# pip accepts no older tag on arm64.
OLDEST_MANYLINUX = (2, 17)


def inspect(*command: str) -> str:
    return subprocess.check_output(command, env={**os.environ, "LC_ALL": "C"}, text=True)


def needed_libraries(binary: str) -> list[str]:
    return re.findall(r"\(NEEDED\).*\[(.+)\]", inspect("readelf", "--dynamic", binary))


def oldest_glibc(binary: str) -> tuple[int, int] | None:
    """None if the binary is static, or needs more than the numbered symbols of glibc."""
    libraries = needed_libraries(binary)
    if not libraries or not all(map(GLIBC_LIBRARY.fullmatch, libraries)):
        return None
    versions = [OLDEST_MANYLINUX]
    for name in re.findall(r"Name: (\S+) +Flags:", inspect("readelf", "--version-info", binary)):
        numbered = re.match(r"GLIBC_(\d+)\.(\d+)", name)
        if not numbered:
            return None
        versions.append((int(numbered[1]), int(numbered[2])))
    return max(versions)


def wheel_platform(binary: str) -> str:
    """The platform tag for a binary that runs on this machine."""
    if platform.system() == "Darwin":
        major, minor = map(int, re.findall(r"minos (\d+)\.(\d+)", inspect("otool", "-l", binary))[0])
        # pip knows only the major versions of macOS 11 and later.
        return f"macosx_{major + (minor > 0)}_0_{platform.machine()}"
    if glibc := oldest_glibc(binary):
        return f"manylinux_{glibc[0]}_{glibc[1]}_{platform.machine()}"
    # This tag promises nothing about other machines. pip installs such a file, but PyPI rejects it.
    return f"linux_{platform.machine()}"


if __name__ == "__main__":
    sys.stdout.write(".".join(map(str, oldest_glibc(sys.argv[1]) or ())))
