"""A proxy that makes a node look like a later release.

It adds an unknown field to every object that the OpenAPI document defines, and an unknown warning wherever a response can
have one. It removes its field from requests again. Payloads, labels and other data of users stay as they are.
"""

import contextlib
import http.client
import json
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from open_work import PATIENCE

FIELD = "later_field"
VALUE = {"later": ["value", 1]}
WARNING = {"code": "later_warning", "detail": "advice from a later release"}
HOP_HEADERS = {"connection", "content-length", "transfer-encoding", "accept-encoding"}
Json = dict[str, Any]


class Api:
    """The schemas of an OpenAPI document."""

    def __init__(self, document: Json) -> None:
        self.schemas: Json = document["components"]["schemas"]
        # `/plans/{plan}:apply` must be tried before `/plans/{plan}`.
        paths = sorted(document["paths"].items(), key=lambda item: -len(re.sub(r"{\w+}", "", item[0])))
        self.routes = [
            (re.compile(re.sub(r"{\w+}", "[^/]+", path.replace("{resource}", ".+"))), item) for path, item in paths
        ]

    def response(self, method: str, path: str, status: int, media_type: str) -> Json:
        """The schema of a response. An endpoint that the document lacks gets none."""
        for pattern, item in self.routes:
            if method.lower() in item and pattern.fullmatch(path):
                responses = item[method.lower()]["responses"]
                response = responses.get(str(status)) or responses.get("default", {})
                return response.get("content", {}).get(media_type, {}).get("schema", {})
        return {}

    def extend(self, value: Any, schema: Json, is_write: bool) -> None:
        if "$ref" in schema:
            return self.extend(value, self.schemas[schema["$ref"].rpartition("/")[2]], is_write)
        for choice in schema.get("oneOf", ()):
            self.extend(value, choice, is_write)
        if isinstance(value, list):
            for item in value:
                self.extend(item, schema.get("items", {}), is_write)
        elif isinstance(value, dict):
            properties, others = schema.get("properties", {}), schema.get("additionalProperties") or {}
            warnings = properties.get("warnings", {})
            # Add a warning where the server could. It fills a read-only list of warnings only in the response to a
            # write.
            if "Warning" in warnings.get("items", {}).get("$ref", "") and (is_write or not warnings.get("readOnly")):
                value["warnings"] = [*(value.get("warnings") or ()), dict(WARNING)]
            for name, member in value.items():
                self.extend(member, properties.get(name, others), is_write)
            if properties:
                value[FIELD] = VALUE


def without_field(body: bytes) -> bytes:
    if FIELD.encode() not in body:
        return body
    return json.dumps(json.loads(body, object_pairs_hook=lambda pairs: {k: v for k, v in pairs if k != FIELD})).encode()


class Proxy(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int, api: Api, connect: Callable[[], http.client.HTTPConnection]) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.api, self.connect = api, connect
        self.url = f"http://127.0.0.1:{self.server_port}"
        #: How many responses got the field, so that a test can tell that its client did not go around the proxy.
        self.extended = 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        # Ignore broken connections, because tests kill their clients and nodes.
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def forward(self) -> None:
        body = without_field(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        headers = {name: value for name, value in self.headers.items() if name.lower() not in HOP_HEADERS}
        with contextlib.closing(self.server.connect()) as node:
            node.request(self.command, self.path, body or None, headers)
            response = node.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                # With the leader's address, clients would go around the proxy.
                if name.lower() not in HOP_HEADERS:
                    self.send_header(name, self.server.url if name.lower() == "x-leader" else value)
            if self.command == "DELETE" and response.status < 300 and not response.getheader("X-Warning"):
                self.send_header("X-Warning", WARNING["detail"])
            self.relay(response)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward

    def extended(self, text: bytes, schema: Json) -> bytes:
        value = json.loads(text)
        self.server.api.extend(value, schema, self.command != "GET")
        self.server.extended += FIELD in value
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()

    def relay(self, response: http.client.HTTPResponse) -> None:
        body, media_type = response.read(), response.headers.get_content_type()
        if body and media_type.endswith("json"):
            path = self.path.partition("?")[0]
            body = self.extended(body, self.server.api.response(self.command, path, response.status, media_type))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def proxy(
    api: Api, node_port: int, port: int = 0, tls: tuple[ssl.SSLContext, ssl.SSLContext] | None = None
) -> Iterator[Proxy]:
    """`tls` has the contexts towards the clients and towards the node."""

    def connect() -> http.client.HTTPConnection:
        if tls:
            return http.client.HTTPSConnection("127.0.0.1", node_port, timeout=PATIENCE, context=tls[1])
        return http.client.HTTPConnection("127.0.0.1", node_port, timeout=PATIENCE)

    with Proxy(port, api, connect) as server:
        if tls:
            server.socket = tls[0].wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
            server.url = server.url.replace("http", "https")
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
