"""A library's test fake ends jobs with dependencies as the server does.

Usage: test_dependencies.py -- DRIVER [ARGUMENTS], with the driver of test_rules.py. PUNCTUAL_BIN is the server.

For the command `dependencies`, the driver enqueues `jobs` into `queue`, or into the fake if `fake` is true. Each job has a
`name`, the names that it runs `after`, `run_if` and `otherwise`, and fails for good if `fails` is true. The driver cancels
the jobs with `cancel`, and runs the rest. It enqueues and runs the `late` jobs only after that. Then it prints each job's
`name` and `state`, and whether it `ran`.
"""

from __future__ import annotations

import itertools
import sys
import unittest
from typing import Any

import test_rules

CONDITIONS = [(None, None), ("succeeded", "dead_letter"), ("failed", None), ("ended", None)]
setUpModule = test_rules.setUpModule


def job(name: str, *after: str, **fields: object) -> dict[str, Any]:
    defaults = {"fails": False, "cancel": False, "run_if": None, "otherwise": None, "late": False}
    return {"name": name, "after": after, **defaults, **fields}


def scenarios() -> list[dict[str, Any]]:
    """Every condition after every way to end, and after each pair of those, before and after the parents end."""
    jobs = []
    for run_if, otherwise in CONDITIONS:
        parents = [
            job(f"{run_if}-good"),
            job(f"{run_if}-bad", fails=True),
            job(f"{run_if}-cancelled", f"{run_if}-good", cancel=True),
            job(f"{run_if}-unmet", f"{run_if}-bad"),
            job(f"{run_if}-kept", f"{run_if}-bad", otherwise="dead_letter"),
        ]
        jobs += parents
        for count, late in itertools.product((1, 2), (False, True)):
            for after in itertools.combinations([one["name"] for one in parents], count):
                name = f"{'late' if late else 'early'}-after-{'-and-'.join(after)}"
                jobs.append(job(name, *after, run_if=run_if, otherwise=otherwise, late=late))
    return jobs


class Dependencies(unittest.TestCase):
    def test_the_fake_follows_the_server(self) -> None:
        command = {"do": "dependencies", "queue": "dependencies", "jobs": scenarios()}
        server, fake = (
            {line["name"]: (line["state"], line["ran"]) for line in test_rules.run({**command, "fake": is_fake})}
            for is_fake in (False, True)
        )
        assert len(server) == len(command["jobs"])
        assert server["early-after-failed-good"] == ("cancelled", False)
        assert server["early-after-failed-bad"] == ("succeeded", True)
        assert fake == server, {name: (one, fake.get(name)) for name, one in server.items() if fake.get(name) != one}


if __name__ == "__main__":
    if sys.argv[1:2] != ["--"]:
        sys.exit(__doc__)
    test_rules.driver = sys.argv[2:]
    unittest.main(argv=sys.argv[:1])
