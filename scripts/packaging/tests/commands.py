"""Running commands, and waiting for their effects."""

import subprocess
import time

import yaml

PATIENCE_SECONDS = 120


def output(*command, **options):
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, f"{command[-6:]}\n{done.stdout}{done.stderr}"
    return done.stdout


def eventually(condition, what):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)
    return result


def render(chart, values, *flags):
    """The objects of the release `jobs` in the namespace `prod`."""
    values = yaml.safe_dump({"image": {"repository": "registry.example/punctual"}, **values})
    text = output("helm", "template", "jobs", chart, "--namespace", "prod", "--values", "-", *flags, input=values)
    return [one for one in yaml.safe_load_all(text) if one]


def only(objects, kind):
    (found,) = [one for one in objects if one["kind"] == kind]
    return found
