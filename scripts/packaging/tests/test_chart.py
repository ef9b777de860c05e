"""The packaged chart passes Helm's linter, and renders objects that Kubernetes and the two operators accept."""

import base64
import json
import os
from pathlib import Path

import kubernetes_validate
import pytest
from commands import only, output, render
from kubernetes_api import serving, stateful_set

EVERYTHING = {
    "replicas": 5,
    "antiAffinity": "required",
    "priorityClassName": "high",
    "serviceAccountName": "jobs",
    "persistence": {"storageClass": "fast"},
    "extraEnv": [{"name": "PUNCTUAL_SECRET_KEY", "value": "x"}],
    "extraVolumes": [{"name": "backups", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "backups", "mountPath": "/backups"}],
    "tls": {"secretName": "tls", "peers": True},
    "ingress": {"host": "jobs.example.com", "className": "nginx", "tlsSecretName": "public"},
    "serviceMonitor": {"enabled": True, "tokenSecret": "viewer", "labels": {"release": "prometheus"}},
    "worker": {"enabled": True, "tokenSecret": "worker", "queue": "mail", "keda": {"prometheusUrl": "http://prometheus:9090"}},
}
PLACEMENT = {"serviceAccountName": "mail", "nodeSelector": {"pool": "jobs"}, "tolerations": [{"operator": "Exists"}]}
RESTORE = {
    "backup": {"size": "1Gi", "storageClass": "nfs", "rclone": {"secretName": "rclone"}},
    "restore": {"from": "remote:punctual/a.tar"},
    "config": {"data_dir": "/data/restored"},
    "worker": {"enabled": True, **PLACEMENT},
}
CRONJOBS = {"replicas": 1, "kubernetesWorker": {"enabled": True, "tokenSecret": "k", "namespaces": ["shop", "billing"]}}
CUSTOM = {"ServiceMonitor": "prometheus-operator", "ScaledObject": "keda"}


@pytest.fixture
def chart(release):
    return release("punctual-chart-*.tgz")


def validate_custom(one):
    module = f"@kubernetes-models/{CUSTOM[one['kind']]}/{one['apiVersion']}/{one['kind']}"
    script = f"import {{ {one['kind']} as Model }} from '{module}'; new Model({json.dumps(one)}).validate()"
    output("node", "--input-type=module", "--eval", script, cwd=os.environ["KUBERNETES_MODELS"])


def test_helm_lints_the_chart(chart):
    output("helm", "lint", "--strict", chart, "--set", "image.repository=punctual")


@pytest.mark.parametrize(
    ("values", "version", "kinds"),
    [
        ({"replicas": 1, "existingSecret": "own"}, "1.37", "Service StatefulSet"),
        ({"worker": {"enabled": True, "tokenSecret": "w"}}, "1.25", "Deployment PodDisruptionBudget Secret Service StatefulSet"),
        (CRONJOBS, "1.37", "Deployment Role RoleBinding Secret Service ServiceAccount StatefulSet"),
        (RESTORE, "1.37", "Deployment Job PersistentVolumeClaim PodDisruptionBudget Secret Service StatefulSet"),
        (EVERYTHING, "1.37", "Deployment Ingress PodDisruptionBudget ScaledObject Secret Service ServiceMonitor StatefulSet"),
    ],
)
def test_the_objects_match_their_schemas(chart, values, version, kinds):
    objects = render(chart, values)
    assert {one["kind"] for one in objects} == set(kinds.split())
    for one in objects:
        if one["kind"] in CUSTOM:
            validate_custom(one)
        else:
            kubernetes_validate.validate(one, version, strict=True)


def test_selectors_pick_the_right_objects(chart):
    objects = render(chart, EVERYTHING)
    nodes, workers = (only(objects, kind)["spec"]["template"]["metadata"]["labels"] for kind in ("StatefulSet", "Deployment"))
    services = [one for one in objects if one["kind"] == "Service"]
    budget = only(objects, "PodDisruptionBudget")["spec"]["selector"]["matchLabels"]
    for selector in [budget, *(service["spec"]["selector"] for service in services)]:
        assert selector.items() <= nodes.items() and not selector.items() <= workers.items()
    monitor = only(objects, "ServiceMonitor")["spec"]["selector"]["matchLabels"]
    (scraped,) = [one["metadata"]["name"] for one in services if monitor.items() <= one["metadata"]["labels"].items()]
    query = only(objects, "ScaledObject")["spec"]["triggers"][0]["metadata"]["query"]
    assert f'punctual_queue_backlog{{namespace="prod",service="{scraped}",queue="mail"}}' in query


def test_configuration_values_become_variables(chart):
    config = {"auto_join": False, "api_hosts": ["a.example"], "bounds": {"connections_max": 1000000}, "log": {"level": "$(X)"}}
    pod = only(render(chart, {"config": config}), "StatefulSet")["spec"]["template"]["spec"]
    env = {variable["name"]: variable.get("value") for variable in pod["containers"][0]["env"]}
    assert len(env) == len(pod["containers"][0]["env"])
    assert (env["PUNCTUAL_AUTO_JOIN"], env["PUNCTUAL_BOUNDS_CONNECTIONS_MAX"]) == ("false", "1000000")
    assert env["PUNCTUAL_LOG_LEVEL"] == "$$(X)"
    assert {"a.example", "jobs-punctual.prod.svc"} <= set(json.loads(env["PUNCTUAL_API_HOSTS"]))


@pytest.mark.parametrize(("values", "expected"), [({}, []), ({"autoRepair": True}, ["true"])])
def test_auto_repair_is_passed_only_if_it_is_on(chart: Path, values: dict[str, bool], expected: list[str]) -> None:
    pod = only(render(chart, values), "StatefulSet")["spec"]["template"]["spec"]
    env = pod["containers"][0]["env"]
    assert [variable["value"] for variable in env if variable["name"] == "PUNCTUAL_AUTO_REPAIR"] == expected


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replicas": 2}, "replicas"),
        ({"replica": 3}, "replica"),
        ({"image": {"repository": ""}}, "image.repository is required"),
        ({"worker": {"enabled": True}}, "worker.tokenSecret is required"),
        ({"kubernetesWorker": {"enabled": True, "tokenSecret": "k"}}, "kubernetesWorker.namespaces is required"),
        ({"kubernetesWorker": {"enabled": True, "namespaces": ["a"]}}, "kubernetesWorker.tokenSecret is required"),
        ({"serviceMonitor": {"enabled": True}}, "serviceMonitor.tokenSecret is required"),
        ({**RESTORE, "config": {}}, "set config.data_dir"),
        ({**RESTORE, "restore": {"from": "/data/restored/"}}, "set config.data_dir"),
        ({**RESTORE, "backup": {}}, "restore.from must be an absolute path"),
        ({**RESTORE, "restore": {"from": "/data/node", "pod": 3}}, "restore.pod must be lower"),
        ({"tls": {"peers": True}}, "tls.peers needs tls.secretName"),
    ],
)
def test_invalid_values_are_rejected(chart, values, message):
    with pytest.raises(AssertionError, match=f"Error: (?s:.*){message}"):
        render(chart, values)


def test_workers_take_a_service_account_and_a_placement(chart):
    objects = render(chart, {"worker": {"enabled": True, **PLACEMENT}})
    nodes, workers = (only(objects, kind)["spec"]["template"]["spec"] for kind in ("StatefulSet", "Deployment"))
    assert {key: workers[key] for key in PLACEMENT} == PLACEMENT
    assert not nodes["automountServiceAccountToken"] and not workers["automountServiceAccountToken"]


@pytest.mark.parametrize(("config", "url"), [({}, "https://jobs.example.com"), ({"console_url": "http://own"}, "http://own")])
def test_the_ingress_gives_the_console_url(chart, config, url):
    nodes = only(render(chart, {"ingress": {"host": "jobs.example.com"}, "config": config}), "StatefulSet")
    assert {"name": "PUNCTUAL_CONSOLE_URL", "value": url} in nodes["spec"]["template"]["spec"]["containers"][0]["env"]


def test_values_that_the_previous_chart_lacked_may_be_absent(chart):
    worker = {"enabled": True, "tokenSecret": "w", **dict.fromkeys(PLACEMENT)}
    objects = render(
        chart, {"backup": None, "restore": None, "confirmScaleDown": None, "kubernetesWorker": None, "worker": worker}
    )
    assert only(objects, "StatefulSet")["spec"]["replicas"] == 3


def test_the_kubernetes_worker_gets_a_role_in_each_namespace_even_with_an_old_charts_defaults(chart):
    worker = {
        **CRONJOBS["kubernetesWorker"],
        **dict.fromkeys(["queue", "slots", "nativeJobNames", "args", "replicas", "resources"]),
    }
    objects = render(chart, {"kubernetesWorker": worker})
    assert sorted(one["metadata"]["namespace"] for one in objects if one["kind"] == "Role") == ["billing", "shop"]
    deployment = only(objects, "Deployment")["spec"]
    flags = deployment["template"]["spec"]["containers"][0]["command"][3:]
    assert (deployment["replicas"], flags) == (
        1,
        ["--queue=kubernetes", "--slots=100", "--namespace=shop", "--namespace=billing"],
    )


def nodes_in_cluster(chart, documents, values):
    with serving(documents, ("127.0.0.1", 0)) as port:
        flags = ["--dry-run=server", "--kubeconfig=/dev/null", f"--kube-apiserver=http://127.0.0.1:{port}"]
        flags += ["--disable-openapi-validation", "--take-ownership"]
        return only(render(chart, values, *flags), "StatefulSet")


def replicas_in_cluster(chart, documents, values):
    return nodes_in_cluster(chart, documents, values)["spec"]["replicas"]


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        ({}, {"tls": {"secretName": "tls"}}, None),
        ({}, {"tls": EVERYTHING["tls"]}, "peer TLS is turned on"),
        ({"tls": EVERYTHING["tls"]}, {}, "peer TLS is turned off"),
        ({"replicas": 1}, {"replicas": 1, "tls": EVERYTHING["tls"]}, None),
        ({"existingSecret": "old"}, {"existingSecret": "both"}, None),
        ({"existingSecret": "old"}, {"existingSecret": "new"}, "the peer secret is replaced"),
    ],
)
def test_a_change_that_stops_the_rolling_restart_is_detected(chart, old, new, change):
    documents = {
        **stateful_set(3),
        "/apis/apps/v1/namespaces/prod/statefulsets/jobs-punctual": only(render(chart, old), "StatefulSet"),
    }
    for name, text in {"old": b"a\n", "both": b"b\na\n", "new": b"b\n"}.items():
        secret = {"apiVersion": "v1", "kind": "Secret", "data": {"peer-secret": base64.b64encode(text).decode()}}
        documents[f"/api/v1/namespaces/prod/secrets/{name}"] = secret
    assert nodes_in_cluster(chart, documents, new)["metadata"].get("annotations", {}).get("punctual/restart-all-pods") == change


@pytest.mark.parametrize("source", ["/data/node", "remote:punctual/a.tar"])
@pytest.mark.parametrize("hold", [True, False, None])
def test_a_restore_is_held_only_on_request(chart: str, source: str, hold: bool | None) -> None:
    job = only(render(chart, {**RESTORE, "restore": {"from": source, "hold": hold}}), "Job")
    command = " ".join(job["spec"]["template"]["spec"]["containers"][0]["command"])
    assert ("backup restore --hold" in command) == bool(hold)


def test_nodes_do_not_start_after_a_failed_restore(chart):
    def start(**status):
        job = {"apiVersion": "batch/v1", "kind": "Job", "status": status}
        documents = {**stateful_set(0), "/apis/batch/v1/namespaces/prod/jobs/jobs-punctual-restore-0": job}
        return replicas_in_cluster(chart, documents, {"config": RESTORE["config"]})

    assert start(succeeded=1) == 3
    with pytest.raises(AssertionError, match="would start without data"):
        start(failed=5)


def test_a_scale_down_must_keep_the_majority(chart):
    def scale(current, **values):
        return replicas_in_cluster(chart, stateful_set(current), values)

    assert (scale(5, replicas=3), scale(1, replicas=1), scale(3, replicas=1, confirmScaleDown=1)) == (3, 1, 1)
    for current, confirmed in [(5, 0), (3, 0), (3, 7)]:
        with pytest.raises(AssertionError, match=f"from {current} replicas to 1 would lose the majority"):
            scale(current, replicas=1, confirmScaleDown=confirmed)
