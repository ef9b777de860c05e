"""Tests how the performance page's command continues a run and writes its tables."""

from __future__ import annotations

import tempfile
import unittest
from pathlib import Path
from unittest import mock

import page
import page_text
import server_cost
import tables


class PageTest(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch("page.log"))

    def test_only_an_interrupted_measurement_is_repeated(self) -> None:
        measure = mock.Mock(side_effect=[KeyboardInterrupt, 1, 2])
        self.assertRaises(KeyboardInterrupt, page.saved, self.directory, "row.0", measure)
        self.assertEqual([page.saved(self.directory, name, measure) for name in ("row.0", "row.0", "row.1")], [1, 1, 2])

    def test_builds_and_machines_are_not_mixed(self) -> None:
        setup = {"build": "a", "machine": "a"}
        for key in setup:
            page.check_setup(self.directory, setup)
            with self.assertRaisesRegex(SystemExit, f"{key} a, not b"):
                page.check_setup(self.directory, {**setup, key: "b"})

    def test_another_or_an_unknown_commit_is_rejected(self) -> None:
        self.enterContext(mock.patch("subprocess.run", side_effect=[mock.Mock(stdout=found) for found in ("a", "b", "")]))
        self.assertEqual(page.check_commit(self.directory, "a"), "a")
        for message in ("commit a, not b", "not a commit"):
            self.assertRaisesRegex(SystemExit, message, page.check_commit, self.directory, "b")

    def test_a_table_replaces_only_the_table_below_its_heading(self) -> None:
        text = "# A\n\nProse.\n\n## B\n\n{}\n\nMore.\n\n| other |\n"
        old = text.format("| old |\n|---|")
        self.assertEqual(page_text.replace_blocks(old, {"B": "| new |"}), text.format("| new |"))
        for heading in "AC":
            self.assertRaises(SystemExit, page_text.replace_blocks, old, {heading: "| new |"})

    def test_costs_are_medians_and_ratios_pair_the_rounds(self) -> None:
        rest = {"client_cpu_us_per_item": 5, "raft_thread_us_per_item": 3}
        ours, theirs = ([{"server_cpu_us_per_item": us, **rest} for us in side] for side in ([10, 90, 20], [40, 45, 20]))
        summary = server_cost.summary(dict(zip(server_cost.WORKLOADS, [ours, theirs] * 3, strict=True)))
        self.assertIn("| 3 | 20 | 25 | BullMQ | 40 | 45 | 1.00 (0.25\N{EN DASH}2.00) |", summary)

    def test_an_axis_covers_its_largest_value(self) -> None:
        self.assertEqual(tables.axis(250_000), list(range(0, 250_001, 50_000)))
        self.assertEqual(tables.axis(6.1), [0, 2, 4, 6, 8])
