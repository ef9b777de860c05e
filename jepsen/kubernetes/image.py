"""Runs the release's image without the chart."""

import json

from chart import Case
from installation import Installation, examples
from sandbox import until

# The first job leaves an orphan, which the first process of the container must reap.
CRONTAB = """
*/2 * * * * * * sleep 1 >/dev/null 2>&1 & echo tick
@reboot echo began; until [ -e /tmp/go ]; do sleep 1; done; echo ended
"""


def start(it: Installation, *arguments: str) -> None:
    version = it.shell("./punctual --version").split()[1]
    container = {
        "name": "main",
        "image": f"punctual:{version}",
        "args": arguments,
        "volumeMounts": [{"name": "crontab", "mountPath": "/app"}],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 7070}, "periodSeconds": 2},
    }
    volumes = [{"name": "crontab", "configMap": {"name": "crontab"}}]
    pod = {"metadata": {"name": "main"}, "spec": {"restartPolicy": "Never", "containers": [container], "volumes": volumes}}
    it.cluster.call(
        "POST", f"/api/v1/namespaces/{it.name}/configmaps", {"metadata": {"name": "crontab"}, "data": {"crontab": CRONTAB}}
    )
    it.cluster.call("POST", f"/api/v1/namespaces/{it.name}/pods", pod)
    it.shell("kubectl wait --for=condition=Ready pod/main --timeout=180s")


def cron(it: Installation) -> None:
    """As the first process, `punctual cron` runs jobs, reaps orphans, and waits for a running job when it is stopped."""
    (command,) = [line for line in examples("run-a-crontab", "In a container")[0].splitlines() if line.startswith("CMD ")]
    start(it, *(word.replace("crontab", "/app/crontab") for word in json.loads(command[4:])[1:]))
    until("five runs", lambda: (log := it.shell("kubectl logs main")).count("tick\n") >= 5 and "began" in log)
    states = it.shell("""kubectl exec main -- sh -c 'grep -hs ^State: /proc/[0-9]*/status; true'""")
    assert "State:" in states and states.count("zombie") < 2, states
    it.shell("kubectl exec main -- sh -c 'kill 1; sleep 2; : >/tmp/go'", status=None)
    status = until("the exit", lambda: it.get("pods/main")["status"]["containerStatuses"][0]["state"].get("terminated"))
    assert status["exitCode"] == 0 and "ended\n" in it.shell("kubectl logs main")


CASES: list[Case] = [cron]
