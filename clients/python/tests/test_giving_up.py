"""However a caller gives up on a write, it cannot undo a later one, is not sent again, and fails no other caller."""

import asyncio
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, problem, until
from test_batching import PATH, accept, jobs, keys

import punctual
from punctual import _batching, _epoch

WRITE, STALE = "/v1/new/", (409, problem(409, "stale_epoch"))


@pytest.fixture
def server(mock):
    """Holds a request if `holds(request)`. Once `release` is set, the response is `late(request)`, by default a hang-up."""

    def reply(request):
        request.client, _, number = request.headers.get("X-Write-Epoch", ".0").partition(".")
        request.epoch = int(number)
        if server.holds(request):
            server.held.append(request)
            server.release.wait(PATIENCE)
            return server.late(request)
        if request.method == "GET" and "/keys/" in request.path:
            return 404, problem(404, "key_not_found")
        return accept(request) if request.path.startswith(PATH) else (200, {})

    server = mock(reply)
    server.held, server.release, server.late = [], threading.Event(), lambda request: None
    server.holds = lambda request: not server.held
    yield server
    server.release.set()


def assert_later(server):
    later = next(request for request in server.requests if request.path == WRITE + "later")
    assert (later.client, later.epoch) == (server.held[0].client, server.held[0].epoch + 1)


async def happens(condition):
    await asyncio.to_thread(until, condition)


def interrupt_when(condition, error=KeyboardInterrupt):
    def handler(*_):
        signal.signal(signal.SIGUSR1, before)
        raise error

    before, main = signal.signal(signal.SIGUSR1, handler), threading.get_ident()
    threading.Thread(target=lambda: until(condition) and signal.pthread_kill(main, signal.SIGUSR1), daemon=True).start()


@pytest.mark.parametrize("error", [KeyboardInterrupt, SystemExit, RuntimeError])
@pytest.mark.parametrize("path", [WRITE + "first", PATH])
def test_an_exception_from_a_signal_handler(server, error, path):
    client = punctual.Client(server.url, timeout=PATIENCE)
    with pytest.raises(error):
        interrupt_when(lambda: server.held, error)
        client.call("POST", path, jobs(1)[0])
    client.call("PUT", WRITE + "later")
    assert_later(server)


GEVENT = """
from gevent import monkey; monkey.patch_all()
import gevent, os, sys, punctual
client = punctual.Client(sys.argv[1])
write = gevent.spawn(client.call, "PUT", "/v1/new/first")
while not os.path.exists(sys.argv[2]):
    gevent.sleep(0.01)
write.kill()
client.call("PUT", "/v1/new/later")
"""


def test_a_killed_greenlet(server, tmp_path, spawn):
    program = spawn(sys.executable, "-c", GEVENT, server.url, tmp_path / "held")
    until(lambda: server.held)
    (tmp_path / "held").touch()
    assert program.wait(PATIENCE) == 0
    assert_later(server)


@pytest.mark.parametrize("is_awaited", [True, False])
@pytest.mark.parametrize(("path", "count"), [(WRITE + "first", 1), (PATH, 1), (PATH, 3)])
def test_a_cancelled_task(server, path, count, is_awaited):
    async def run():
        client = punctual.AsyncClient(server.url, timeout=PATIENCE)
        first, *others = (asyncio.ensure_future(client.call("POST", path, body)) for body in jobs(count))
        await happens(lambda: server.held)
        first.cancel()
        if is_awaited:
            await asyncio.wait([first])
        await client.call("PUT", WRITE + "later")
        server.release.set()
        await asyncio.gather(*others)
        queues = client._states[asyncio.get_running_loop()].queues.values()
        await asyncio.gather(*(sender for queue in queues for sender in queue.senders))

    asyncio.run(run())
    assert_later(server)
    assert {one.epoch for one in server.requests if one.path.startswith(PATH) and 0 in keys(one)} <= {0}


@pytest.mark.parametrize("how", ["interrupt", "timeout"])
def test_a_thread_that_stops_waiting_for_another_threads_batch(server, how):
    client = punctual.Client(server.url, timeout=PATIENCE)
    queue = client._queues[PATH] = punctual.client._Queue()
    queue._senders = _batching.IN_FLIGHT_MAX
    gone = _batching.item_for(client, PATH, jobs(1)[0], None, None)

    def send_and_give_up():
        until(lambda: len(queue._waiting) == 2)
        queue.leave([], [])
        until(lambda: server.held)
        gone.until = 0 if how == "timeout" else gone.until

    with ThreadPoolExecutor(2) as threads:
        other = threads.submit(client.submit_execution, "default", jobs(2)[1])
        until(lambda: queue._waiting)
        with pytest.raises(KeyboardInterrupt if how == "interrupt" else punctual.Unavailable):
            sending = threads.submit(send_and_give_up)
            if how == "interrupt":
                interrupt_when(sending.done)
            client._submit(PATH, gone)
        client.call("PUT", WRITE + "later")
        server.release.set()
        assert other.result(PATIENCE) == {"execution_id": "e1"}
    assert_later(server)
    assert {one.epoch for one in server.requests if one.path.startswith(PATH) and 0 in keys(one)} == {0}


def test_an_interrupt_that_loses_a_turn_blocks_no_other_submission(server, monkeypatch):
    server.holds = lambda request: False
    client = punctual.Client(server.url, timeout=PATIENCE)
    queue = client._queues[PATH] = punctual.client._Queue()
    with ThreadPoolExecutor(1) as threads:
        waiting = []

        def interrupted(*_):
            waiting.append(threads.submit(client.submit_execution, "default", jobs(2)[1]))
            until(lambda: queue._waiting)
            raise KeyboardInterrupt

        queue._senders = _batching.IN_FLIGHT_MAX - 1
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(client, "_submit_lone", interrupted)
            client.submit_execution("default", jobs(1)[0])
        assert waiting[0].result(PATIENCE / 2) == {"execution_id": "e1"}
    assert client.submit_execution("default", jobs(1)[0]) == {"execution_id": "e0"}


def test_an_apps_two_clients_share_their_epochs_but_a_fork_does_not(server):
    app = punctual.App(client=punctual.Client(server.url, timeout=PATIENCE))

    async def give_up():
        write = asyncio.ensure_future(app.async_client.call("PUT", WRITE + "first"))
        await happens(lambda: server.held)
        write.cancel()

    asyncio.run(give_up())
    app.client.call("PUT", WRITE + "later")
    assert_later(server)
    if not (child := os.fork()):
        try:
            app.client.call("PUT", WRITE + "forked")
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    assert server.requests[-1].client != server.held[0].client


def test_a_cancelled_enqueue_gives_up_the_key_limit_that_a_thread_writes(server):
    app = punctual.App(client=punctual.Client(server.url, timeout=PATIENCE))
    task = app.task(name="a", concurrency_key="k", key_limit=1)(lambda: None)
    server.holds = lambda request: request.method == "PUT" and not server.held

    async def run():
        enqueue = asyncio.ensure_future(task.enqueue_async())
        await happens(lambda: server.held)
        enqueue.cancel()
        await asyncio.wait([enqueue])
        await app.async_client.call("PUT", WRITE + "later")
        server.release.set()

    asyncio.run(run())  # waits for the thread
    assert_later(server)
    assert {one.epoch for one in server.requests if "/keys/" in one.path} == {0}


@pytest.fixture(params=["blocking", "asyncio"])
def call(request, server):
    """Sends a write from any thread, with one client."""
    if request.param == "blocking":
        client = punctual.Client(server.url, timeout=PATIENCE)
        yield lambda name, within=None: client.call("PUT", WRITE + name, once_within=within)
        return
    shared, loop = punctual.AsyncClient(server.url, timeout=PATIENCE), asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    yield lambda name, within=None: asyncio.run_coroutine_threadsafe(
        shared.call("PUT", WRITE + name, once_within=within), loop
    ).result(PATIENCE)
    loop.call_soon_threadsafe(loop.stop)
    thread.join(PATIENCE)
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()


@pytest.mark.parametrize("response", [None, b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"])
def test_a_write_that_a_reused_connection_cuts_off_is_repeated_in_a_new_epoch(server, call, response):
    server.holds, server.late = lambda request: len(server.requests) == 2, lambda request: response
    server.release.set()
    call("first")
    call("second", PATIENCE)
    assert [request.epoch for request in server.requests] == [0, 0, 1]


def test_an_overtaken_write_is_repeated_once_while_others_keep_giving_up(server, call, monkeypatch):
    monkeypatch.setattr(_epoch, "_HOLD_SECONDS_MIN", PATIENCE)
    monkeypatch.setattr(_epoch, "_HOLD_SECONDS_MAX", PATIENCE)
    turns = threading.Semaphore(0)

    def late(request):
        if request.path == WRITE + "patient":
            turns.acquire(timeout=PATIENCE)
            return STALE if any(one.epoch > request.epoch for one in server.held) else (200, {})

    server.holds, server.late = lambda request: True, late
    server.release.set()
    with ThreadPoolExecutor(1) as threads:
        patient = threads.submit(call, "patient", PATIENCE)
        for attempts in (1, 2):
            until(lambda count=attempts: sum(one.path == WRITE + "patient" for one in server.held) == count)
            # The second of these two writes is in a later epoch, so it must not be sent while the patient write is
            # repeated.
            for within in (PATIENCE, PATIENCE if attempts == 1 else 0.05):
                with pytest.raises(punctual.Unavailable):
                    call("impatient", within)
            turns.release()
        assert patient.result(PATIENCE) == {}
    assert [one.epoch for one in server.held] == [0, 0, 1, 2, 2]
