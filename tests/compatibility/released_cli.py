"""0.6.0's `export` and `apply -o json` work against this build's server as they do against their own.

That `export` fails on an unknown field outside `status`. That `apply` prints a plan's warning before its JSON error, unless
it knows the code. PUNCTUAL_OLD_BIN is 0.6.0, and PUNCTUAL_BIN is this build. released_cli.toml has the examples.
"""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import tomllib
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from node import Node, running
from open_work import PATIENCE, webhook

OLD, NEW = os.environ["PUNCTUAL_OLD_BIN"], os.environ["PUNCTUAL_BIN"]
HERE = Path(__file__).resolve().parent
EXAMPLES = (HERE / "released_cli.toml").read_text()
# The schemas of the responses that `export` passes to its strict parser.
EXPORTED = ["Brake", "Calendar", "Channel", "LogLimit", "Manifest", "Notify", "Queue", "Rate", "Schedule", "Tenant"]
# `code: "x"`, `let code = "x"`, `warning("x", …)` and `("x", text.to_owned())`.
CODE = re.compile(r'(?:\bcode(?::| =) |\bwarn(?:ing)?\(\s*|\((?="\w+", text\b))"([a-z_0-9]+)"')


def exported_fields(document: dict[str, Any]) -> set[str]:
    """The fields and enum values of those schemas, and of the schemas that they contain."""
    found, names = set(), list(EXPORTED)
    for name in names:
        schema = document["components"]["schemas"][name]
        found |= {f"{name}={value}" for value in schema.get("enum", ())}
        for field, inner in schema.get("properties", {}).items():
            found.add(f"{name}.{field}")
            if field != "status":
                names += set(re.findall(r"schemas/(\w+)", json.dumps(inner))) - set(names)
    return found


def codes_in_source() -> set[str]:
    """The codes in the server's files that build a `Warning`."""
    source = HERE.parents[1] / "src"
    files = [
        it for it in source.rglob("*.rs") if not re.search(r"^(cli|import|terminal)/|tests", str(it.relative_to(source)))
    ]
    texts = [it.read_text().partition("\n#[cfg(test)]\nmod tests {")[0] for it in files]
    return {code for text in texts if re.search(r"\bWarning \{", text) for code in CODE.findall(text)}


class Site:
    """A node of either version, and the old CLI."""

    def __init__(self, node: Node, folder: Path) -> None:
        self.node, self.folder = node, folder

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [OLD, "--server", self.node.url, "--timeout", f"{PATIENCE}s", "-o", "json", *words]
        environment = {"HOME": str(self.folder), "PUNCTUAL_HOME": str(self.folder), "TMPDIR": str(self.folder)}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=PATIENCE)

    def output(self, *words: str, code: int = 0) -> Any:
        done = self.cli(*words)
        assert done.returncode == code, done
        return json.loads(done.stdout)

    def export(self, name: str, *flags: str) -> dict[str, str]:
        return {path: (self.folder / path).read_text() for path in self.output("export", name, *flags)["files"]}

    def apply(self, name: str, manifests: list[Any]) -> tuple[set[str], int]:
        """Applies a stale plan and a current one. Returns the warnings' codes, and how many lines precede the JSON error."""
        file, flags = self.folder / f"{name}.json", [f"{name}.json", "-c", name, "--adopt", "--ignore-health"]
        file.write_text(json.dumps([{"kind": "Queue", "name": name}]))
        stale = self.output("plan", *flags, code=2)["plan_hash"]
        file.write_text(json.dumps(manifests))
        failed = self.cli("apply", *flags, "--plan", stale)
        *before, error = failed.stderr.splitlines()
        assert failed.returncode == json.loads(error)["exit_code"] == 5, failed
        planned = self.output("plan", *flags, code=2)
        applied = self.output("apply", "--plan", planned["plan_hash"], "--ignore-health")
        return {it["code"] for plan in (planned, applied) for it in plan.get("warnings", ())}, len(before)


class ReleasedCli(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        web = self.enterContext(webhook())[0]["url"].split("/")[2]
        self.examples = tomllib.loads(EXAMPLES.replace("://WEB", f"://{web}"))

    @contextlib.contextmanager
    def site(self, binary: str, settings: dict[str, str] | None = None) -> Iterator[Site]:
        with tempfile.TemporaryDirectory() as folder, running(binary, f"{folder}/data", settings or {}) as node:
            if not settings:
                worker = {"worker_id": "silent", "wait_ms": 0, "labels": {"user": "ann", "command-user": "optional"}}
                node.request("POST", "/v1/queues/silent/leases:claim", worker)
                node.advance("4m")
                for path, body in self.examples["objects"].items():
                    node.request("PUT", f"/v1/{path}", body)
            yield Site(node, Path(folder))

    def test_exported_objects_have_no_new_field(self) -> None:
        with self.site(OLD) as old, self.site(NEW) as new:
            known, sent = (exported_fields(it.node.get("/openapi.json")) for it in (old, new))
        self.assertIn("RetryPolicy.max_attempts", known)
        self.assertEqual(sent - known, set(), "0.6.0's export fails on these; put them into `status`, or another endpoint")

    def test_export_writes_the_same_files(self) -> None:
        def exports(binary: str) -> dict[str, str]:
            with self.site(binary) as site:
                files = site.export("plain") | site.export("all", "--all-settings")
                site.output("adopt", "all", "-c", "all")
                files |= site.export("stored", "-c", "all", "--all-settings")
                return {path: re.sub(r"anchor: .*", "anchor: TIME", text) for path, text in files.items()}

        files = exports(NEW)
        self.assertEqual(files, exports(OLD))
        kinds = {path.split("/")[1] for path in files}
        self.assertEqual(kinds, {"calendar", "channel", "concurrencykey", "jobkind", "queue", "schedule", "tenant"})

    def test_plans_have_no_new_warning(self) -> None:
        def outcomes(binary: str) -> Iterator[tuple[str, tuple[set[str], int]]]:
            with self.site(binary) as usual:
                for code, plan in self.examples["plans"].items():
                    manifests = plan.get("manifests") or [
                        {"kind": "Schedule", "name": f"default/{code}", "spec": plan["spec"]}
                    ]
                    with (
                        self.site(binary, plan["settings"]) if "settings" in plan else contextlib.nullcontext(usual) as site
                    ):
                        yield code, site.apply(code, manifests)

        released = dict(outcomes(OLD))
        for code, (codes, noise) in outcomes(NEW):
            with self.subTest(code):
                self.assertLessEqual({code} - {"none"}, codes, "the example does not provoke its warning")
                self.assertLessEqual(codes, released[code][0], "0.6.0's `apply -o json` does not know these codes")
                self.assertLessEqual(noise, released[code][1], "more lines precede the JSON error")
                self.assertEqual(codes & set(self.examples["codes_outside_plans"].split()), set())

    def test_every_code_has_an_example_or_is_in_no_plan(self) -> None:
        others = f"{self.examples['codes_outside_plans']} {self.examples['codes_not_provoked']}"
        listed = {*self.examples["plans"], *others.split()} - {"none"}
        self.assertEqual(codes_in_source(), listed, "keep a new code out of plans, and list it in released_cli.toml")


if __name__ == "__main__":
    unittest.main()
