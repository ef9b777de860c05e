"""The packaged chart passes Helm's linter, and renders objects that Kubernetes and the two operators accept."""

import json
import os

import kubernetes_validate
import pytest
from commands import only, output, render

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


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replicas": 2}, "replicas"),
        ({"replica": 3}, "replica"),
        ({"image": {"repository": ""}}, "image.repository is required"),
        ({"worker": {"enabled": True}}, "worker.tokenSecret is required"),
        ({"serviceMonitor": {"enabled": True}}, "serviceMonitor.tokenSecret is required"),
        ({"tls": {"peers": True}}, "tls.peers needs tls.secretName"),
    ],
)
def test_invalid_values_are_rejected(chart, values, message):
    with pytest.raises(AssertionError, match=f"Error: (?s:.*){message}"):
        render(chart, values)
