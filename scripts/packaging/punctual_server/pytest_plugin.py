"""The `punctual_node` fixture. pytest loads it as soon as this package is installed."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from .node import Node

_PORT = pytest.StashKey[int]()


@pytest.fixture
def punctual_node(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Node]:
    """An empty Punctual node with a manual clock. PUNCTUAL_SERVER points to it during the test."""
    # Every test gets the same port, because a module's `punctual.App` keeps the first address that it reads.
    with Node(tmp_path_factory.mktemp("punctual"), pytestconfig.stash.get(_PORT, 0)) as node:
        pytestconfig.stash[_PORT] = node.port
        monkeypatch.setenv("PUNCTUAL_SERVER", node.url)
        for name in ("PUNCTUAL_TOKEN", "PUNCTUAL_TOKEN_FILE", "PUNCTUAL_CA_FILE", "PUNCTUAL_TENANT"):
            monkeypatch.delenv(name, raising=False)
        yield node
