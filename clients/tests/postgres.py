"""A real PostgreSQL, and a PgBouncer in front of it."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from test_rules import PATIENCE, free_address, until


def free_port():
    return free_address().rpartition(":")[2]


class Postgres:
    def __enter__(self):
        self._programs, self.port = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent, free_port()
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        # Not under pytest's directory, which the user postgres cannot enter. PostgreSQL does not run as root.
        self._data = tempfile.TemporaryDirectory()
        self._place: dict[str, Any] = {"cwd": self._data.name, "user": "postgres" if os.geteuid() == 0 else None}
        if self._place["user"]:
            shutil.chown(self._data.name, "postgres")
        options = "--no-sync --auth trust --username postgres --encoding UTF8 --no-locale ."
        subprocess.run([self._programs / "initdb", *options.split()], check=True, stdout=subprocess.DEVNULL, **self._place)
        self._start()
        return self

    def __exit__(self, *_):
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()
        self._data.cleanup()

    def restart(self):
        self._process.send_signal(signal.SIGINT)
        self._process.wait(PATIENCE)
        self._start()

    @contextlib.contextmanager
    def pgbouncer(self):
        """Yields a URL whose clients all share one server connection, in transaction mode."""
        port = free_port()
        Path(self._data.name, "pool.ini").write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={self.port} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
            f"listen_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
        )
        process = subprocess.Popen([shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", "pool.ini"], **self._place)
        try:
            self._wait_for(port)
            yield self.url.replace(self.port, port)
        finally:
            process.kill()
            process.wait()

    def _start(self):
        options = "-D . -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c fsync=off -c shared_buffers=16MB"
        self._process = subprocess.Popen([self._programs / "postgres", *options.split(), "-p", self.port], **self._place)
        self._wait_for(self.port)

    def _wait_for(self, port):
        command = [self._programs / "pg_isready", "-q", "-h", "127.0.0.1", "-U", "postgres", "-p", port]
        until(lambda: subprocess.run(command).returncode == 0)
