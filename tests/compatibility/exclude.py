"""Removes the tests that no longer apply from a copy of a release: python3 exclude.py RELEASE LIBRARY FOLDER.

RELEASE/excluded.toml lists them. LIBRARY is `released` or `current`.
"""

import re
import sys
import tomllib
from pathlib import Path


def replaced(source: str, start: str, instead: str) -> str:
    """Replaces the statement that begins with `start`, including its decorators and its indented and closing lines."""
    pattern = rf"^(?:@.*\n(?:[ )].*\n)*)*([ \t]*){re.escape(start)}.*\n(?:\n*\1[ \t)\]}}].*\n)*"
    rest, count = re.compile(pattern, re.MULTILINE).subn(lambda found: f"{found[1]}{instead}\n", source)
    if count != 1:
        sys.exit(f"error: {count} statements begin with {start!r}; correct its entry in excluded.toml")
    return rest


def main() -> None:
    release, library, folder = sys.argv[1:]
    listed = Path(__file__).parent / release / "excluded.toml"
    for entry in tomllib.loads(listed.read_text())["exclude"] if listed.exists() else []:
        if library == "current" or entry.get("server"):
            path = Path(folder, entry["file"])
            path.write_text(replaced(path.read_text(), entry["start"], entry.get("instead", "")))
            print(f"excluded from {entry['file']}: {entry['start']}\n  {entry['reason']}")


if __name__ == "__main__":
    main()
