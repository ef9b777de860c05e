"""Mocks that reject what each service's documentation rules out, and a real SMTP server. All listen on loopback."""

import email
import email.policy
import json
import re
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session

ROUTING_KEY = "0123456789abcdef0123456789abcdef"
NTFY_TOKEN = "tk_0123456789abcdef"
MAIL_LOGIN = (b"punctual", b"mail-password")


def fields(value, required, optional=""):
    assert isinstance(value, dict), f"{value!r} is not an object"
    assert set(required.split()) <= set(value) <= set(f"{required} {optional}".split()), f"wrong fields: {list(value)}"


def text(value, longest):
    assert isinstance(value, str) and 1 <= len(value.encode("utf-16-le")) // 2 <= longest, f"not 1 to {longest} characters"


def slack(request):
    """Incoming webhooks and Block Kit: api.slack.com/reference/block-kit."""
    body = request.json()
    fields(body, "text", "blocks mrkdwn unfurl_links unfurl_media")
    text(body["text"], 40_000)
    assert len(body["blocks"]) <= 50
    for block in body["blocks"]:
        fields(block, "type text")
        fields(block["text"], "type text", {"plain_text": "emoji", "mrkdwn": "verbatim"}[block["text"]["type"]])
        text(block["text"]["text"], {"header": 150, "section": 3000}[block["type"]])
        assert block["type"] != "header" or block["text"]["type"] == "plain_text"
    return 200


def discord(request):
    """Execute Webhook and the embed limits: discord.com/developers/docs/resources/message."""
    body = request.json()
    fields(body, "embeds", "allowed_mentions")
    assert 1 <= len(body["embeds"]) <= 10
    for embed in body["embeds"]:
        fields(embed, "title description", "color")
        text(embed["title"], 256)
        text(embed["description"], 4096)
        assert 0 <= embed["color"] <= 0xFFFFFF
    assert sum(len(embed["title"] + embed["description"]) for embed in body["embeds"]) <= 6000
    assert set(body["allowed_mentions"]["parse"]) <= {"roles", "users", "everyone"}
    return 200 if request.query.get("wait") == ["true"] else 204


def teams(request):
    """The Workflows trigger "When a Teams webhook request is received", and Adaptive Cards 1.2."""
    assert len(request.body) <= 28_000
    body = request.json()
    fields(body, "type attachments")
    assert body["type"] == "message" and body["attachments"]
    for attachment in body["attachments"]:
        fields(attachment, "contentType contentUrl content")
        assert (attachment["contentType"], attachment["contentUrl"]) == ("application/vnd.microsoft.card.adaptive", None)
        card = attachment["content"]
        fields(card, "$schema type version body", "actions")
        assert (card["type"], card["version"]) == ("AdaptiveCard", "1.2")
        for block in card["body"]:
            fields(block, "type inlines", "spacing")
            assert block["type"] == "RichTextBlock" and block["spacing"] in ("none", "default")
            for run in block["inlines"]:
                fields(run, "type text", "weight size color fontType")
                assert run["type"] == "TextRun"
        for action in card["actions"]:
            fields(action, "type url", "title")
            assert action["type"] == "Action.OpenUrl"
    return 202


def pagerduty(request):
    """Events API v2: github.com/PagerDuty/api-schema."""
    assert len(request.body) <= 512_000
    body = request.json()
    fields(body, "routing_key event_action", "dedup_key payload links")
    assert body["routing_key"] == ROUTING_KEY, "Invalid routing key"
    text(body["dedup_key"], 255)
    assert body["event_action"] in ("trigger", "acknowledge", "resolve")
    if body["event_action"] == "trigger":
        fields(body["payload"], "summary source severity", "timestamp component group class custom_details")
        text(body["payload"]["summary"], 1024)
        assert body["payload"]["severity"] in ("critical", "error", "warning", "info")
        for link in body["links"]:
            fields(link, "href", "text")
    return 202


def ntfy(request):
    """Publishing: docs.ntfy.sh/publish."""
    assert re.fullmatch(r"[-_A-Za-z0-9]{1,64}", request.path.rsplit("/", 1)[1])
    assert request.headers["authorization"] == f"Bearer {NTFY_TOKEN}"
    assert 1 <= len(request.body) <= 4096 and request.body.decode()
    assert request.headers["priority"] in ("min", "low", "default", "high", "max", "urgent")
    assert request.headers["title"].isascii() and request.headers["click"].startswith("http")
    return 200


def gone(request):
    raise AssertionError(f"no_service at {request.path}")


SERVICES = {check.__name__: check for check in (slack, discord, teams, pagerduty, ntfy, gone)} | {"webhook": lambda _: 200}


class Request:
    def __init__(self, target, headers, body):
        parts = urlsplit(target)
        self.path, self.query, self.headers, self.body = parts.path, parse_qs(parts.query), headers, body

    def json(self):
        assert self.headers["content-type"] == "application/json"
        return json.loads(self.body)


class Web(ThreadingHTTPServer):
    """Serves /SERVICE/ANYTHING, and keeps the requests that the service accepts."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.accepted, self.rejected = f"http://127.0.0.1:{self.server_port}", [], []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def at(self, path):
        return [request for request in self.accepted if request.path == path]


class Handler(BaseHTTPRequestHandler):
    server: Web

    def do_POST(self):
        request = Request(self.path, self.headers, self.rfile.read(int(self.headers["content-length"])))
        try:
            status, reply = SERVICES[request.path.split("/")[1]](request), b""
            self.server.accepted.append(request)
        except (AssertionError, KeyError, ValueError) as error:
            status, reply = 400, repr(error).encode()
            self.server.rejected.append((request.path, reply))
        self.send_response(status)
        self.send_header("content-length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, *_):
        pass


def free_port():
    """A closed connection keeps the port from other callers for a minute (TIME_WAIT), but a server can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return probe.getsockname()[1]


def certificates(directory):
    """Writes an authority to ca.pem, and returns a server's context with its certificate for localhost."""

    def issue(name, *more):
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", "-days", "2", "-subj", f"/CN={name}", "-out", f"{name}.pem", *key, *more]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)

    issue("ca")
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    issue("mail", "-CA", "ca.pem", "-CAkey", "ca.key", *extensions)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "mail.pem", directory / "mail.key")
    return context


class Mail:
    """An SMTP server. The options are those of aiosmtpd's Controller."""

    def __init__(self, **options):
        self.port, self.received = free_port(), []
        self.deferred: set[str] = set()
        self.controller = Controller(
            self, "127.0.0.1", self.port, server_hostname="localhost", ready_timeout=60, authenticator=self.login, **options
        )
        self.controller.start()

    @staticmethod
    def login(server, session, envelope, mechanism, given):
        return AuthResult(success=(given.login, given.password) == MAIL_LOGIN, handled=False)

    async def handle_RCPT(self, server: SMTP, session: Session, envelope: Envelope, address: str, _: list[str]) -> str:
        if session.host_name != "example.com":
            return "550 EHLO must name the sender's domain"
        if address.startswith("closed@"):
            return "550 no such user"
        if address in self.deferred:
            return "450 try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        self.received.append((envelope.rcpt_tos, email.message_from_bytes(envelope.content, policy=email.policy.default)))
        return "250 queued"

    def to(self, address):
        return [message for recipients, message in self.received if recipients == [address]]
