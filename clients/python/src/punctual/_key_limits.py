"""Writes the limits that the options `key_limit` and `key_rate` declare for a concurrency key."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any, NamedTuple, cast

from ._validation import millis
from .calls import KeyLimits
from .client import Client
from .errors import Refused

_REMEMBERED_MAX = 10_000

log = logging.getLogger("punctual")


class Declared(NamedTuple):
    key: str
    max_leased: int | None
    #: The items of a `Rate`.
    rate: tuple[tuple[str, Any], ...] | None


def declared(options: Mapping[str, Any]) -> Declared | None:
    limit, rate = options.get("key_limit"), options.get("key_rate")
    if limit is None and rate is None:
        return None
    if rate is not None and not hasattr(rate, "items"):
        raise TypeError(f'key_rate must be a dict such as {{"count": 10, "per": "1m"}}, not {rate!r}')
    if options.get("concurrency_key") is None:
        raise ValueError("key_limit and key_rate apply to a concurrency key; pass concurrency_key= too")
    return Declared(options["concurrency_key"], limit, None if rate is None else tuple(sorted(rate.items())))


def is_written(client: Client, tenant: str, limits: Declared) -> bool:
    return client._key_limits.get((tenant, limits.key)) == limits


def write(client: Client, tenant: str, limits: Declared) -> None:
    """Does so once for each client. It reads first, because reading needs no operator role."""
    if is_written(client, tenant, limits):
        return
    try:
        current = _read(client, tenant, limits.key)
        changes: dict[str, Any] = {}
        if limits.max_leased not in (None, current.get("max_leased")):
            changes["max_leased"] = limits.max_leased
        if limits.rate is not None and not _is_same_rate(dict(limits.rate), current.get("rate") or {}):
            changes["rate"] = dict(limits.rate)
        if changes:
            body = {"max_leased": current.get("max_leased"), "rate": current.get("rate"), **changes}
            client.put_key(tenant, limits.key, cast(KeyLimits, body))
    except Refused as error:
        if error.code != "managed_by_manifest":
            fix = "; use a token with the operator role, or set the same limits with `punctual key put`"
            error.args = (f"cannot set the limits of the key {limits.key!r}: {error}{fix if error.status == 403 else ''}",)
            raise
        log.warning("concurrency key %r: a manifest manages it, so this code does not change its limits", limits.key)
    if len(client._key_limits) >= _REMEMBERED_MAX:
        client._key_limits.clear()
    client._key_limits[tenant, limits.key] = limits


def _read(client: Client, tenant: str, key: str) -> KeyLimits:
    try:
        return client.get_key(tenant, key)
    except Refused as error:
        if error.code != "key_not_found":
            raise
        return {}


def _is_same_rate(wanted: Mapping[str, Any], current: Mapping[str, Any]) -> bool:
    return all(
        millis(value) == millis(current.get(name)) if name == "per" else value == current.get(name)
        for name, value in wanted.items()
    )
