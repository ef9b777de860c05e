"""Starts a Kubernetes node, and runs parts or single cases on it. Use it through scripts/checks/kubernetes."""

import argparse
import os
import secrets
import shlex
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TypeVar

import cases
import chart
import image
import node
import parity
from cluster import CHECKOUT, Cluster
from installation import Installation
from runs import Runs
from sandbox import UnsupportedMachineError, until
from team import Team

Subject = TypeVar("Subject", Team, Installation)


def start_punctual(cluster: Cluster) -> None:
    """Starts the server that all teams share."""
    cluster.create_namespace("punctual")
    (cluster.directory / "admin-token").write_text(f"punctual_{secrets.token_hex()}")
    cluster.spawn("punctual", "punctual", "serve", PUNCTUAL_DATA_DIR="data", PUNCTUAL_ADMIN_TOKEN_FILE="admin-token")
    cluster.environment["PUNCTUAL_TOKEN_FILE"] = "admin-token"
    until("Punctual", lambda: "items" in cluster.run("punctual", "--output=json", "schedule", "list", status=None))


def run_cases(
    groups: Sequence[Sequence[Callable[[Subject], None]]], create: Callable[[str], AbstractContextManager[Subject]]
) -> list[str]:
    """Runs the groups side by side, and returns the names of the cases that failed."""
    failed = []

    def run_group(group: Sequence[Callable[[Subject], None]]) -> None:
        for case in group:
            began = time.monotonic()
            try:
                with create(case.__name__.replace("_", "-")) as subject:
                    case(subject)
                print(f"ok: {case.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
            except Exception:
                failed.append(case.__name__)
                print(f"FAILED: {case.__name__}\n{traceback.format_exc()}", flush=True)

    # After an interruption, the cases fail as soon as the node has stopped, so nothing waits for them here.
    list(ThreadPoolExecutor().map(run_group, groups))
    return failed


def check(cluster: Cluster, wanted: set[str]) -> list[str]:
    def chosen(groups: list[list[Callable[[Subject], None]]]) -> list[list[Callable[[Subject], None]]]:
        return [[case for case in group if case.__name__ in wanted] for group in groups]

    failed = run_cases(chosen([*chart.GROUPS, image.CASES]), lambda name: Installation(name, cluster))
    start_punctual(cluster)
    runs = Runs(cluster)
    for groups in ([*cases.GROUPS, parity.CASES], [cases.LAST]):
        failed += run_cases(chosen(groups), lambda name: Team(name, cluster, runs))
    return failed


def serve(cluster: Cluster) -> None:
    script = cluster.directory / "in"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(cluster.entry())} "$@"\n')
    script.chmod(0o755)
    print(
        f"The node is ready. Its images are punctual and {node.SHELL_IMAGE}, and its folder is {cluster.directory}.",
        f"  {script} helm install punctual release/chart --set image.repository=punctual,resources.requests.cpu=10m",
        f"  {script} kubectl get pods",
        f"To stop it and delete its files, press Ctrl-C or run: kill {os.getpid()}",
        sep="\n",
        flush=True,
    )
    signal.pause()


def main() -> int:
    parts = {
        "chart": [case.__name__ for group in chart.GROUPS for case in group if case != chart.upgrade],
        "upgrade": [chart.upgrade.__name__],
        "image": [case.__name__ for case in image.CASES],
        "cronjobs": [case.__name__ for group in [*cases.GROUPS, cases.LAST] for case in group],
        "parity": [case.__name__ for case in parity.CASES],
    }
    listing = "; ".join(f"{part} ({', '.join(names)})" for part, names in parts.items())
    parser = argparse.ArgumentParser(description=__doc__)
    for option in ("--tools", "--punctual", "--old-checkout", "--old-punctual"):
        parser.add_argument(option, type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--serve", action="store_true", help="only start the node")
    parser.add_argument("names", nargs="*", help=f"parts or their cases: {listing}")
    arguments = parser.parse_args()
    wanted = {case for name in arguments.names or parts for case in parts.get(name, [name])}
    if unknown := wanted.difference(*parts.values()):
        parser.error(f"there is no part or case {unknown.pop()}; these are: {listing}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The node's users must be able to read the files. Other users cannot enter the folder.
    os.umask(0o022)
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="punctual-kubernetes-")), arguments.tools)
    failed = ["the start of the node"]
    try:
        cluster.start()
        node.start(cluster)
        node.add_release(cluster, "release", CHECKOUT, arguments.punctual)
        (cluster.directory / "bin/punctual").symlink_to("../release/punctual")
        if arguments.old_checkout:
            node.add_release(cluster, "old-release", arguments.old_checkout, arguments.old_punctual)
        failed = []
        if arguments.serve:
            serve(cluster)
        else:
            failed = check(cluster, wanted)
    except UnsupportedMachineError as error:
        print(f"the node cannot run here: {error}", file=sys.stderr)
        failed = []
        return os.EX_UNAVAILABLE
    except KeyboardInterrupt:
        return 0 if arguments.serve else 1
    finally:
        cluster.close()
        if failed:
            print(f"failed: {', '.join(failed)}; the logs are in {cluster.directory}/log and var/log/pods")
        else:
            shutil.rmtree(cluster.directory)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
