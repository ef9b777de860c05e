"""Chooses one address of a server's name, and remembers which addresses are silent."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Sequence
from time import monotonic
from urllib.parse import urlsplit

# This outlasts an election, during which clients go from node to node.
_SILENT_SECONDS = 5.0

#: By server URL and IP address, or None for all of them. Shared, because some programs create a client for each request.
silent_until: dict[tuple[str, str | None], float] = {}


def is_silent(server: str, ip: str | None = None) -> bool:
    for endpoint, until in silent_until.copy().items():
        if until <= monotonic():
            silent_until.pop(endpoint, None)
    return (server, ip) in silent_until


def set_silent(server: str, ip: str | None, silent: bool) -> None:
    silent_until[server, ip] = monotonic() + _SILENT_SECONDS if silent else 0.0


class Addresses:
    """A server's base URL, split for connecting, and its IP addresses. Connections go to the first one."""

    def __init__(self, server: str, order: Sequence[str] = ()) -> None:
        parts = urlsplit(server)
        self.server = server
        self.is_tls = parts.scheme == "https"
        self.host = parts.hostname or ""
        self.port = parts.port or (443 if self.is_tls else 80)
        name = f"[{self.host}]" if ":" in self.host else self.host.encode("idna").decode()
        self.host_header = (f"Host: {name}:{parts.port}\r\n" if parts.port else f"Host: {name}\r\n").encode()
        #: Empty before the first lookup.
        self.order, self.is_name = list(order), True
        with contextlib.suppress(ValueError):
            self.order, self.is_name = [str(ipaddress.ip_address(self.host))], False

    def advanced(self, steps: int) -> Addresses:
        """A copy that has moved this many addresses on, and past the silent ones."""
        return Addresses(self.server, self._silent_last(self.order[steps:] + self.order[:steps]))

    def look_up(self) -> list[str]:
        """Known addresses keep their order, because name servers rotate theirs."""
        if self.is_name:
            found = [_ip(info[4]) for info in socket.getaddrinfo(self.host, self.port, 0, socket.SOCK_STREAM)]
            self.order = list(dict.fromkeys([ip for ip in self.order if ip in found] + self._silent_last(found)))
        return self.order

    def _silent_last(self, ips: list[str]) -> list[str]:
        return sorted(ips, key=lambda ip: is_silent(self.server, ip))


def _ip(address: tuple[object, ...]) -> str:
    has_zone = len(address) == 4 and address[3]
    return f"{address[0]}%{address[3]}" if has_zone else str(address[0])
