"""Notices silent nodes and dead connections long before a request times out. docs/reference/failover.md has the rules.

Probes and hedged copies run in threads, also for the asyncio client. Threads share this state without a lock, because a
lost update costs only a probe or a connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import threading
import time
from enum import IntEnum
from functools import partial
from time import monotonic
from typing import Callable, Optional

from ._addresses import Addresses, set_silent
from ._epoch import Epoch, Epochs, hold_after
from ._http import AsyncPool, Closed, NotSent, Pool, Response, Wait
from ._repeat import READ, Kind, Repeat, is_rejection, is_stale

#: A callback that runs before each attempt to send a write. It receives the attempt's write epoch (see `_epoch`), and
#: returns the HTTP headers and body to send.
Bind = Optional[Callable[[Epoch], bytes]]

_QUIET_SECONDS = 0.5
_CHECK_INTERVAL_SECONDS = 1.0
_CHECK_STEP_SECONDS = 0.3
_CHECK_SECONDS_MAX = 3.0
# How often a request looks at a check or a copy that is under way.
_POLL_SECONDS = 0.05
_HELD_POLL_SECONDS = 0.005
_HEDGE_SECONDS = 1.5
_HEDGE_BYTES_MAX = 256 << 10
# How long checks or hedges pause after a false alarm.
_SLOW_SECONDS = 10.0
_ALARMS_MAX = 5
_ADDRESSES_MAX = 16
_UNLISTED_MAX = 64
_HEALTHZ = b"GET /healthz HTTP/1.1\r\n"


class _Verdict(IntEnum):
    USABLE = 0
    #: A hedged copy has overtaken its original, so other old connections may be dead too.
    STALE = 1
    #: The node is not ready, or responds only on new connections.
    IMPAIRED = 2
    SILENT = 3


_ABANDONED_AT = {Kind.POLL: _Verdict.STALE, Kind.HEDGED: _Verdict.IMPAIRED, Kind.OTHER: _Verdict.SILENT}


class _Health(IntEnum):
    SILENT = 0
    UNREADY = 1
    READY = 2


class _Route:
    """The connections to one address of a server. A failure replaces the route."""

    def __init__(self, addresses: Addresses, tls: ssl.SSLContext | None) -> None:
        self.addresses = addresses
        self.pool = Pool(addresses, tls)
        # Keeps a connection of its own, so that a firewall forgets it together with the others.
        self.prober = Pool(addresses, tls)
        self.check_at = 0.0
        self.verdict = _Verdict.USABLE


class Failover:
    """Sends one try of a request to a server. Every failure of the server or the network is an `OSError`."""

    def __init__(self, servers: list[str], tls: ssl.SSLContext | None, epochs: Epochs) -> None:
        self.servers, self.tls, self.epochs = servers, tls, epochs
        self.check_from = self.hedge_from = 0.0
        #: Rises with each check that probes the other addresses, and falls with each prompt probe.
        self.alarms = 0
        #: A forwarded response shows that a single address has several nodes behind it.
        self._has_several = len(servers) > 1
        self._routes: dict[str, _Route] = {}

    def exchange(self, server: str, repeat: Repeat, line: bytes, rest: bytes, timeout: float, bind: Bind = None) -> Response:
        until, hold = monotonic() + timeout, 0.0
        if repeat.kind is Kind.SECRET and self._may_have_several_nodes(server):
            self.exchange(server, READ, _HEALTHZ, b"\r\n", timeout)
        while True:
            while repeat.has_key and self.epochs.must_wait(until):
                time.sleep(_HELD_POLL_SECONDS)
            watch = _Watch(self, repeat, line, rest, until, bind)
            try:
                watch.hold_for(hold)
                if response := self._send(server, watch):
                    return response
            finally:
                if watch.unsettled:
                    watch.unsettled.is_over = True
                self.epochs.holds.pop(watch, None)
            hold = watch.next_hold

    async def exchange_async(
        self, pools: dict[str, AsyncPool], server: str, repeat: Repeat, line: bytes, rest: bytes, timeout: float, bind: Bind
    ) -> Response:
        """The asyncio version of `exchange`. `pools` holds the running event loop's connection pool for each server."""
        until, hold = monotonic() + timeout, 0.0
        if repeat.kind is Kind.SECRET and self._may_have_several_nodes(server):
            await self.exchange_async(pools, server, READ, _HEALTHZ, b"\r\n", timeout, None)
        while True:
            while repeat.has_key and self.epochs.must_wait(until):
                await asyncio.sleep(_HELD_POLL_SECONDS)
            watch = _Watch(self, repeat, line, rest, until, bind)
            try:
                watch.hold_for(hold)
                if response := await self._send_async(pools, server, watch):
                    return response
            finally:
                if watch.unsettled:
                    watch.unsettled.is_over = True
                self.epochs.holds.pop(watch, None)
            hold = watch.next_hold

    def _send(self, server: str, watch: _Watch) -> Response | None:
        """Sends the request to `server` and returns the response.

        Returns None if the request is a write that the caller must resend at once, with a newer `X-Write-Epoch` header.
        """
        while True:
            route = watch.route = self._route(server)
            try:
                response: Response | None = self._observe(watch, route.pool.exchange(watch.line, watch.rest, watch))
            except Closed:
                return None
            except OSError as error:
                response = self._recover(watch, error)
            if response:
                return self._settle(watch, response)

    async def _send_async(self, pools: dict[str, AsyncPool], server: str, watch: _Watch) -> Response | None:
        while True:
            route = watch.route = self._route(server)
            pool = pools.get(server)
            if pool is None or pool.addresses is not route.addresses:
                if pool:
                    pool.retire()
                pool = pools[server] = AsyncPool(route.addresses, self.tls)
            try:
                response: Response | None = self._observe(watch, await pool.exchange(watch.line, watch.rest, watch))
            except Closed:
                return None
            except OSError as error:
                response = self._recover(watch, error)
            if response:
                return self._settle(watch, response)

    def close(self) -> None:
        for route in list(self._routes.values()):
            route.pool.close()
            route.prober.close()

    def replace(self, route: _Route, steps: int) -> None:
        """Moves on by this many addresses, unless another request has replaced the route already."""
        if self._routes.get(route.addresses.server) is route:
            self._routes[route.addresses.server] = _Route(route.addresses.advanced(steps), self.tls)
            route.pool.close()

    def reconnect(self) -> None:
        """Stops reusing any connection, because a firewall that forgot one has probably forgotten all."""
        for route in list(self._routes.values()):
            self.replace(route, 0)

    def check_if_due(self, route: _Route) -> None:
        now = monotonic()
        if now >= max(route.check_at, self.check_from) and (self._has_several or len(route.addresses.order) > 1):
            route.check_at = now + _CHECK_SECONDS_MAX + _CHECK_INTERVAL_SECONDS
            if now > self.check_from + _SLOW_SECONDS:
                self.alarms = 0
            _in_background(_Check(self, route).run)

    def back_off(self) -> None:
        """Probes on new connections cost TLS handshakes, which would keep an overloaded cluster overloaded."""
        self.check_from = max(self.check_from, monotonic() + _CHECK_INTERVAL_SECONDS * (1 << self.alarms))
        if self.alarms >= 2:
            self.hedge_from = max(self.hedge_from, self.check_from)
        self.alarms = min(self.alarms + 1, _ALARMS_MAX)

    def _may_have_several_nodes(self, server: str) -> bool:
        """If so, a harmless request goes ahead of one that cannot be abandoned, to show that the node responds."""
        return self._has_several or len(self._route(server).addresses.order) != 1

    def _route(self, server: str) -> _Route:
        if route := self._routes.get(server):
            return route
        if len(self._routes) >= len(self.servers) + _UNLISTED_MAX:
            self._routes.clear()
        return self._routes.setdefault(server, _Route(Addresses(server), self.tls))

    def _observe(self, watch: _Watch, response: Response) -> Response:
        if not self._has_several and response.headers.get("x-leader"):
            self._has_several = True
        if 502 <= response.status <= 504:
            self.replace(watch.route, 1)
        elif watch.kind is Kind.POLL:
            # A probe can reveal that the next poll's connection was forgotten only if its own was open by then.
            self.check_if_due(watch.route)
        elif watch.is_overdue and response is not watch.copy and response.status < 300:
            self.hedge_from = monotonic() + _SLOW_SECONDS
        return response

    def _recover(self, watch: _Watch, error: OSError) -> Response | None:
        """Returns the response to the copy, or None to try the next address. Otherwise it raises the error."""
        if watch.copy:
            self._observe(watch, watch.copy)
            self.reconnect()
            watch.route.verdict = max(watch.route.verdict, _Verdict.STALE)
            return watch.copy
        self.replace(watch.route, 1)
        watch.tries += 1
        if isinstance(error, NotSent) and watch.tries < len(watch.route.addresses.order) and monotonic() < watch.until:
            return None
        raise error

    def _settle(self, watch: _Watch, response: Response) -> Response | None:
        """Returns `response`, or None if the caller must resend the write in the current epoch to learn its outcome.

        It returns None if the server rejected the write's `X-Write-Epoch` as outdated, this client has since moved to
        a later epoch, and the request still has time left.
        """
        if not (epoch := watch.unsettled):
            return response
        if is_stale(response):
            if not epoch.is_over:
                # The server rejected this client's newest epoch as outdated, so another process must be sending higher
                # epochs under the same client id. That can happen if both processes were restored from one snapshot.
                # Switch to a new id.
                epoch.change_id()
            elif (now := monotonic()) < watch.until:
                watch.next_hold = hold_after(now - watch.began)
                return None
        elif watch.is_copied:
            if is_rejection(response):
                self.hedge_from = monotonic() + _SLOW_SECONDS
                raise OSError("one of two copies of the request was rejected, and the other may still arrive")
        elif response.status < 500 and response.status != 408:
            watch.unsettled = None
        return response


class _Watch(Wait):
    """Decides whether a quiet request keeps waiting."""

    route: _Route
    tries = 0
    is_overdue = is_copied = False
    #: The response to the hedged copy.
    copy: Response | None = None
    #: The epoch in which this write was sent. Reset to None once no copy of the write can still reach the server.
    unsettled: Epoch | None = None
    next_hold = 0.0

    def __init__(self, failover: Failover, repeat: Repeat, line: bytes, rest: bytes, until: float, bind: Bind) -> None:
        self._failover, self.kind, self.line, self.rest = failover, repeat.kind, line, rest
        if repeat.has_key:
            self.is_write, self.unsettled = True, failover.epochs.current()
            self.line += self.unsettled.header
            self.rest = bind(self.unsettled) if bind else rest
        self.began, self.until = monotonic(), until
        self.interval = min(_QUIET_SECONDS, max((until - self.began) / 4, 0.001))

    def hold_for(self, seconds: float) -> None:
        self.next_hold = seconds
        if seconds and self.unsettled:
            self._failover.epochs.holds[self] = self.unsettled, self.began + seconds

    def give_up(self) -> None:
        if self.unsettled:
            self.unsettled.is_over = True

    def tick(self) -> None:
        super().tick()
        if self.kind is Kind.SECRET:
            return
        if self.copy or self.route.verdict >= _ABANDONED_AT[self.kind]:
            raise OSError("no response, and the node failed a health check")
        self._failover.check_if_due(self.route)
        now = monotonic()
        is_hedged = self.kind is Kind.HEDGED and len(self.rest) <= _HEDGE_BYTES_MAX and not self.is_receiving
        if is_hedged and not self.is_overdue and now >= self.began + _HEDGE_SECONDS:
            self.is_overdue = True
            if now >= self._failover.hedge_from:
                self.is_copied = True
                _in_background(self._send_copy)
        due_in = self.route.check_at - now
        if is_hedged or due_in > _CHECK_INTERVAL_SECONDS:
            due_in = _POLL_SECONDS
        self.interval = min(self.interval, due_in if due_in > 0 else _CHECK_INTERVAL_SECONDS)

    def _send_copy(self) -> None:
        with contextlib.closing(Pool(self.route.addresses, self._failover.tls)) as pool:
            response = pool.exchange(self.line, self.rest, Wait(self.until - monotonic()))
        # The cluster may still be working on the original. A batch says so for each item, with status 200.
        if response.status == 429 or b"idempotency_in_progress" in response.body:
            self.is_copied = False
            self._failover.hedge_from = monotonic() + _SLOW_SECONDS
        else:
            self.copy = response


class _Check(Wait):
    """Probes a route's node, and all other addresses if that node is not ready at once."""

    def __init__(self, failover: Failover, route: _Route) -> None:
        super().__init__(_CHECK_SECONDS_MAX)
        self.interval = self._step = _CHECK_STEP_SECONDS * (1 << min(failover.alarms, 2))
        self._failover, self._route = failover, route
        self._own = _Health.SILENT
        # The responses on new connections, by server and address. None stands for any address.
        self._others: dict[tuple[str, str | None], _Health] = {}
        self._has_acted = False

    def run(self) -> None:
        began = monotonic()
        self._own = _probe(self._route.prober, self)
        while self._own is not _Health.READY:
            time.sleep(self.interval)
            self.tick()
        self._route.check_at = began + _CHECK_INTERVAL_SECONDS
        # The node was only slow, so it must not lose its requests again and again.
        if self._has_acted:
            self._failover.check_from = max(self._failover.check_from, monotonic() + _SLOW_SECONDS)
        elif monotonic() < began + _CHECK_STEP_SECONDS:
            self._failover.alarms = max(self._failover.alarms - 1, 0)

    def tick(self) -> None:
        super().tick()
        self.interval = self._step
        others = self._others.copy()
        if not others:
            self._failover.back_off()
            for server in {*self._failover.servers, self._route.addresses.server}:
                self._others[server, None] = _Health.SILENT
                _in_background(partial(self._probe_server, server))
        elif not self._has_acted and max(others.values()) > self._own:
            self._act_on(others)

    def _act_on(self, others: dict[tuple[str, str | None], _Health]) -> None:
        route, addresses = self._route, self._route.addresses
        responds = self._own or others.get((addresses.server, next(iter(addresses.order), None)))
        verdict = _Verdict.IMPAIRED if responds else _Verdict.SILENT
        if verdict > route.verdict:
            for (server, ip), health in others.items():
                set_silent(server, ip, health is _Health.SILENT)
            self._failover.replace(route, 1)
            self._failover.reconnect()
            route.verdict, self._has_acted = verdict, True

    def _probe_server(self, server: str) -> None:
        for ip in Addresses(server).look_up()[:_ADDRESSES_MAX]:
            self._others[server, ip] = _Health.SILENT
            _in_background(partial(self._probe_address, server, ip))

    def _probe_address(self, server: str, ip: str) -> None:
        with contextlib.closing(Pool(Addresses(server, [ip]), self._failover.tls)) as pool:
            if health := _probe(pool, Wait(self.until - monotonic())):
                self._others.update({(server, ip): health, (server, None): health})


def _probe(pool: Pool, wait: Wait) -> _Health:
    try:
        return _Health.READY if pool.exchange(b"GET /readyz HTTP/1.1\r\n", b"\r\n", wait).status < 500 else _Health.UNREADY
    except OSError:
        return _Health.SILENT


def _in_background(work: Callable[[], None]) -> None:
    def run() -> None:
        with contextlib.suppress(OSError):
            work()

    with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter shuts down
        threading.Thread(target=run, daemon=True, name="punctual-failover").start()
