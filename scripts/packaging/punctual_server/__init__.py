"""The Punctual server as a Python package. `Node` runs a development node with a manual clock, for tests."""

from .node import Node, NodeError, binary

__all__ = ["Node", "NodeError", "binary"]
