"""Turns Celery's settings into a client, a tenant and options, and Celery's names into names that the server accepts."""

from __future__ import annotations

import hashlib
import re
import ssl
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

from .. import _settings
from ..calls import Tenant
from ..client import Client
from ..errors import Error, Unavailable

TRANSPORT = "punctual.celery:Transport"
SCHEMES = {"punctual": "http", "punctuals": "https"}
# Long enough for an election or a restart. Celery's own retries follow.
_REQUEST_SECONDS = 10.0


class Unsupported(Error):
    """The application uses a feature or a setting that does not work on Punctual."""


class Options(NamedTuple):
    """The keys of `broker_transport_options` that have an effect."""

    lease: float = 30.0
    priority_order: str = "redis"
    queue_order_strategy: str = "round_robin"
    fail_lost_tasks: bool = False
    request_timeout: float = _REQUEST_SECONDS


def options(given: Mapping[str, Any]) -> Options:
    read = Options(**{name: given[name] for name in Options._fields if name in given})
    for name, is_valid, expected in (
        ("lease", isinstance(read.lease, (int, float)) and 1 <= read.lease <= 86_400, "1 to 86400 seconds"),
        ("priority_order", read.priority_order in ("redis", "rabbitmq"), '"redis" (0 runs first) or "rabbitmq"'),
        (
            "queue_order_strategy",
            read.queue_order_strategy in ("round_robin", "priority", "sorted"),
            '"round_robin", "priority" or "sorted"',
        ),
        ("fail_lost_tasks", isinstance(read.fail_lost_tasks, bool), "True or False"),
        (
            "request_timeout",
            isinstance(read.request_timeout, (int, float)) and 0.1 <= read.request_timeout <= 3_600,
            "0.1 to 3600 seconds",
        ),
    ):
        if not is_valid:
            raise Unsupported(f"{name} in broker_transport_options must be {expected}, not {given[name]!r}")
    return read


class Cluster:
    """A client and a tenant, from URLs like punctual://:TOKEN@HOST:PORT/TENANT. Missing parts come from the environment."""

    def __init__(self, urls: Sequence[str], uses_tls: bool, ca_file: str | None, timeout: float) -> None:
        self._timeout = timeout
        #: The timeout of a request that is not retried.
        self.try_seconds = min(timeout, 5.0)
        parts = [urlsplit(url.strip()) for url in urls]
        self._servers = []
        for url, one in zip(urls, parts):
            address = one.netloc.rpartition("@")[2]
            if one.scheme not in SCHEMES or one.query or not re.fullmatch(r"([\w.-]*|\[[\w:]+\])(:[0-9]{1,5})?", address):
                raise Unsupported(
                    f"{masked(url)!r} is not a Punctual URL. Write punctual://HOST:PORT/TENANT, with semicolons between "
                    "several URLs. To use another broker, remove the setting broker_transport"
                )
            if address:
                scheme = "https" if uses_tls else SCHEMES[one.scheme]
                self._servers.append(f"{scheme}://{address}{'' if one.port else ':7070'}")
        self._token = next((unquote(token) for one in parts if (token := one.password or one.username)), None)
        self._tls = ssl.create_default_context(cafile=ca_file) if ca_file else None
        self.tenant = _settings.tenant(next((name for one in parts if (name := one.path.strip("/"))), None))
        #: Jobs require these worker labels. Otherwise a worker with an unscoped token would run other tenants' tasks.
        self.labels = {"celery.tenant": self.tenant}
        self.client = self.new_client()
        if (uses_tls or parts[0].scheme == "punctuals") and not all(url.startswith("https") for url in self.client.servers):
            raise Unsupported(f"the settings ask for TLS, but the servers are {self.client.servers}; use punctuals://HOST")

    def new_client(self) -> Client:
        return Client(self._servers, token=self._token, timeout=self._timeout, ssl_context=self._tls)

    def limits(self) -> Tenant:
        path, query = f"/v1/tenants/{self.tenant}", {"consistency": "stale"}
        tenant: Tenant = self.client.call("GET", path, query=query, once_within=self.try_seconds)
        return tenant

    def verify(self) -> None:
        """Raises unless a node responds and accepts the token for the tenant. It needs no leader, and does not wait."""
        for others in reversed(range(len(self.client.servers) + 1)):
            try:
                query = {"consistency": "stale", "page_size": 1}
                self.client.call("GET", f"/v1/tenants/{self.tenant}/schedules", query=query, once_within=self.try_seconds)
                return
            except Unavailable:
                if not others:
                    raise


# A process has one client for all its connections, so that they share sockets, batches and the leader's address.
_shared = lru_cache(maxsize=64)(Cluster)


def cluster(urls: str | Sequence[str], use_ssl: Any = None, timeout: float = _REQUEST_SECONDS) -> Cluster:
    ca_file = use_ssl.get("ca_certs") or use_ssl.get("ssl_ca_certs") if isinstance(use_ssl, Mapping) else None
    return _shared(tuple(urls.split(";") if isinstance(urls, str) else urls), bool(use_ssl), ca_file, timeout)


def is_broker(app: Any) -> bool:
    urls = app.conf.broker_read_url or ""
    return app.conf.broker_transport == TRANSPORT or (urls if isinstance(urls, str) else urls[0]).startswith("punctual")


def beat_cluster(app: Any) -> Cluster:
    if (url := app.conf.get("punctual_url")) or not is_broker(app):
        return cluster(url or "punctual://")
    return cluster(app.conf.broker_write_url or "punctual://", app.conf.broker_use_ssl)


def beat_name(app: Any) -> str:
    return str(app.conf.get("punctual_beat_name") or app.main or "celery")


def masked(url: str) -> str:
    return re.sub(r"://.*@", "://:**@", url)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()[:12]


@lru_cache(maxsize=4_096)
def server_name(name: str) -> str:
    """The name of a queue or schedule. If it has to change, a hash keeps it apart from similar names."""
    if re.fullmatch(r"[a-z0-9][a-z0-9._-]{0,127}", name):
        return name
    return f"{re.sub(r'[^a-z0-9._-]+', '-', name.lower())[:110]}-{digest(name)}".lstrip("._-")


@lru_cache(maxsize=4_096)
def kind(task: str) -> str:
    return task if re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}", task) else server_name(task)


def label(value: object) -> str:
    text = str(value)
    return text if text.isprintable() and len(text.encode()) <= 255 else digest(text)
