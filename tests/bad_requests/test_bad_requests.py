"""The largest bad requests to every route, under the smallest memory limit. Run with scripts/checks/bad-requests."""

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

import shapes
from shapes import DEL, SIZE, Schema, array, many_names, text

MEMORY_LIMIT_MIB = 256
PATIENCE = 120
ERROR_BYTES_MAX = 256 << 10
BATCH_BYTES_MAX = 4 << 20
# A rejected form is shown again, with the values that were entered.
FORM_BYTES_MAX = 6 << 20
LOG_LINE_BYTES_MAX = 8 << 10
# CPU time, unlike elapsed time, does not depend on how busy the machine is.
CPU_SECONDS_MAX = 10
# One more character than an error quotes. Headers cannot contain DEL.
LONG_QUOTES = [DEL * 257, rb"\\u{7f}" * 257, b"~0" * 257, b"q" * 257]
HEAD_SIZE = 60_000
TENANT = "/v1/tenants/default"
# The objects that paths name. All others are called "a", and do not exist.
NAMES = {"tenant": "default", "queue": "default", "node": "99"}


class Route(NamedTuple):
    method: str
    pattern: str
    operation: Schema

    def path(self, **names: str) -> str:
        return re.sub(r"\{(\w+)\}", lambda part: {**NAMES, **names}.get(part[1], "a"), self.pattern)

    def body(self) -> Schema | None:
        content = self.operation.get("requestBody", {}).get("content", {})
        return next((media["schema"] for media in content.values()), None)

    def size(self) -> int:
        return shapes.PATCH_SIZE if self.method == "PATCH" else SIZE


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        # TIME_WAIT keeps the port from other tests until the node binds it.
        probe.accept()[0].close()
        return int(probe.getsockname()[1])


class BadRequests(unittest.TestCase):
    def setUp(self) -> None:
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.port, self.token, self.log = free_port(), f"punctual_{os.urandom(32).hex()}", root / "log"
        (root / "token").touch(0o600)
        (root / "token").write_text(self.token)
        (root / "node.toml").write_text(
            f'listen = "127.0.0.1:{self.port}"\npeer_listen = "127.0.0.1:{free_port()}"\ndata_dir = "data"\n'
            f'admin_token_file = "token"\nmemory_limit = "{MEMORY_LIMIT_MIB}MiB"\n[http_calls]\nenabled = false\n'
        )
        log = stack.enter_context(self.log.open("w"))
        command = [os.path.abspath(os.environ["PUNCTUAL_BIN"]), "serve", "--config", "node.toml"]
        # Test builds use mimalloc, which returns freed memory after a delay. Their peak would depend on the machine's speed.
        environment = {**os.environ, "MIMALLOC_PURGE_DELAY": "0"}
        self.node = stack.enter_context(subprocess.Popen(command, cwd=root, env=environment, stdout=log, stderr=log))
        stack.callback(self.node.kill)
        self.file_kib = 0
        self.wait_until_serving()
        for method, path, body in [
            ("PUT", f"{TENANT}/schedules/a", b'{"rule":{"cron":"@yearly"}}'),
            ("POST", f"{TENANT}/executions", b'{"execution_id":"a","kind":"a","delay":"1d"}'),
        ]:
            status, response = self.send(method, path, body)
            self.assertLess(status, 300, response)
        document = json.loads(self.send("GET", "/openapi.json")[1])
        self.schemas = shapes.Schemas(document)
        self.routes = [
            Route(method.upper(), path, it) for path, item in document["paths"].items() for method, it in item.items()
        ]
        self.with_body = [(route, schema) for route in self.routes if (schema := route.body())]
        self.assertGreater(len(self.with_body), 50)

    def tearDown(self) -> None:
        longest = max(self.log.read_bytes().splitlines(), key=len)
        self.assertLess(len(longest), LOG_LINE_BYTES_MAX, longest[:300])

    def wait_until_serving(self) -> None:
        deadline = time.monotonic() + PATIENCE
        while True:
            with contextlib.suppress(OSError):
                if self.send("GET", TENANT)[0] == 200:
                    return
            self.assertTrue(self.node.poll() is None and time.monotonic() < deadline, self.log.read_text())
            time.sleep(0.05)

    def send(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> tuple[int, bytes]:
        """Sends a request with the administrator's token. An empty value in `headers` removes a header."""
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self.token}", **(headers or {})}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request(method, path, body, {name: value for name, value in headers.items() if value})
            response = connection.getresponse()
            is_stream = response.status == 200 and response.length is None
            return response.status, b"" if is_stream else response.read()

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.node.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def peak_mib(self) -> int:
        """The peak of the memory that the limit covers. The kernel can drop the pages of the program's file at any time."""
        status = Path(f"/proc/{self.node.pid}/status").read_text()
        peak, of_files = (int(status.split(name)[1].split()[0]) for name in ["VmHWM:", "RssFile:"])
        self.file_kib = max(self.file_kib, of_files)
        return (peak - self.file_kib) // 1024

    def check(self, about: str, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> int:
        """Checks the response to a request, and what it cost. Returns its status, which may be a success."""
        began = self.cpu_seconds()
        status, response = self.send(method, path, body, headers)
        about = f"{method} {path[:100]} with {about[:100]}: {status} {response[:200]!r}"
        self.assertLess(self.peak_mib(), MEMORY_LIMIT_MIB, about)
        self.assertLess(self.cpu_seconds() - began, CPU_SECONDS_MAX, about)
        self.assertNotEqual(status, 500, about)
        # A 429 would mean that the body was never parsed, which tests nothing. It is expected only for a new token,
        # which is admitted by the size of its body.
        self.assertTrue(status != 429 or b"definitions" in response, about)
        if response.startswith(b"<"):
            self.assertLess(len(response), FORM_BYTES_MAX, about)
        elif status >= 400 or method != "GET":
            self.assertLess(len(response), ERROR_BYTES_MAX if status >= 400 else BATCH_BYTES_MAX, about)
            self.assertFalse(b'"detail"' in response and any(quote in response for quote in LONG_QUOTES), about)
        return status

    def test_every_route_with_and_without_a_token(self) -> None:
        methods: set[str] = set()
        for route, _ in self.with_body:
            bodies = shapes.any_json(route.size())
            is_open = self.check("no token", route.method, route.path(), b"{", {"Authorization": ""}) != 401
            # All routes share one parser, so it is enough to send every shape once for each method.
            for about in bodies if is_open or route.method not in methods else ["a string", "a long name"]:
                status = self.check(
                    about, route.method, route.path(), bodies[about], {"Authorization": ""} if is_open else None
                )
                self.assertGreaterEqual(status, 400, (route.pattern, about))
            methods.add(route.method)

    def test_every_field(self) -> None:
        seen: set[str] = set()
        # Test PATCH routes last. Each type is tested only once, and a patch's lower size limit would weaken that test.
        for route, schema in sorted(self.with_body, key=lambda it: it[0].method == "PATCH"):
            for place, body in self.schemas.fields(schema, route.size(), seen):
                self.check(place, route.method, route.path(), body)

    def test_bodies_that_are_compared_for_idempotency(self) -> None:
        for about in ["a long name with escapes", "many names", "many items"]:
            payload = shapes.any_json(SIZE)[about]
            body = b'{"kind":"a","payload":%s}' % payload
            self.check(about, "POST", f"{TENANT}/executions:batch", b'{"items":[%s],"idempotency_keys":["a"]}' % body)
            self.check(about, "PATCH", f"{TENANT}/schedules/a", payload)
        body = b'{"kind":"a","payload":%s}' % shapes.any_json(SIZE)["deep objects"]
        self.check("deep objects", "POST", f"{TENANT}/executions", body, {"Idempotency-Key": "a"})

    def test_batches_in_which_every_item_has_many_errors(self) -> None:
        for about, fields in {
            "long quotes": b'"notify":{"kind":"a","on":%s}' % array(text(800), 10),
            "many pointers": b'"labels":%s,"requires":%s' % ((many_names(32, 120, b'""'),) * 2),
            "many short values": b'"command":{"argv":%s},"notify":{"on":%s}' % (array(b'""', 1_000), array(b'""', 10)),
        }.items():
            for objects, item in [
                ("executions", b'"kind":"a"'),
                ("schedules", b'"schedule_id":"a","rule":{"cron":"@daily"}'),
            ]:
                body = b'{"items":%s}' % array(b"{%s,%s}" % (item, fields), 1_000)
                self.assertEqual(self.check(about, "POST", f"{TENANT}/{objects}:batch", body), 200, (objects, about))

    def test_manifests(self) -> None:
        for about, spec in shapes.any_json(SIZE).items():
            body = b'{"collection":"a","manifests":[{"kind":"Schedule","name":"default/a","spec":%s}]}' % spec
            self.assertGreaterEqual(self.check(about, "POST", "/v1/plans", body), 400, about)
        for kind in ["Schedule", "Queue", "Tenant", "Calendar", "Channel", "Policy", "Provider"]:
            name = b"default/a" if kind in ("Schedule", "Calendar", "Channel") else b"a"
            for about in ["a string", "many long names", "many objects"]:
                spec = shapes.any_json(shapes.SPEC_SIZE)[about]
                manifest = b'{"kind":"%s","name":"%s","spec":%s}' % (kind.encode(), name, spec)
                body = b'{"collection":"a","manifests":%s}' % array(manifest, 2 if kind == "Schedule" else 1)
                self.assertGreaterEqual(self.check(about, "POST", "/v1/plans", body), 400, (kind, about))

    def test_paths_queries_and_headers(self) -> None:
        long = "%7F" * (HEAD_SIZE // 3)
        for route in self.routes:
            body = b"{}" if route.body() else b""
            self.check("an unknown parameter", route.method, f"{route.path()}?{long}=1", body)
            for parameter in route.operation.get("parameters", []):
                name, place = parameter["name"], parameter["in"]
                path = route.path(**{name: long}) if place == "path" else route.path()
                query = f"?{name}={long}" if place == "query" else ""
                self.check(name, route.method, path + query, body, {name: "q" * HEAD_SIZE} if place == "header" else None)
        for name in [
            "Host",
            "Origin",
            "Authorization",
            "Content-Type",
            "Content-Encoding",
            "Transfer-Encoding",
            "X-Request-Id",
        ]:
            self.assertGreaterEqual(self.check(name, "PUT", TENANT, b"{", {name: "q" * HEAD_SIZE}), 400, name)
        self.assertEqual(self.check("an unknown path", "GET", f"/v1/{'q' * HEAD_SIZE}"), 404)
        self.assertEqual(self.check("an unknown method", "q" * 1_000, TENANT), 405)

    def test_console_forms(self) -> None:
        headers = {"Content-Type": "application/x-www-form-urlencoded", "Origin": f"http://127.0.0.1:{self.port}"}
        query = urlencode(
            {name: NAMES.get(name, "a") for route in self.routes for name in re.findall(r"\{(\w+)\}", route.pattern)}
        )
        pages = ["/sign-in", "/hosts/new", "/do/subscription", "/do/selected"]
        actions = [f"/do/{route.operation['operationId']}?{query}" for route in self.routes if route.method != "GET"]
        forms = {path: self.send("GET", path) for path in pages + actions}
        forms = {path: page for path, page in forms.items() if path in pages or page[0] == 200}
        self.assertGreater(len(forms), 20)
        longest = b"try=1&/after_schedules=" + b"a," * 500_000
        self.check("the longest list", "POST", f"/do/createSchedule?{query}", longest, headers)
        values = {b"input": b"\x01," * 50_000, b"textarea": shapes.any_json(100_000)["deep objects"]}
        seen: set[tuple[bytes, bytes]] = set()
        for path, (_, page) in forms.items():
            self.check("many values", "POST", path, b"a&" * (SIZE // 2), {**headers, "Authorization": ""})
            self.check("a long value", "POST", path, b"try=1&idempotency-key=" + b'"' * SIZE, headers)
            fields = set(re.findall(rb'<(input|textarea)[^>]* name="([^":]+)"', page))
            for element, name in sorted(fields - seen):
                self.check(name.decode(), "POST", path, b"try=1&%s=%s" % (name, values[element]), headers)
            seen |= fields
            self.check(
                "a deep pointer", "POST", f"{path}{'&' if '?' in path else '?'}{'/' * HEAD_SIZE}=1", b"try=1", headers
            )
