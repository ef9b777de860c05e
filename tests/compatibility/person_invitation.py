"""A release either accepts a person's link, or cannot misuse it. Usage: person_invitation.py OLD NEW"""

import subprocess
import sys
import tempfile
from pathlib import Path

from complete_backup import init, run, serving


def fails(binary: str, home: Path, message: str, *words: str) -> None:
    done = subprocess.run([binary, *words], env={"PUNCTUAL_HOME": str(home)}, capture_output=True, text=True, check=False)
    if done.returncode == 0 or message not in done.stderr:
        sys.exit(f"{words[0]} should have failed with {message!r}: {done.stdout}{done.stderr}")


def has_command(binary: str, *words: str) -> bool:
    return subprocess.run([binary, *words, "--help"], capture_output=True, check=False).returncode == 0


def accepts_links(old: str, new: str, folder: Path) -> None:
    home = folder / "node"
    init(old, home)
    for name, server, client in (("ada", old, new), ("bo", new, old)):
        with serving(server, home):
            link = run(server, home, "invite", "person", name, "--role", "operator").decode().strip()
            run(client, folder / name, "join", link)
            # The first person's token must also work after the upgrade.
            for laptop in {"ada", name}:
                run(client, folder / laptop, "schedule", "list")
    print("the release and this build accept each other's links for people")


def rejects_links(old: str, new: str, folder: Path) -> None:
    home, laptop = folder / "node", folder / "laptop"
    invite = ("invite", "person", "ada", "--role", "operator")
    init(old, home)
    with serving(old, home):
        fails(new, home, "person", *invite)
    config = home / "punctual.toml"
    settings = config.read_text()
    config.write_text(f"feature_level_max = 6\n{settings}")
    with serving(new, home):
        fails(new, home, "upgrade_unfinished", *invite)
    config.write_text(settings)
    with serving(new, home):
        run(new, home, "cluster", "status")
        link = run(new, home, *invite).decode().strip()
        for invitation in (link, link.rsplit("/", 1)[1]):
            fails(old, laptop, "not a complete invitation", "join", invitation)
        run(old, folder / "host", "join", run(new, home, "invite", "host", "db1").decode().strip())
        run(new, laptop, "join", link)
        run(new, laptop, "schedule", "list")
    print("the release's join neither uses a person's invitation nor takes it for a node's, and still joins a host")


def main(old: str, new: str, folder: Path) -> None:
    if not has_command(old, "init"):
        print("this release has no `init`")
    elif has_command(old, "invite", "person"):
        accepts_links(old, new, folder)
    else:
        rejects_links(old, new, folder)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(str(Path(sys.argv[1]).resolve()), str(Path(sys.argv[2]).resolve()), Path(temporary))
