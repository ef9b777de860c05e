"""Describes the library's public API as JSON. To record a release: PYTHONPATH=ITS_SOURCE python public_api.py."""

import importlib
import inspect
import json
import sys
import typing

MODULES = ["punctual", "punctual.calls", "punctual.client", "punctual.worker"]
# Only the classes and functions that these modules define are public, not those that they import.
DEFINING_MODULES = ["punctual.batch", "punctual.outbox", "punctual.submission", "punctual.testing"]


def parameters(function):
    """As text: "name", "name=default", "*name", "**name", and "*" before keyword-only ones."""
    signature = inspect.signature(function)
    bare = [one.replace(annotation=one.empty) for one in signature.parameters.values()]
    return str(signature.replace(parameters=bare, return_annotation=signature.empty))


def instances():
    import punctual
    import punctual.testing

    lease = {"payload": None, "execution_id": "e", "attempt": 1, "fencing_token": 1, "expires_in_ms": 1, "deadline_at": None}
    app = punctual.App(client=punctual.testing.FakeClient())
    task = app.task(name="t")(lambda: None)
    return [
        app, app.client, task, task.prepare(), task.enqueue(), punctual.AsyncClient(),
        punctual.BatchError([punctual.Error()]),
        punctual.Client(), punctual.Worker("q"), punctual.Job(lease, 0, None, 1), punctual.Refused(400, {}),
        punctual.Unavailable(""), punctual.RetryIn(1), punctual.GiveBack(), punctual.client.Backoff(),
    ]  # fmt: skip


def describe_class(kind, examples):
    if hasattr(kind, "__total__"):
        return {"fields": {name: getattr(hint, "__forward_arg__", hint) for name, hint in kind.__annotations__.items()}}
    members = inspect.getmembers(kind, inspect.isfunction)
    attributes = {name for one in examples if type(one) is kind for name in dir(one) if not name.startswith("_")}
    methods = {name: parameters(member) for name, member in members if name == "__init__" or not name.startswith("_")}
    return {
        "bases": [base.__name__ for base in kind.__mro__[1:-1] if "._" not in f"{base.__module__}.{base.__name__}"],
        "methods": methods,
        "attributes": sorted(attributes - methods.keys() - set(dir(Exception))),
    }


def describe():
    api, examples = {}, instances()
    for module in map(importlib.import_module, MODULES + DEFINING_MODULES):
        for name, value in sorted(vars(module).items()):
            place = f"{module.__name__}.{name}"
            is_imported = getattr(value, "__module__", None) != module.__name__
            if name.startswith("_") or (module.__name__ in DEFINING_MODULES and is_imported):
                continue
            if inspect.isclass(value) and value.__module__.startswith("punctual"):
                api[place] = describe_class(value, examples)
            elif inspect.isfunction(value) and value.__module__.startswith("punctual"):
                api[place] = {"methods": {"": parameters(value)}}
            elif typing.get_origin(value) is typing.Literal:
                api[place] = {"values": list(typing.get_args(value))}
            elif name not in vars(typing) and (
                typing.get_origin(value) or isinstance(value, int) or value in (str, typing.Any)
            ):
                api[place] = {}
    return api


if __name__ == "__main__":
    lines, seen = [], set()
    for place, entry in sorted(describe().items()):
        module, _, name = place.rpartition(".")
        if name in getattr(sys.modules[module], "__all__", [name]):
            # A class that several modules export is recorded in full only once.
            text = json.dumps(entry)
            lines.append(f"{json.dumps(place)}: {'{}' if (name, text) in seen else text}")
            seen.add((name, text))
    sys.stdout.write("{\n" + ",\n".join(lines) + "\n}\n")
