"""Writes the published names and the repository's links into a copy of the sources: metadata.py VERSION COPY.

Prints the repository's address, or nothing if RELEASE_REPOSITORY is not set.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from urllib.parse import urljoin

from names import CLIENT_PACKAGE, Repository, configured_repository


def replace_line(path: Path, pattern: str, replacement: str) -> None:
    """Replaces the first matching line. A file without one is an error, so that no release misses a change silently."""
    text, count = re.subn(f"(?m)^{pattern}$", replacement, path.read_text(), count=1)
    if not count:
        sys.exit(f"error: {path.name} has no line that matches {pattern}; update scripts/packaging for its new layout")
    path.write_text(text)


def update_json(path: Path, **fields: object) -> None:
    path.write_text(json.dumps({**json.loads(path.read_text()), **fields}, indent=2) + "\n")


def make_links_absolute(copy: Path, page: str, repository: Repository, version: str) -> None:
    """Registries show a page without the files around it."""
    base = f"{repository.url}/blob/v{version}/{page}"
    # Code is matched first and kept, because `NewTask[Mail](name)` looks like a link.
    code_or_link = r"(?s)```.*?```|`[^`]*`|\]\(([^#)\s][^)\s]*)\)"
    text = re.sub(
        code_or_link, lambda found: f"]({urljoin(base, found[1])})" if found[1] else found[0], (copy / page).read_text()
    )
    (copy / page).write_text(text)


def add_links(copy: Path, repository: Repository, version: str) -> None:
    url = repository.url
    replace_line(copy / "clients/python/pyproject.toml", r"\[project\]", rf'\g<0>\nurls = {{ Repository = "{url}" }}')
    source = {"type": "git", "url": f"git+{url}.git", "directory": "clients/typescript"}
    update_json(copy / "clients/typescript/package.json", homepage=url, repository=source)
    replace_line(copy / "helm/Chart.yaml", "name: punctual", rf"\g<0>\nhome: {url}\nsources:\n  - {url}")
    image = f"{repository.registry}/{repository.image_path}"
    replace_line(copy / "helm/values.yaml", r'image:\n(  #.*\n)*  repository: ""', rf"image:\n  repository: {image}")
    for page in ("changes.md", "clients/python/README.md", "clients/typescript/README.md", "clients/go/README.md"):
        make_links_absolute(copy, page, repository, version)


def main(version: str, copy: str) -> None:
    replace_line(Path(copy, "clients/python/pyproject.toml"), 'name = "punctual"', f'name = "{CLIENT_PACKAGE}"')
    if repository := configured_repository():
        add_links(Path(copy), repository, version)
        sys.stdout.write(repository.url)


if __name__ == "__main__":
    main(*sys.argv[1:])
