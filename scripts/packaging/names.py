"""The names under which a release is published. RELEASE_REPOSITORY, the repository's address, is the only setting."""

from __future__ import annotations

import os
import re
import sys
from dataclasses import dataclass

# Other projects have used `punctual` on PyPI and npm. The checkout keeps that name, because requirements such as
# `punctual @ git+URL` fail if the package behind the URL has another one.
CLIENT_PACKAGE = "punctual-client"
EXAMPLE = "https://github.com/OWNER/NAME"


@dataclass(frozen=True)
class Repository:
    host: str
    path: str

    @property
    def url(self) -> str:
        return f"https://{self.host}/{self.path}"

    @property
    def registry(self) -> str:
        return "ghcr.io" if self.host == "github.com" else self.host

    @property
    def image_path(self) -> str:
        """Registries reject capitals."""
        return self.path.lower()

    def go_module(self, version: str) -> str:
        major = int(version.split(".")[0])
        return f"{self.host}/{self.path}/clients/go" + (f"/v{major}" if major >= 2 else "")


def configured_repository() -> Repository | None:
    address = os.environ.get("RELEASE_REPOSITORY", "").strip()
    if not address:
        return None
    found = re.fullmatch(r"https://([\w.-]+)/([\w.-]+/[\w.-]+?)(\.git)?/?", address, re.ASCII)
    if not found:
        # The value is not shown, because a git URL may contain a password.
        sys.exit(f"error: RELEASE_REPOSITORY must have the form {EXAMPLE}, without a user or port")
    return Repository(host=found[1].lower(), path=found[2])
