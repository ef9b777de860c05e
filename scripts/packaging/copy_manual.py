"""Copies the manual, the licences and every file that the manual links to: copy_manual.py FOLDER.

The files keep their paths, so that the links work without a checkout.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
START = ("docs", "README.md", "ARCHITECTURE.md", "CHANGELOG.md", "STORAGE.md", "LICENSE-APACHE", "LICENSE-MIT")
RELATIVE_LINK = re.compile(r'(?:\]\(|src(?:set)?=")([^)"#:\s]+)[)"#]')


def manual_files() -> set[str]:
    # A linked folder can contain ignored files, such as installed packages.
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=CHECKOUT)
    sources = {name for name in listed.decode().split("\0") if (CHECKOUT / name).is_file()}
    found: set[str] = set()
    targets = set(START)
    while targets:
        folders = tuple(f"{target}/" for target in targets)
        new = {name for name in sources - found if name in targets or name.startswith(folders)}
        found |= new
        targets = {
            os.path.normpath(Path(page).parent / link)
            for page in new
            if page.endswith(".md")
            for link in RELATIVE_LINK.findall((CHECKOUT / page).read_text(encoding="utf-8"))
        }
    return found


def main(folder: str) -> None:
    for name in manual_files():
        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(CHECKOUT / name, Path(folder, name))


if __name__ == "__main__":
    main(*sys.argv[1:])
