"""This build keeps the interface and opens the data of every release that has a folder here."""

import contextlib
import copy
import itertools
import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import invited_host
import names
import open_alerts
import open_changes
import open_problems
import open_sequences
import open_work
import openapi
from node import running

HERE = Path(__file__).parent
BINARY = os.environ["PUNCTUAL_BIN"]
# A new leader extends leases, and a cursor is opaque.
VOLATILE = {"lease_expires_at", "expires_in_ms", "next_cursor"}


def differences(old, new, at):
    """Everything in `old` that `new` lacks or shows differently. Additional fields are no difference."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old.keys() - VOLATILE:
            yield from differences(old[key], new.get(key, "(missing)"), f"{at}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for i, pair in enumerate(zip(old, new, strict=True)):
            yield from differences(*pair, f"{at}[{i}]")
    elif old != new:
        yield f"{at}: was {old!r}, is {new!r}"


def missing_names(released):
    # Wrapped examples were once recorded as flags without a value. Their real forms are checked.
    released = {n for n in released if f"{n} VALUE" not in released}
    present = names.of_configuration(BINARY) | names.of_metrics((HERE / "../../docs/reference/metrics.md").read_text())
    commands = {
        tuple(itertools.takewhile(lambda word: word[0] != "-", n.split()[1:])) for n in released if n.startswith("command")
    }
    for command in commands:
        present |= names.of_command(BINARY, command)
    return sorted(n for n in released - present if not (n.startswith("command") and names.is_accepted(BINARY, n)))


def recorded(name):
    found = sorted(HERE.glob(f"*/{name}"))
    assert found, f"no release has {name}"
    return found


class Interface(unittest.TestCase):
    maxDiff = None

    def test_commands_flags_keys_and_metrics_remain(self):
        for path in recorded("names.txt"):
            self.assertEqual(missing_names(set(path.read_text().splitlines())), [], path.parent.name)

    def test_a_removed_name_is_noticed(self):
        gone = [
            "command gone",
            "command serve --dev VALUE",
            "command serve --gone",
            "key log.gone",
            "metric punctual_gone gauge",
        ]
        self.assertEqual(missing_names({*gone, "command serve --dev", "key log.level"}), gone)

    def test_the_http_api_is_not_narrowed(self):
        with tempfile.TemporaryDirectory() as scratch, running(BINARY, scratch) as node:
            document = node.get("/openapi.json")
        for path in recorded("openapi.json"):
            self.assertEqual(openapi.breaks(json.loads(path.read_text()), document), [], path.parent.name)

    def test_narrowing_is_noticed_and_adding_is_not(self):
        old = json.loads(recorded("openapi.json")[0].read_text())

        def count(name, change):
            new = copy.deepcopy(old)
            change(new["components"]["schemas"][name])
            return len(openapi.breaks(old, new))

        self.assertEqual(count("SubmitExecution", lambda s: s["properties"].update(new={"type": "string"})), 0)
        self.assertEqual(count("SubmitExecution", lambda s: s["properties"].pop("delay")), 1)
        self.assertEqual(count("SubmitExecution", lambda s: s.update(required=["queue"])), 1)
        self.assertEqual(count("SubmitExecution", lambda s: s["properties"]["priority"].update(maximum=5)), 1)
        self.assertEqual(count("Execution", lambda s: s["required"].remove("kind")), 1)
        self.assertEqual(count("Cause", lambda s: s["enum"].append("new")), 1)


class Data(unittest.TestCase):
    maxDiff = None

    def test_data_directories_open_whole_and_their_work_goes_on(self):
        for path in recorded("data.json"):
            with self.subTest(path.parent.name), self.unpacked(path) as data, running(BINARY, data) as node:
                self.check(node, json.loads(path.read_text()))

    def test_an_invited_host_keeps_its_token_and_its_restricted_queue(self) -> None:
        for path in recorded("invited.json"):
            with self.subTest(path.parent.name), self.unpacked(path) as data:
                invited_host.finish(BINARY, data, json.loads(path.read_text()))

    @contextlib.contextmanager
    def unpacked(self, path):
        """Yields the data directory that belongs to a JSON file, and verifies it afterwards."""
        with tempfile.TemporaryDirectory() as scratch:
            subprocess.run(["tar", "-xf", path.with_suffix(".tar.xz"), "--no-same-owner", "-C", scratch], check=True)
            yield f"{scratch}/data"
            verified = names.run(BINARY, "store", "verify", "--data-dir", f"{scratch}/data")
            self.assertEqual(verified.returncode, 0, verified.stdout + verified.stderr)

    def check(self, node, stored):
        changed = [line for path, old in stored["responses"].items() for line in differences(old, node.get(path), path)]
        self.assertEqual(changed, [])

        repeat = stored["repeat"]
        response = node.request("POST", repeat["path"], repeat["body"], {"Idempotency-Key": repeat["key"]})
        self.assertEqual(response["execution_id"], repeat["execution_id"])

        node.request("POST", "/v1/leases:complete", {"worker_id": "w", "leases": [stored["lease"]]})
        self.assertEqual(node.get(f"{repeat['path']}/leased")["state"], "succeeded")

        # Check the open alerts before moving the clock. After five minutes without a worker, the queues get alerts of
        # their own.
        if stored.get("open_alerts"):
            open_alerts.finish(node)

        ticks = f"{repeat['path']}?schedule=tick"
        before = len(node.get(ticks)["items"])
        for _ in range(3):
            node.advance("1m")
        self.assertEqual(len(node.get(ticks)["items"]), before + 3)

        if stored.get("open_changes"):
            open_changes.finish(node, stored["open_changes"])
        if stored.get("open_problems"):
            open_problems.finish(node)
        if stored.get("open_work"):
            open_work.finish(node, stored["open_work"])
        if stored.get("open_sequences"):
            open_sequences.finish(node)
