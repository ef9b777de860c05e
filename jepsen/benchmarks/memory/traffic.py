"""The most expensive legal traffic of each kind. A round calls its function again and again."""

import random
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from cluster import Client, labels, text


def payloads(client: Client) -> None:
    client.submit("large", [{"payload": text(262_000)} for _ in range(31)])


def lists(client: Client) -> None:
    client.send("GET", client.home + "/executions?view=full&page_size=1000")
    client.send("GET", "/v1/events:poll?after=oldest&page_size=1000")
    client.send("GET", "/")


def unread(client: Client) -> None:
    client.hold(30, "GET", client.home + "/executions?view=full&page_size=1000")


def claims(client: Client) -> None:
    held = client.claim("large")
    client.report("log", held, offset=0, text=text(200_000))
    client.report("complete", held[:2], result=text(65_000))
    client.report("release", held[2:])


def dense_json(client: Client) -> None:
    job = {"labels": labels(2), "requires": labels(2), "payload": [[0]] * 1400, "delay": "24h"}
    client.submit("dense", [job] * 1000)


def ready_classes(client: Client) -> None:
    queue = "classes" + text(2)
    client.submit(queue, [{"requires": labels(), "prefers": {"labels": labels()}} for _ in range(450)])
    client.claim(queue)


def many_queues(client: Client) -> None:
    first = random.randrange(20) * 250
    client.submit("many0", [{"queue": f"many{first + n // 4}", "kind": f"k{n % 4}"} for n in range(1000)])
    client.claim(f"many{first}")


def long_errors(client: Client) -> None:
    retry = {"max_attempts": 100_000, "initial_backoff": "0s"}
    jobs = [{"retry": retry, "unique": {"key": str(n), "on_conflict": "return_existing"}} for n in range(50)]
    client.submit("failing", jobs * 20)
    for _ in range(10):
        if not client.stop.is_set():
            client.report("fail", client.claim("failing"), error={"type": "E", "message": text(16_000)})


def timers(client: Client) -> None:
    client.submit("timers", [{"delay": "4m", "execution_id": "t" + text(126)} for _ in range(1000)])


def schedules(client: Client) -> None:
    spec = {"rule": {"cron": "0 3 1 1 *", "time_zone": "UTC"}, "labels": labels(2), "payload": text(7_000)}
    client.send("POST", client.home + "/schedules:batch", {"items": [{"schedule_id": f"x{n}", **spec} for n in range(1000)]})


def plans(client: Client) -> None:
    count, payload = {"a": (120, text(60_000)), "b": (20_000, text(250)), "c": (150, [{"a": 0}] * 5_000)}[client.name]
    spec = {"rule": {"cron": "0 3 1 1 *", "time_zone": "UTC"}, "payload": payload}
    manifests = [{"kind": "Schedule", "name": f"{client.name}/s{n}", "spec": spec} for n in range(count)]
    client.send("POST", "/v1/plans", {"collection": client.name, "manifests": manifests})


def definitions(client: Client) -> None:
    client.send("PUT", f"{client.home}/keys/{text(256)}", {"max_leased": 1})
    client.send("POST", client.home + "/executions?dry_run", {"kind": "k"})
    client.node.admin.send("PUT", f"/v1/queues/q{text(8)}", {"allowed_tenants": ["t" + text(126) for _ in range(1000)]})


def chains(client: Client) -> None:
    names, path = ["p" + text(126) for _ in range(800)], client.home + "/schedules:batch"
    client.send("POST", path, {"items": [{"schedule_id": name, "rule": {"cron": "0 3 1 1 *"}} for name in names]})
    children = [{"schedule_id": "c" + text(126), "after_schedules": names[n::50]} for n in range(50)]
    client.send("POST", path, {"items": children})


def alerts(client: Client) -> None:
    """Muted channels keep an alert for each failing kind."""
    names = [f"c{n}" for n in random.sample(range(50), 5)]
    for name in names:
        path = f"{client.home}/channels/{name}"
        if not client.send("PUT", path, {"type": "webhook", "url": client.node.target}):
            return
        client.send("POST", path + ":mute", {"duration": "1h"})
    job = {"retry": {"max_attempts": 1}, "notify": {"on": ["failed"], "channels": names}}
    client.submit("alerts", [{**job, "kind": "k" + text(126)} for _ in range(250)])
    client.report("fail", client.claim("alerts"), error={"type": "E", "message": text(4_000)})


def leases(client: Client) -> None:
    client.submit("leases", [{}] * 250)
    client.report("renew", client.claim("leases"), progress=text(16_000))


def waiting(client: Client) -> None:
    def claim() -> object:
        large = {"labels": labels(), "kinds": ["k" + text(126) for _ in range(256)]} if client.name == "a" else {}
        return {"worker_id": text(200), "wait_ms": 60_000, **large}

    client.hold(400, "POST", "/v1/queues/empty/leases:claim", claim)


def streams(client: Client) -> None:
    client.hold(25, "GET", "/v1/events?after=oldest")


def due_together(client: Client) -> None:
    """Large jobs expire, and large schedules fire, at every tenth second."""
    due = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime((time.time() // 10 + 1) * 10))
    client.submit("due", [{"payload": text(262_000), "due_at": due, "timeouts": {"start": "1s"}} for _ in range(15)])
    items = [{"schedule_id": "d" + text(16), "rule": {"at": due}, "payload": text(262_000)} for _ in range(15)]
    client.send("POST", client.home + "/schedules:batch", {"items": items})


def replacements(client: Client) -> None:
    """One small request replaces many large jobs."""
    jobs: list[dict[str, Any]] = [{"unique": {"key": text(16), "on_conflict": "replace"}} for _ in range(240)]
    for start in range(0, len(jobs), 30):
        if not client.stop.is_set():
            client.submit("replaced", [{**job, "payload": text(262_000)} for job in jobs[start : start + 30]])
    client.submit("replaced", jobs)


def cancellations(client: Client) -> None:
    """One small request cancels a batch of large jobs."""
    if batch := client.send("POST", client.home + "/batches", {"queue": "members"}):
        for _ in range(7):
            if not client.stop.is_set():
                client.submit("members", [{"payload": text(262_000)} for _ in range(30)], f"?batch={batch['batch_id']}")
        client.send("POST", f"{client.home}/batches/{batch['batch_id']}:cancel", {})


def completions(client: Client) -> None:
    """One small request completes many large jobs."""
    held: list[dict[str, Any]] = []
    while len(held) < 200 and not client.stop.is_set():
        client.submit("completed", [{"payload": text(262_000)} for _ in range(15)])
        while more := client.claim("completed", wait_ms=0):
            held += more
    client.report("complete", held[:1000])


def open_runs(client: Client) -> None:
    """Small requests cancel the large runs of a schedule: a trigger that replaces a hundred, then the deletion."""
    path, overlap = f"{client.home}/schedules/{text(16)}", {"policy": "allow", "max_open": 1000}
    schedule = {"rule": {"cron": "0 3 1 1 *"}, "queue": "runs", "payload": text(262_000), "overlap": overlap}
    if client.send("PUT", path, schedule):
        for _ in range(999):
            if not client.stop.is_set():
                client.send("POST", path + ":trigger", {})
        client.send("POST", path + ":trigger", {"overlap": "cancel_running"})
        client.send("DELETE", path + "?cancel_open=now")


def buffered_runs(client: Client) -> None:
    """Deleting a schedule cancels a hundred large runs that wait for their turn."""
    path, overlap = f"{client.home}/schedules/{text(16)}", {"policy": "buffer", "buffer": 100}
    if client.send(
        "PUT", path, {"rule": {"cron": "0 3 1 1 *"}, "queue": "runs", "payload": text(262_000), "overlap": overlap}
    ):
        for _ in range(100):
            if not client.stop.is_set():
                client.send("POST", path + ":trigger", {})
        client.send("DELETE", path)


def keyed_classes(client: Client) -> None:
    """Distinct jobs wait behind a limited key, behind one full key, and behind many full keys."""
    client.send("PUT", client.home + "/keys/limited", {"max_leased": 1})
    client.submit("keyed", [{"concurrency_key": "limited", "requires": labels()} for _ in range(450)])
    client.claim("keyed")
    client.node.admin.send("PUT", "/v1/queues/blocked", {"max_leased_per_key": 1})
    for keys in (1, 200):
        if not client.stop.is_set():
            jobs = [{"concurrency_key": str(n % keys), "prefers": {"labels": labels(), "wait": "1ms"}} for n in range(450)]
            client.submit("blocked", jobs)
            client.claim("blocked")


def http_jobs(client: Client) -> None:
    largest: dict[str, dict[str, object]] = {
        "a": {"body": text(260_000)},
        "b": {"body": "${S}" * 1000},
        "c": {"body": "", "headers": {f"{n:x}": "${S}" for n in range(1000)}},
    }
    job = {"kind": None, "http": {"url": client.node.target, **largest[client.name]}}
    client.submit("http", [{**job, "retry": {"max_attempts": 1}, "timeouts": {"start": "10s"}}] * 10)
    client.stop.wait(0.2)


def downloads(client: Client) -> None:
    with closing(client.node.admin.begin("GET", "/v1/cluster/backup")):
        client.stop.wait(2)


Kind = Callable[[Client], None]
READS: tuple[Kind, ...] = (lists, unread, claims, streams, waiting)
WRITES: tuple[Kind, ...] = (dense_json, ready_classes, long_errors, timers, schedules, plans, leases)
DEFINITIONS: tuple[Kind, ...] = (alerts, chains, definitions)
STORED: tuple[Kind, ...] = (due_together, replacements, cancellations, completions, open_runs, buffered_runs, keyed_classes)
# These kinds never read a response, so they record no status.
WITHOUT_STATUS: set[Kind] = {unread, streams, waiting, downloads}
KINDS = {it.__name__: it for it in (payloads, *READS, *WRITES, *DEFINITIONS, *STORED, many_queues, http_jobs, downloads)}
