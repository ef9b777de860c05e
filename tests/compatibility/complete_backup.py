"""A release restores the data of a complete backup, and `age` decrypts the rest. Usage: complete_backup.py OLD NEW"""

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node import free_port


def run(binary: str, home: Path, *words: str | Path) -> bytes:
    return subprocess.check_output([binary, *words], env={"PUNCTUAL_HOME": str(home), "PUNCTUAL_REQUEST_TIMEOUT": "2m"})


def init(binary: str, home: Path, *words: str | Path) -> bytes:
    return run(
        binary, home, "init", "--address", "127.0.0.1", "--port", str(free_port()), "--peer-port", str(free_port()), *words
    )


@contextmanager
def serving(binary: str, home: Path) -> Iterator[None]:
    with subprocess.Popen([binary, "serve", "--config", home / "punctual.toml"], stderr=subprocess.DEVNULL) as node:
        try:
            # Wait until the node has started. `queue list` waits for that, but `backup create` does not.
            run(binary, home, "queue", "list")
            yield
        finally:
            node.kill()


def main(old: str, new: str, folder: Path) -> None:
    if subprocess.run([old, "init", "--help"], capture_output=True, check=False).returncode:
        print("this release has no `init`")
        return
    home, backup = folder / "node", folder / "backup.tar"
    init(old, home)
    with serving(old, home):
        run(old, home, "schedule", "put", "precious", "--every", "365d")
        level = json.loads(run(old, home, "backup", "create", folder / "plain", "-o", "json"))["feature_level"]
    config = home / "punctual.toml"
    config.write_text(f"feature_level_max = {level}\n{config.read_text()}")
    key = json.loads(run(new, home, "init", "--backups", "-o", "json"))["recovery_key"]
    with serving(new, home):
        backup.write_bytes(run(new, home, "backup", "create", "-"))
        directory = json.loads(run(old, home, "backup", "create", folder / "complete", "-o", "json"))["path"]
    (folder / "key").write_text(key)
    for name, source in {"from-tar": backup, "from-directory": directory}.items():
        run(new, home, "backup", "verify", source, "--recovery-key-file", folder / "key")
        init(old, folder / name, "--restore", source)
        with serving(old, folder / name):
            run(old, folder / name, "schedule", "get", "precious")
            (folder / "again.tar").write_bytes(run(old, folder / name, "backup", "create", "-"))
        run(old, folder / name, "backup", "restore", folder / "again.tar", "--dev", "--data-dir", folder / f"{name}-again")
    with serving(old, home):
        run(old, home, "schedule", "get", "precious")
    print("the release restores the data of a complete backup, and still runs the node that took it")

    if not shutil.which("age"):
        print("skipped: decrypting with `age`, which is not installed")
        return
    script = 'cut -d. -f1 key | age -d -i - "$0/state/recovery.age" | tar -xO authority.pem'
    assert subprocess.check_output(["sh", "-c", script, directory], cwd=folder) == (home / "authority.pem").read_bytes()
    print("age decrypts the authority")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(str(Path(sys.argv[1]).resolve()), str(Path(sys.argv[2]).resolve()), Path(temporary))
