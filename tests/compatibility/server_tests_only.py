"""A pytest plugin for a release's tests of its own library. Only the tests that use the server run code of this checkout."""

from typing import Any


def pytest_collection_modifyitems(items: list[Any]) -> None:
    with_own_server = {path for path in {item.path for item in items} if "PUNCTUAL_BIN" in path.read_text()}
    items[:] = [item for item in items if "node" in item.fixturenames or item.path in with_own_server]
