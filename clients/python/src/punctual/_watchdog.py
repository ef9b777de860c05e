"""Kills the programs that a job has started, even if the worker itself is killed.

A shell waits on a pipe from the worker. When the pipe closes, it kills every process in the job's session. That includes
programs such as `timeout`, which leave the process group. Without /proc, it kills only the first process group.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys

_SCRIPT = """
trap '' HUP INT QUIT TERM
read -r line
kill -KILL "-$1"
for pass in 1 2 3 4 5 6 7 8 9 10; do
  found=
  for file in /proc/[0-9]*/stat; do
    read -r stat <"$file" || continue
    set -- "$1" ${stat##*) }
    [ "$5" = "$1" ] && kill -KILL "-$4" && [ "$2" != Z ] && found=yes
  done
  [ "$found" ] || break
done
"""


class Watchdog:
    """Watches the session of the process `leader`. It does nothing on systems without /bin/sh."""

    def __init__(self, leader: int | None) -> None:
        self._shell: subprocess.Popen[bytes] | None = None
        if sys.platform != "win32" and leader:
            with contextlib.suppress(OSError):
                self._shell = subprocess.Popen(
                    ["/bin/sh", "-c", _SCRIPT, "punctual-watchdog", str(leader)],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    start_new_session=True,
                )

    def kill_session(self) -> None:
        shell, self._shell = self._shell, None
        if shell:
            shell.communicate(b"\n")

    def dismiss(self) -> None:
        """Ends the watchdog, and leaves the session's processes running."""
        shell, self._shell = self._shell, None
        if shell:
            shell.kill()
            shell.communicate()
