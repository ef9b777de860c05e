"""Records what a release promises, in the folder of that release: python3 record.py BINARY CHECKOUT FOLDER.

BINARY is built from CHECKOUT. With --data-only, only the data directories are recorded.
"""

import argparse
import json
import tarfile
import tempfile
from pathlib import Path

import invited_host
import manual
import names
import open_alerts
import open_changes
import open_problems
import open_sequences
import open_work
import openapi
from node import running

TENANT = "/v1/tenants/acme"
EXECUTIONS = f"{TENANT}/executions"
RULES = {
    "tick": {"every": "1m"},
    "nightly": {"cron": "30 2 * * *", "time_zone": "Europe/Berlin"},
    "once": {"at": "2090-01-01T00:00:00Z"},
    "paused": {"cron": "0 * * * *"},
}
NOTIFY = {"on": ["dead_lettered"], "queue": "notices"}
MANIFEST = {"kind": "Schedule", "name": "acme/managed", "spec": {"rule": {"every": "1d"}, "queue": "ticks"}}
# Objects of feature level 2, each with the paths that read it back.
LEVEL_2: list[tuple] = [
    ("PUT", f"{TENANT}/calendars/holidays", {"exclude_dates": ["2090-12-25"]}, f"{TENANT}/calendars"),
    ("PUT", f"{TENANT}/schedules/workdays", {"rule": {"cron": "0 9 * * *", "calendars": ["holidays"]}, "notify": NOTIFY}),
    ("PUT", f"{TENANT}/schedules/weekly", {"rule": {"rrule": "DTSTART:20900101T090000Z\nRRULE:FREQ=WEEKLY"}}),
    ("PUT", f"{TENANT}/schedules/loop", {"rule": {"after_end": "1d"}, "queue": "later"}),
    ("PUT", f"{TENANT}/schedules/ping", {"rule": {"at": "2090-01-01T00:00:00Z"}, "http": {"url": "http://127.0.0.1:9/"}}),
    ("PUT", "/v1/queues/mail/brake", {"max_failed": 50, "window": 60}, "/v1/brakes"),
    ("PUT", f"{TENANT}/throttle", {"max_leased": 20}, "/v1/throttles"),
    ("POST", "/v1/kinds/held:pause", {"reason": "maintenance"}, "/v1/kinds"),
    ("POST", "/v1/tokens", {"token": "ci", "roles": ["producer"], "tenants": ["acme"]}, "/v1/tokens"),
    ("POST", EXECUTIONS, {"execution_id": "follower", "kind": "k", "queue": "later", "after": ["delayed"]}),
    ("POST", "/v1/operations", {"action": "cancel", "tenant": "acme", "filter": {"kind": "unwanted"}}, "/v1/operations"),
    ("POST", "/v1/plans", {"collection": "ops", "manifests": [MANIFEST]}, "/v1/plans", "/v1/resources"),
    ("GET", "/v1/audit", None, "/v1/audit", f"{TENANT}/dead-letters/groups"),
]


def lease(node, name, **fields):
    node.request("POST", EXECUTIONS, {"execution_id": name, "kind": "k", "queue": "mail", "payload": {"to": name}, **fields})
    claim = {"worker_id": "w", "lease_ms": 600_000, "wait_ms": 5_000}
    (granted,) = node.request("POST", "/v1/queues/mail/leases:claim", claim)["leases"]
    return {key: granted[key] for key in ("execution_id", "attempt", "fencing_token")}


def populate(node):
    """Stores one of each kind of object. Returns what a later release has to show and accept."""
    routes = node.get("/openapi.json")["paths"]
    begun, begun_paths = open_work.begin(node) if "/v1/tenants/{tenant}/batches" in routes else (None, [])
    has_problems = "/v1/problems" in routes
    if has_problems:
        open_problems.begin(node)
    has_alerts = "/v1/activity" in routes
    if has_alerts:
        begun_paths += open_alerts.begin(node)
    operation = None
    if "/v1/invitations" in routes:
        operation, changed_paths = open_changes.begin(node)
        begun_paths += changed_paths
    has_sequences = "/v1/tenants/{tenant}/schedule-groups" in routes
    if has_sequences:
        begun_paths += open_sequences.begin(node)
    node.request("PUT", TENANT, {"weight": 3, "max_leased": 50})
    node.request("PUT", "/v1/queues/mail", {"max_leased": 9, "allowed_tenants": ["acme"]})
    node.request("PUT", f"{TENANT}/keys/printer", {"max_leased": 2})
    for name, rule in RULES.items():
        schedule = {
            "rule": rule,
            "queue": "ticks",
            "overlap": {"policy": "allow"},
            "payload": {"name": name},
            "labels": {"team": "a"},
        }
        node.request("PUT", f"{TENANT}/schedules/{name}", schedule)
    node.request("POST", f"{TENANT}/schedules/paused:pause", {"reason": "not today"})
    node.advance("1m")
    error = {"error": {"type": "Broken", "message": "no route"}}
    for action, report in [
        ("complete", {**lease(node, "succeeded"), "result": {"sent": True}}),
        ("fail", {**lease(node, "dead", retry={"max_attempts": 1}), **error}),
        ("fail", {**lease(node, "retrying", retry={"initial_backoff": "1h", "max_backoff": "1h"}), **error}),
    ]:
        node.request("POST", f"/v1/leases:{action}", {"worker_id": "w", "leases": [report]})
    live = lease(node, "leased", concurrency_key="printer")
    later: dict[str, dict] = {"delayed": {"delay": "30d"}, "unique": {"unique": {"key": "u"}}, "cancelled": {}}
    for name, fields in later.items():
        node.request("POST", EXECUTIONS, {"execution_id": name, "kind": "k", "queue": "later", **fields})
    node.request("POST", f"{EXECUTIONS}/cancelled:cancel", {})
    keyed = {"kind": "k", "queue": "later"}
    first = node.request("POST", EXECUTIONS, keyed, {"Idempotency-Key": "once"})

    paths = ["/v1/tenants", "/v1/queues", f"{TENANT}/keys/printer", f"{TENANT}/dead-letters"]
    paths += [f"{TENANT}/schedules?view=full", f"{EXECUTIONS}?view=full", f"{TENANT}/schedules/tick/occurrences"]
    if "/v1/plans" in routes:
        for method, path, body, *read_back in LEVEL_2:
            response = node.request(method, path, body)
            paths += read_back
            if path == "/v1/plans":
                node.request("POST", f"/v1/plans/{response['plan_id']}:apply", {"plan_hash": response["plan_hash"]})
        for _ in range(10):
            node.advance("1s")
    return {
        "lease": live,
        "repeat": {"path": EXECUTIONS, "body": keyed, "key": "once", "execution_id": first["execution_id"]},
        "open_work": begun,
        "open_problems": has_problems,
        "open_alerts": has_alerts,
        "open_changes": operation,
        "open_sequences": has_sequences,
        "responses": {path: node.get(path) for path in paths + begun_paths},
    }


def write_json(path, value):
    """One line for each member of the second level, so that the file is small and can still be searched."""

    def text(value, depth):
        if depth == 0 or not isinstance(value, dict):
            return json.dumps(value, sort_keys=True, separators=(",", ":"))
        lines = (f"{json.dumps(k)}:{text(v, depth - (k != 'components'))}" for k, v in sorted(value.items()))
        return "{\n" + ",\n".join(lines) + "\n}"

    path.write_text(text(value, 2) + "\n")


def without_traces(member):
    """Leaves out RocksDB's diagnostic logs, which name the machine that wrote them."""
    return None if Path(member.name).name.startswith("LOG") else member


def archive_data(directory: str, path: Path) -> None:
    with tarfile.open(path, "w:xz") as archive:
        archive.add(directory, "data", filter=without_traces)


def record_invited_host(binary: str, folder: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        write_json(folder / "invited.json", invited_host.begin(binary, Path(scratch)))
        archive_data(f"{scratch}/node/data", folder / "invited.tar.xz")


def record_manual(binary: str, checkout: Path, folder: Path) -> None:
    # A manual clock resumes at the time in its data directory, so the dates in the examples never pass.
    with tempfile.TemporaryDirectory() as scratch:
        with running(binary, scratch) as node:
            node.advance("1s")
        archive_data(scratch, folder / "empty.tar.xz")
    write_json(folder / "manual.json", manual.record(binary, checkout, folder / "empty.tar.xz"))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("checkout", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--data-only", action="store_true")
    args = parser.parse_args()
    args.folder.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        with running(args.binary, scratch) as node:
            document = node.get("/openapi.json")
            write_json(args.folder / "data.json", populate(node))
        archive_data(scratch, args.folder / "data.tar.xz")
    if "/v1/invitations" in document["paths"]:
        record_invited_host(args.binary, args.folder)
    if not args.data_only:
        write_json(args.folder / "openapi.json", openapi.without_prose(document))
        (metrics,) = args.checkout.glob("docs/**/metrics.md")
        found = (
            names.of_all_commands(args.binary) | names.of_configuration(args.binary) | names.of_metrics(metrics.read_text())
        )
        (args.folder / "names.txt").write_text("".join(f"{name}\n" for name in sorted(found)))
        record_manual(args.binary, args.checkout, args.folder)


if __name__ == "__main__":
    main()
