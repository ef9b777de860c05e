"""A cluster's nodes all get their addresses before the first of them starts."""

import socket
import unittest

from nodes import free_address


class FreeAddress(unittest.TestCase):
    def test_no_address_is_given_twice(self) -> None:
        addresses = [free_address() for _ in range(500)]
        assert len(set(addresses)) == len(addresses)

    def test_a_server_can_bind_the_address(self) -> None:
        host, port = free_address().split(":")
        with socket.create_server((host, int(port))) as server:
            assert server.getsockname() == (host, int(port))
