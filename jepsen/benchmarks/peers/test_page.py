"""Tests how the performance page's command continues a run and writes its tables."""

from __future__ import annotations

import json
import re
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import baseline
import instructions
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

    def test_baselines_are_not_mixed(self) -> None:
        for _ in range(2):
            page.check_baseline(self.directory, page.__file__)
        self.assertRaisesRegex(SystemExit, "another baseline", page.check_baseline, self.directory, __file__)

    def test_a_build_keeps_its_description_until_another_is_given(self) -> None:
        described = [page.describe_build(self.directory, given) for given in (None, "a", None, "b")]
        self.assertEqual(described, [page.DIST_BUILD, "a", "a", "b"])

    def test_wrong_paths_are_rejected_before_anything_is_loaded(self) -> None:
        (self.directory / "mission").mkdir()
        required, inner = ["results", "--commit=HEAD"], str(self.directory / "mission")
        self.enterContext(mock.patch("argparse.ArgumentParser.error", side_effect=sys.exit))
        self.assertEqual(page.parse([*required, f"--data={self.directory}"]).data, self.directory)
        self.assertRaisesRegex(SystemExit, "has no schedules", page.parse, [*required, "--data", inner])
        self.assertRaisesRegex(SystemExit, "is not a file", page.parse, [*required, "--baseline", "old", inner])

    def test_a_table_replaces_only_the_table_below_its_heading(self) -> None:
        text = "# A\n\nProse.\n\n## B\n\n{}\n\nMore.\n\n| other |\n"
        old = text.format("| old |\n|---|")
        self.assertEqual(page_text.replace_blocks(old, {"B": "| new |"}), text.format("| new |"))
        for heading in "AC":
            self.assertRaises(SystemExit, page_text.replace_blocks, old, {heading: "| new |"})

    def copy_files(self) -> dict[str, str]:
        files = {name: (page.REPOSITORY / name).read_text() for name in page_text.FILES}
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)
        return files

    def test_the_summaries_agree_with_the_recorded_tables_and_builds(self) -> None:
        before = self.copy_files()
        page_text.write(self.directory, {}, [], {})
        self.assertEqual({name: (self.directory / name).read_text() for name in before}, before)
        self.assertIn(page_text.worst_cases(before[page_text.MATRIX]), before[page_text.PAGE])

    def test_one_table_is_refreshed_alone_and_only_another_setup_is_named(self) -> None:
        before = self.copy_files()
        results = {"failover": [{"first_grant_ms": {"p50": 1, "max": 2}}] * 2}
        builds = json.loads(before[page_text.BUILDS])
        page_text.write(self.directory, results, ["failover"], builds["failover"] | {"commit": "new"})
        added = set((self.directory / page_text.PAGE).read_text().splitlines()) - set(before[page_text.PAGE].splitlines())
        self.assertEqual(added, {f"| Dead {part} | 1 ms | 2 ms |" for part in ("process", "machine")})
        self.assertEqual(json.loads((self.directory / page_text.BUILDS).read_text())["failover"]["commit"], "new")

        page_text.write(self.directory, results, ["failover"], {"build": "another build", "machine": "64 cores"})
        words = " ".join((self.directory / page_text.PAGE).read_text().split())
        self.assertIn('Under "Leader election", the figures were measured with another build, on 64 cores.', words)
        self.assertEqual((self.directory / page_text.README).read_text(), before[page_text.README])

    def test_the_readme_names_the_cores_that_were_measured(self) -> None:
        files = self.copy_files()
        builds = json.loads(files[page_text.BUILDS])
        builds["hour"]["machine"] = "64 cores (a model)"
        (self.directory / page_text.BUILDS).write_text(json.dumps(builds))
        page_text.write(self.directory, {}, [], {})
        self.assertIn("On 64 cores", (self.directory / page_text.README).read_text())

    def test_the_failover_summary_has_the_longest_time_of_each_group_of_faults(self) -> None:
        none = "\N{EN DASH}"
        rows = [
            ["`silent`", "leader", f"9.5 / {none}", "0 / 1"],
            ["`frozen`", "follower", "1.0 / 13.0", "2 / 0"],
            ["`other`", "leader", f"{none} / {none}", "0 / 0"],
        ]
        summary = page_text.worst_cases(tables.table(["Fault", "On", "Wait", "Jobs"], rows))
        self.assertEqual(
            page_text.rows_of(summary)[1:], [["A machine dies or freezes", "13.0 s", "3"], ["`other`", none, "0"]]
        )

    def test_both_cluster_sizes_of_a_fault_share_a_row(self) -> None:
        cases = [("leader", 3, 1.5), ("leader", 5, 1.7), ("follower", 3, 0.2), ("follower", 5, 0.3)]
        rows = [["`frozen`", role, str(nodes), f"{wait} s", "valid"] for role, nodes, wait in cases]
        output = tables.table(["Fault", "On", "Nodes", "Server list", "Verdict"], rows) + "\n\n4 runs"
        self.assertEqual(
            page_text.rows_of(page_text.matrix({"faults": [{"output": output}]})),
            [["Fault", "On", "Server list"], ["`frozen`", "leader", "1.5 / 1.7"], ["`frozen`", "follower", "0.2 / 0.3"]],
        )

    def test_costs_are_medians_and_ratios_pair_the_rounds(self) -> None:
        rest = {"client_cpu_us_per_item": 5, "raft_thread_us_per_item": 3}
        ours, theirs = ([{"server_cpu_us_per_item": us, **rest} for us in side] for side in ([10, 90, 20], [40, 45, 20]))
        summary = server_cost.summary(dict(zip(server_cost.WORKLOADS, [ours, theirs] * 3, strict=True)))
        self.assertIn("| 3 | 20 | 25 | BullMQ | 40 | 45 | 1.00 (0.25\N{EN DASH}2.00) |", summary)

    def test_the_largest_baseline_burst_leaves_room_for_the_runs_with_jitter(self) -> None:
        for burst, smoke, schedules in [(479_000, False, 5_000_000), (500_000, False, 5_210_000), (500_000, True, 50_000)]:
            options = mock.Mock(burst=burst, smoke=smoke, binary=__file__, keep=self.directory)
            with mock.patch("baseline.measure_copy") as measure:
                baseline.mission("burst", "punctual", options)
            self.assertRegex(measure.call_args.args[0], f"--resting {schedules} .* --burst {1_000 if smoke else burst} ")

    def test_an_interval_is_as_wide_as_the_turns_disagree(self) -> None:
        theirs = [100.0, 200.0] * 10
        self.assertEqual(tables.ratio_with_interval([50, 100] * 10, theirs), "0.50 (95%: 0.50\N{EN DASH}0.50)")
        ratio, low, high = map(float, re.findall(r"\d\.\d+", tables.ratio_with_interval([100, 50] * 10, theirs)))
        self.assertTrue(0.3 < low < 0.45 < ratio == 0.5 < 0.6 < high < 0.75, (ratio, low, high))

    def test_a_count_fails_only_above_its_noise_and_in_the_setup_of_its_baseline(self) -> None:
        setup, other = {"rustc": "1"}, {"rustc": "2"}
        recorded = {"setup": setup, "counts": {"job": {"instructions": 1_000, "syncs": 3}}}
        for used, count, syncs, status, words in [
            (setup, 1_008, 3, 0, "No count rose"),
            (setup, 900, 3, 0, "lower the baseline"),
            (setup, 1_012, 3, 1, "must say why"),
            (other, 1_025, 3, instructions.SKIPPED, "the baseline is for"),
            (other, 1_000, 4, 1, "job: syncs"),
        ]:
            found = instructions.verdict(recorded, used, {"job": {"instructions": count, "syncs": syncs}})
            self.assertEqual(found[0], status, found)
            self.assertIn(words, found[1])

    def test_an_axis_covers_its_largest_value(self) -> None:
        self.assertEqual(tables.axis(250_000), list(range(0, 250_001, 50_000)))
        self.assertEqual(tables.axis(6.1), [0, 2, 4, 6, 8])
