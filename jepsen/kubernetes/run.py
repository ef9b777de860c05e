"""Starts Kubernetes, its stand-in node and a Punctual node, and runs the cases. Use it through scripts/checks/kubernetes."""

import argparse
import secrets
import shutil
import signal
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases import GROUPS, LAST, Case
from cluster import Cluster, free_port, until
from node import Node
from team import Team


def start_punctual(cluster: Cluster, binary: Path) -> None:
    (cluster.directory / "bin").mkdir()
    (cluster.directory / "bin/punctual").symlink_to(binary)
    (cluster.directory / "admin-token").write_text(f"punctual_{secrets.token_hex()}")
    address = f"127.0.0.1:{free_port()}"
    cluster.environment["PATH"] = f"{cluster.directory}/bin:{cluster.environment['PATH']}"
    cluster.spawn(
        "punctual",
        "punctual",
        "serve",
        f"--listen={address}",
        PUNCTUAL_DATA_DIR="data",
        PUNCTUAL_ADMIN_TOKEN_FILE="admin-token",
    )
    cluster.environment |= {"PUNCTUAL_SERVER": f"http://{address}", "PUNCTUAL_TOKEN_FILE": "admin-token"}
    until("Punctual", lambda: "items" in cluster.run("punctual", "--output=json", "schedule", "list", status=None))


def main() -> int:
    names = [case.__name__ for group in [*GROUPS, [LAST]] for case in group]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--punctual", type=Path, required=True)
    parser.add_argument("cases", nargs="*", help=", ".join(names))
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(names):
        parser.error(f"there is no case {unknown.pop()}; these are: {', '.join(names)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="punctual-kubernetes-")))
    node = Node(cluster)
    failed: list[str] = []

    def run_group(group: list[Case]) -> None:
        for case in (it for it in group if it.__name__ in (arguments.cases or names) and not node.is_stopped):
            name, began = case.__name__.replace("_", "-"), time.monotonic()
            try:
                case(Team(name, cluster, node))
                print(f"ok: {name} ({time.monotonic() - began:.0f} s)", flush=True)
            except Exception:
                failed.append(name)
                print(f"FAILED: {name}\n{traceback.format_exc()}", flush=True)
            if name in cluster.processes:
                cluster.kill(name)

    pool = ThreadPoolExecutor(len(GROUPS))
    try:
        cluster.start()
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "punctual"}})
        node.start()
        start_punctual(cluster, arguments.punctual.resolve())
        list(pool.map(run_group, GROUPS))
        run_group([LAST])
    finally:
        node.stop()
        # A case that is still running can start a worker, so the second pass follows its end.
        for _ in range(2):
            for name in list(cluster.processes):
                cluster.kill(name)
            pool.shutdown()
    if failed:
        print(f"failed: {', '.join(failed)}; the logs are in {cluster.directory}")
        return 1
    shutil.rmtree(cluster.directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
