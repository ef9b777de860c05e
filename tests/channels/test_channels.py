"""Channels, used through the command line of a real node. Run with scripts/checks/channels."""

import contextlib
import json
import logging
import os
import re
import shlex
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.request
from pathlib import Path
from urllib.parse import parse_qs

import services

BINARY = os.environ["PUNCTUAL_BIN"]
CONSOLE = "https://jobs.example.com"
PATIENCE = 120
HOSTILE = '<!channel> @everyone ``` [pay](http://evil.test) <http://evil.test|pay> "${mail}" {{link}} &é\rBcc: x@evil.test'
# Far more output than any service takes, made of the characters that grow most when they are escaped.
FAILING_JOB = """
import sys
print("first line")
for _ in range(150):
    print('<`"😀' * 40)
print("last line", flush=True)
sys.exit(1)
"""


def until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        assert time.monotonic() < deadline, f"still waiting for {what}; rejected requests: {web.rejected}"
        time.sleep(0.05)
    return found


class Node:
    def __init__(self, name, *flags):
        port, config = services.free_port(), root / f"{name}.toml"
        self.url = f"http://127.0.0.1:{port}"
        # The list of hosts keeps every test away from the real services.
        config.write_text(
            f'listen = "127.0.0.1:{port}"\ndata_dir = "{root / name}"\nconsole_url = "{CONSOLE}"\n'
            f'[http_calls]\nallow = ["127.0.0.1", "localhost"]\nsecrets = "{root / "secrets"}"\n'
        )
        self.environment = {"SSL_CERT_FILE": str(root / "ca.pem"), "PUNCTUAL_SERVER": self.url, "PATH": os.environ["PATH"]}
        log = self.start(["serve", "--config", config, *flags])
        if "--dev" not in flags:
            first_token = until("the token", lambda: re.search(r"^punctual_[0-9a-f]{64}$", log.read_text(), re.MULTILINE))
            self.environment["PUNCTUAL_TOKEN"] = first_token[0]
        until("the node", lambda: self.run("tenant list --timeout 1s", code=None).returncode == 0)

    def start(self, words):
        """Returns the file with the output of the process."""
        path = Path(tempfile.mkdtemp(dir=root)) / "output"
        log = stack.enter_context(path.open("w"))
        process = stack.enter_context(subprocess.Popen([BINARY, *words], env=self.environment, stdout=log, stderr=log))
        stack.callback(process.kill)
        return path

    def run(self, command, *more, code=0):
        words = [BINARY, *shlex.split(command), *more]
        done = subprocess.run(words, env=self.environment, capture_output=True, text=True, timeout=PATIENCE)
        assert code in (None, done.returncode), f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done

    def post(self, path, body):
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(), {"content-type": "application/json"})
        with urllib.request.urlopen(request) as response:
            return json.load(response)

    def claim(self, queue):
        body = {"worker_id": "w", "queues": [queue], "wait_ms": 60_000, "lease_ms": 600_000}
        lease = self.post("/v1/leases:claim", body)["leases"][0]
        return {name: lease[name] for name in ("execution_id", "attempt", "fencing_token")}

    def finish(self, lease, error=None):
        report = lease | ({"error": {"type": "Oops", "message": error}, "retryable": False} if error else {})
        self.post("/v1/leases:fail" if error else "/v1/leases:complete", {"worker_id": "w", "leases": [report]})


stack: contextlib.ExitStack
root: Path
web: services.Web
starttls: services.Mail
smtps: services.Mail
relay: services.Mail
node: Node


def setUpModule():
    global stack, root, web, starttls, smtps, relay, node
    logging.getLogger("mail.log").disabled = True
    stack = contextlib.ExitStack()
    unittest.addModuleCleanup(stack.close)
    root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    web, tls = stack.enter_context(services.Web()), services.certificates(root)
    starttls = services.Mail(tls_context=tls, require_starttls=True, auth_required=True)
    smtps, relay = services.Mail(ssl_context=tls), services.Mail()
    for server in (starttls, smtps, relay):
        stack.callback(server.controller.stop)
    (root / "secrets").mkdir()
    secrets = {"mail": services.MAIL_LOGIN[1].decode(), "pd": services.ROUTING_KEY, "slack": f"{web.url}/slack/from-secret"}
    for name, value in secrets.items():
        (root / "secrets" / name).write_text(f"{value}\r\n")
    node = Node("node", "--dev")


def put_all(path):
    """A channel of each type. Returns their names, which are the types with `path` behind them."""
    mail = f"--from punctual@example.com --to {path}@example.com --username punctual --password '${{mail}}'"
    flags = {
        name: f"--url {web.url}/{name}/{path}" for name in ("slack", "discord", "teams", "pagerduty", "ntfy", "webhook")
    }
    flags["pagerduty"] += " --key '${pd}'"
    flags["ntfy"] += f" --key {services.NTFY_TOKEN}"
    flags["email"] = f"--url smtp://localhost:{starttls.port} {mail}"
    for name, given in flags.items():
        assert node.run(f"channel put {name}-{path} --type {name} --log-lines 100 {given}").stderr == ""
    return [f"{name}-{path}" for name in flags]


def subscribe_all(path, *events, attempts=1):
    """Names the channels in the queue `path` and in the schedule `path`, because each takes at most five."""
    names = put_all(path)
    node.run(f"queue put {path}")
    node.run(f"queue notify {path}", *(f"--channel={name}" for name in names[:4]), *(f"--on={it}" for it in events))
    flags = [f"--notify-channel={name}" for name in names[3:]] + [f"--notify-on={it}" for it in events]
    node.run(f"schedule put {path} --cron '0 0 1 1 *' --queue {path} --max-attempts {attempts}", *flags)
    node.run(f"schedule trigger {path}")


def received(path, count=1):
    """What each service got, once all have `count` messages."""

    def found():
        web_services = ("slack", "discord", "teams", "pagerduty", "ntfy", "webhook")
        got = {name: web.at(f"/{name}/{path}") for name in web_services} | {"email": starttls.to(f"{path}@example.com")}
        return all(len(messages) >= count for messages in got.values()) and got

    return {name: messages[count - 1] for name, messages in until(f"messages about {path}", found).items()}


class Messages(unittest.TestCase):
    def test_a_failed_command_is_named_with_its_host_and_without_its_arguments(self):
        node.run(f"channel put command --type webhook --url {web.url}/webhook/command")
        node.start(["worker", "--host", "db1", "--run-payload-commands"])
        node.run("execution submit --host db1 --command 'false -psesame' --notify-channel command")
        message = until("the message", lambda: web.at("/webhook/command"))[0].json()
        self.assertIn("Command: false on db1.", message["text"])
        self.assertNotIn("sesame", str(message))

    def test_a_failed_http_job_quotes_the_response(self):
        node.run(f"channel put response --type webhook --url {web.url}/webhook/response")
        node.run(f"execution submit --get {node.url}/v1/queues/missing --notify-channel response")
        message = until("the message", lambda: web.at("/webhook/response"))[0].json()
        self.assertRegex(message["text"], "Response: .*queue.not.found")

    def test_a_channel_can_leave_the_response_out(self):
        node.run(f"channel put bodiless --type webhook --url {web.url}/webhook/bodiless --no-response-body")
        node.run(f"execution submit --get {node.url}/v1/queues/missing --notify-channel bodiless")
        message = until("the message", lambda: web.at("/webhook/bodiless"))[0].json()
        self.assertIn("404", message["error"])
        self.assertNotRegex(str(message), "Response|queue.not.found")

    def test_every_type_delivers_a_test_message(self):
        for name in put_all("test"):
            self.assertIn("delivered", node.run(f"channel test {name}").stdout)
        trigger, resolve = (request.json() for request in web.at("/pagerduty/test"))
        self.assertEqual((resolve["event_action"], resolve["dedup_key"]), ("resolve", trigger["dedup_key"]))

    def test_a_message_has_name_error_log_and_link_within_every_size_limit(self):
        subscribe_all("nightly")
        node.start(["worker", "--queue", "nightly", "--", sys.executable, "-X", "utf8", "-c", FAILING_JOB])
        for name, message in received("nightly").items():
            whole = (
                message["subject"] + message.get_content()
                if name == "email"
                else f"{message.headers}{message.body.decode()}"
            )
            for part in ("nightly failed", "exit status 1", "last line", f"{CONSOLE}/t/default/executions/"):
                self.assertIn(part, whole, name)
            self.assertNotIn("first line", whole, name)

    def test_an_error_cannot_mention_link_inject_a_header_or_read_a_secret(self):
        subscribe_all("hostile")
        node.finish(node.claim("hostile"), HOSTILE)
        got = received("hostile")
        blocks = [block["text"] for block in got["slack"].json()["blocks"]]
        self.assertTrue(all(block["type"] == "plain_text" or block["verbatim"] for block in blocks))
        markup = "".join(block["text"] for block in blocks)
        self.assertEqual(re.findall(r"<([^|>]{,24})", markup), [CONSOLE])
        self.assertEqual(markup.count("```"), 2)
        discord = got["discord"].json()
        self.assertEqual(discord["allowed_mentions"], {"parse": []})
        before, _, after = discord["embeds"][0]["description"].split("```")
        self.assertNotIn("evil", before + after)
        self.assertEqual((got["email"]["subject"], got["email"]["bcc"]), ("[Punctual] hostile failed", None))
        self.assertEqual(got["webhook"].json()["error"], HOSTILE.replace("\r", " "))
        for name, message in got.items():
            self.assertIn("${mail}", message.get_content() if name == "email" else message.body.decode(), name)

    def test_a_recovery_resolves_the_incident_that_the_failure_opened(self):
        subscribe_all("flaky")
        node.finish(node.claim("flaky"), "no route to db")
        trigger = received("flaky")["pagerduty"].json()
        self.assertEqual(trigger["payload"]["summary"], "flaky failed: no route to db")
        node.run("schedule trigger flaky")
        node.finish(node.claim("flaky"))
        got = received("flaky", 2)
        self.assertEqual(
            [got["pagerduty"].json()[key] for key in ("event_action", "dedup_key")], ["resolve", trigger["dedup_key"]]
        )
        self.assertEqual(got["email"]["subject"], "[Punctual] flaky recovered")

    def assert_all_say(self, path, count, *parts):
        for name, message in received(path, count).items():
            whole = str(message).replace("=\n", "") if name == "email" else f"{message.headers}{message.body.decode()}"
            for part in parts:
                self.assertIn(part, whole, name)

    def test_a_failed_attempt_is_followed_by_a_recovery(self):
        subscribe_all("retry", "attempt_failed", attempts=2)
        report = node.claim("retry") | {"error": {"message": "no route"}, "retry_in_ms": 0}
        node.post("/v1/leases:fail", {"worker_id": "w", "leases": [report]})
        self.assert_all_say("retry", 1, "retry failed an attempt", "will be retried", "no route")
        node.finish(node.claim("retry"))
        self.assertEqual(received("retry", 2)["pagerduty"].json()["event_action"], "resolve")

    def test_a_problem_is_announced_and_a_replay_ends_it(self):
        subscribe_all("stuck", "problem")
        lease = node.claim("stuck")
        node.finish(lease, "no route")
        self.assert_all_say("stuck", 1, "stuck needs attention", f"/executions/{lease['execution_id']}")
        self.assertIn("no route", received("stuck")["webhook"].json()["error"])
        node.post(f"/v1/tenants/default/executions/{lease['execution_id']}:replay", {})
        node.finish(node.claim("stuck"))
        self.assertEqual(received("stuck", 2)["pagerduty"].json()["event_action"], "resolve")

    def test_the_guides_first_example_opens_an_incident_that_a_restored_cluster_resolves(self):
        guide = (Path(__file__).parents[2] / "docs/guides/notifications.md").read_text()
        subscribe = re.findall(r"^punctual (tenant notify .*)", guide, re.MULTILINE)[0]
        self.open_and_resolve("guide", subscribe, "dump failed: Oops: disk is full")

    def test_an_incident_keeps_its_summary_without_the_recommended_rules(self) -> None:
        subscribe = "tenant notify default --channel ops --problems --cluster"
        self.open_and_resolve("released", subscribe, "dump needs attention: dump failed: Oops: disk is full")

    def open_and_resolve(self, name: str, subscribe: str, summary: str) -> None:
        first = Node(f"{name}-original", "--dev")
        first.run(f"channel put ops --type pagerduty --url {web.url}/pagerduty/{name} --key {services.ROUTING_KEY}")
        self.assertIn("dead worker", first.run("tenant notify default --channel ops").stderr)
        self.assertEqual(first.run(subscribe).stderr, "")
        first.run("schedule put dump --cron '0 0 1 1 *' --queue old --overlap skip")
        first.run("schedule trigger dump")
        first.finish(first.claim("old"), "disk is full")

        def events(action):
            return [body for it in web.at(f"/pagerduty/{name}") if (body := it.json())["event_action"] == action]

        opened = until("the alert", lambda: [it for it in events("trigger") if "dump" in it["payload"]["summary"]])[0]
        self.assertEqual(opened["payload"]["summary"], summary)
        first.run("schedule trigger dump")
        first.run(f"backup create {root}/{name}")
        first.run(f"backup restore {next((root / name).iterdir())} --dev --data-dir {root}/{name}-restored")
        second = Node(f"{name}-restored", "--dev")
        edit = second.run("schedule set dump --payload 2")
        self.assertIn("schedule stop dump --outdated", edit.stdout + edit.stderr)
        second.run("schedule trigger dump --cancel-outdated")
        second.finish(second.claim("old"))
        self.assertEqual(until("the recovery", lambda: events("resolve"))[0]["dedup_key"], opened["dedup_key"])

    def test_apply_names_the_open_runs_of_the_earlier_definition(self):
        def apply(payload):
            spec = {"rule": {"cron": "0 0 1 1 *"}, "queue": "edited", "payload": payload}
            (root / "edited.json").write_text(json.dumps({"kind": "Schedule", "name": "default/edited", "spec": spec}))
            return node.run(f"apply {root}/edited.json --collection edited --ignore-health").stderr

        apply(1)
        run = node.run("schedule trigger edited").stdout.split()[-1]
        self.assertIn(run, apply(2))
        self.assertIn("definition: 1", node.run("schedule stop edited --outdated").stdout)

    def test_a_tenant_hears_of_a_job_that_runs_long_even_without_a_renewal(self):
        node.run("tenant put acme")
        node.run(f"channel put ops --tenant acme --type webhook --url {web.url}/webhook/slow")
        node.run("tenant notify acme --channel ops --on running_longer_than:1s")
        node.run("execution submit --tenant acme --kind export --queue slow")
        node.claim("slow")
        message = until("the message", lambda: web.at("/webhook/slow"))[0].json()
        self.assertEqual((message["event"], message["title"]), ("running_longer_than", "acme/export is running too long"))

    def test_a_template_encodes_values_and_secrets_for_their_place(self):
        put = f"--type webhook --url {web.url}/webhook/template"
        node.run(f"channel put json {put}-json --body", '{"key": "${pd}", "lines": ["{{ title }}: {{error}}"], "n": null}')
        form = "--header 'content-type: application/x-www-form-urlencoded' --body 'key=${pd}&error={{error}}'"
        node.run(f"channel put form {put}-form {form}")
        node.run("execution submit --kind mail --queue template --notify-channel json --notify-channel form")
        node.finish(node.claim("template"), HOSTILE)
        error = HOSTILE.replace("\r", " ")
        body = until("JSON", lambda: web.at("/webhook/template-json"))[0].json()
        self.assertEqual(body, {"key": services.ROUTING_KEY, "lines": [f"mail failed: {error}"], "n": None})
        body = until("the form", lambda: web.at("/webhook/template-form"))[0].body.decode()
        self.assertEqual(parse_qs(body), {"key": [services.ROUTING_KEY], "error": [error]})
        self.assertIn("inside a string", node.run(f"channel put json {put} --body", '{"a": {{error}}}', code=2).stderr)


class Delivery(unittest.TestCase):
    def mail(self, url, flags="", code=0, through=None):
        through = through or node
        through.run(f"channel put mail --type email --url {url} --from a@example.com --to b@example.com {flags}")
        return through.run("channel test mail", code=code).stdout

    def test_email_is_encrypted_unless_the_url_says_otherwise(self):
        self.mail(f"smtps://localhost:{smtps.port}")
        self.assertIn("certificate", self.mail(f"smtps://127.0.0.1:{smtps.port}", code=6))
        self.assertIn("STARTTLS", self.mail(f"smtp://localhost:{relay.port}", code=6))
        self.assertEqual((len(smtps.received), relay.received), (1, []))
        self.assertIn("535", self.mail(f"smtp://localhost:{starttls.port}", "--username punctual --password wrong", code=6))
        self.mail(f"smtp+insecure://127.0.0.1:{relay.port}")
        self.assertEqual(relay.to("b@example.com")[0]["auto-submitted"], "auto-generated")

    def test_the_address_guard_covers_email_and_urls_in_secrets(self):
        guarded = Node("guarded")
        for host in ("localhost", "127.0.0.1"):
            self.assertIn("private network", self.mail(f"smtps://{host}:{smtps.port}", code=6, through=guarded))
        self.assertIn("private network", guarded.run("channel put chat --type slack --url '${slack}'").stderr)
        guarded.run("channel test chat", code=6)
        self.assertEqual(web.at("/slack/from-secret"), [])
        node.run("channel put chat --type slack --url '${slack}'")
        node.run("channel test chat")
        self.assertEqual(len(web.at("/slack/from-secret")), 1)
        self.assertIn("secret absent", node.run("channel put chat --type slack --url '${absent}'").stderr)

    def test_a_failing_channel_shows_in_status_and_the_console_until_it_is_fixed(self):
        def page(path, form=None):
            with urllib.request.urlopen(urllib.request.Request(node.url + path, form, {"origin": node.url})) as response:
                return response.read().decode()

        button = "/do/testChannel?tenant=default&channel=old&back=/t/default/channels"
        node.run(f"channel put old --type slack --url {web.url}/gone/T0/XXXXsecretXXXX")
        self.assertIn("no_service", page(button, b""))
        for shown in (node.run("status").stdout, node.run("channel list").stdout, page("/t/default/channels"), page("/")):
            self.assertIn("no_service", shown)
            self.assertNotIn("XXXXsecretXXXX", shown)
        self.assertIn("punctual channel test old", node.run("status").stdout)
        node.run(f"channel put old --type slack --url {web.url}/slack/fixed")
        self.assertIn("The test message was delivered.", page(button, b""))
        self.assertNotIn("default/old", node.run("status").stdout)


class LastMessage(unittest.TestCase):
    """Each test has a tenant, a queue and a webhook of one name, on a node with a manual clock."""

    node: Node

    @classmethod
    def setUpClass(cls) -> None:
        cls.node = Node("manual", "--dev", "--clock", "manual")

    def subscribe(self, name: str, service: str = "webhook") -> None:
        self.name, self.path = name, f"/{service}/{name}"
        self.node.run(f"tenant put {name}")
        self.node.run(f"channel put ops --tenant {name} --type webhook --url {web.url}{self.path}")
        self.node.run(f"tenant notify {name} --channel ops")

    def run_job(self, error: str | None = None) -> None:
        self.node.run(f"execution submit --tenant {self.name} --kind job --queue {self.name}")
        self.node.finish(self.node.claim(self.name), error)

    def advance(self, span: str) -> None:
        self.node.post("/v1/dev/clock:advance", {"by": span})

    def count(self, state: str) -> int:
        listed = self.node.run(f"execution list --tenant {self.name} --kind punctual:channel --state {state} -o json")
        return str(listed.stdout).count('"execution_id"')

    def expect(self, *events: str) -> None:
        until(f"{events}", lambda: self.count("succeeded") >= len(events))
        self.assertEqual(tuple(request.json()["event"] for request in web.at(self.path)), events)

    def test_the_rate_limit_delays_a_recovery(self) -> None:
        self.subscribe("flapping")
        for error in ("down", None, "down", None):
            self.run_job(error)
        self.expect("failed", "recovered", "failed")
        self.advance("5m")
        self.expect("failed", "recovered", "failed", "recovered")

    def test_a_closed_queue_delays_a_failure(self) -> None:
        self.subscribe("closed")
        self.node.run("queue put default --allowed-tenants default")
        self.run_job("down")
        self.advance("1m")
        self.assertIn("was delayed", self.node.run("channel list --tenant closed").stdout)
        self.node.run("queue put default")
        self.advance("1m")
        self.expect("failed")

    def test_a_recovery_does_not_overtake_a_slow_failure(self) -> None:
        released = threading.Event()

        def slow(request: services.Request) -> int:
            if request.json()["event"] == "failed":
                released.wait(PATIENCE)
            return 200

        services.SERVICES["slow"] = slow
        self.subscribe("ordered", "slow")
        self.run_job("down")
        self.run_job()
        until("both deliveries", lambda: self.count("leased") == 2 or web.at(self.path))
        released.set()
        self.expect("failed", "recovered")

    def test_a_failure_is_not_retried_after_the_recovery(self) -> None:
        services.SERVICES["busy"] = lambda request: 503 if request.json()["event"] == "failed" else 200
        self.subscribe("retried", "busy")
        self.run_job("down")
        until("the failed attempt", lambda: self.count("backing_off"))
        self.run_job()
        until("the recovery", lambda: self.count("succeeded"))
        self.advance("5m")
        self.expect("failed", "recovered")

    def test_a_failure_is_not_retried_during_a_later_incident(self) -> None:
        services.SERVICES["picky"] = lambda request: 503 if request.json()["error"] == "old" else 200
        self.subscribe("later", "picky")
        self.run_job("old")
        until("the failed attempt", lambda: self.count("backing_off"))
        self.run_job()
        self.run_job("new")
        until("the newer messages", lambda: self.count("succeeded") == 2)
        self.advance("5m")
        self.expect("failed", "recovered", "failed")

    def test_a_mute_survives_an_apply_is_no_drift_and_ends_by_itself(self) -> None:
        self.subscribe("muted")
        path = root / "muted.json"

        def apply(every: str) -> None:
            spec = {"rule": {"every": every}, "queue": "muted", "notify": {"channels": ["ops"], "after_failures": 2}}
            path.write_text(json.dumps([{"kind": "Schedule", "name": "muted/job", "spec": spec}]))
            self.node.run(f"apply {path} -c muted")

        apply("300d")
        end = self.node.run("schedule mute job --tenant muted --for 2h").stdout.split("until ")[1].strip()
        self.node.run(f"diff {path} -c muted")
        apply("301d")
        self.assertIn(end, self.node.run("schedule get job --tenant muted").stdout)
        self.node.run("schedule trigger job --tenant muted")
        self.node.finish(self.node.claim("muted"), "down")
        self.node.run("channel mute ops --tenant muted --for 3h")
        self.assertIn("muted until", self.node.run("channel list --tenant muted").stdout)
        self.advance("2h")
        self.assertNotIn(end, self.node.run("schedule get job --tenant muted").stdout)
        self.expect()
        self.node.run("channel unmute ops --tenant muted")
        self.expect("failed")

    def test_a_paused_tenant_gets_its_alarm_and_runs_nothing_else(self) -> None:
        self.node.run("tenant put paused")
        self.node.run("tenant pause paused")
        http = {"method": "POST", "url": f"{web.url}/webhook/held", "body": {}}
        self.node.post("/v1/tenants/paused/executions", {"http": http, "priority": 9})
        self.subscribe("paused")
        self.node.run(
            "schedule put backup --tenant paused --every 1h --notify-channel ops --notify-on not_succeeded_within:2h"
        )
        self.advance("3h")
        self.expect("not_succeeded")
        self.assertEqual(web.at("/webhook/held"), [])
        self.node.run("tenant resume paused")
        until("the held job", lambda: web.at("/webhook/held"))


class Alerts(unittest.TestCase):
    """Each test has a tenant whose channel follows problems, on a node with a manual clock."""

    node: Node

    @classmethod
    def setUpClass(cls) -> None:
        cls.node = Node("alerts", "--dev", "--clock", "manual")

    def follow(self, name: str, channel: str = "", flags: str = "") -> None:
        """Subscribes a channel, by default a webhook that responds with `self.status`, and lets a job fail."""
        self.name, self.status = name, 404
        self.accepted: list[str] = []

        def respond(request: services.Request) -> int:
            if self.status == 200:
                self.accepted.append(request.json()["event"])
            return self.status

        services.SERVICES[name] = respond
        self.node.run(f"tenant put {name}")
        self.cli("channel put ops " + (channel or f"--type webhook --url {web.url}/{name}/hook"))
        self.cli(f"tenant notify {name} --channel ops --problems {flags}")
        self.cli(f"schedule put job --every 300d --queue {name}")
        self.run_job("down")

    def cli(self, command: str) -> str:
        return str(self.node.run(f"{command} --tenant {self.name}").stdout)

    def run_job(self, error: str | None = None) -> None:
        self.cli("schedule trigger job")
        self.node.finish(self.node.claim(self.name), error)
        self.advance()

    def advance(self, *spans: str) -> None:
        """Before each step, the node looks for problems and sends the messages that are due."""
        for span in (*spans, "1ms"):
            self.node.post("/v1/dev/clock:advance", {"by": span})
        until("the deliveries", lambda: not self.count("ready,leased"))

    def count(self, states: str) -> int:
        return self.cli(f"execution list --kind punctual:channel --state {states} -o json").count('"execution_id"')

    def test_an_alert_and_its_recovery_outlast_any_number_of_rejections(self) -> None:
        self.follow("deploy")
        for expected in (["problem"], ["problem", "recovered"]):
            self.advance(*["5m"] * 17)
            self.status = 200
            self.advance("5m")
            self.assertEqual(self.accepted, expected)
            self.status = 404
            self.run_job()
        self.assertEqual(self.count("dead_lettered"), 0)

    def test_a_corrected_channel_gets_the_alert_at_once_and_only_once(self) -> None:
        self.follow("typo")
        self.cli(f"channel put ops --type webhook --url {web.url}/webhook/corrected")
        for span in ("1ms", "10m"):
            self.advance(span)
            self.assertEqual(len(web.at("/webhook/corrected")), 1)

    def test_a_recovery_without_a_schedule_quotes_its_alert(self) -> None:
        self.follow("quoted", f"--type webhook --url {web.url}/webhook/quoted", flags="--recommended")
        self.cli("execution submit --queue unserved --kind export")
        self.advance("1s", "6m")
        self.node.finish(self.node.claim("unserved"))
        self.advance()
        self.assertRegex(web.at("/webhook/quoted")[-1].json()["title"], r"recovered \(was: export cannot start")

    def test_only_the_latest_message_is_retried(self) -> None:
        self.follow("latest", flags="--remind")
        self.run_job()
        self.run_job("down again")
        self.advance("25h", "25h", "5m")
        self.assertNotIn('"delivered_at": "', json.dumps(json.loads(self.cli("channel get ops -o json"))))
        self.status = 200
        self.advance("5m", "5m")
        self.assertEqual(self.accepted, ["problem"])

    def test_an_open_alert_outlasts_its_delivery_job(self) -> None:
        self.follow("week")
        self.advance("8d", "5m")
        self.assertEqual(self.count("dead_lettered"), 1)
        self.status = 200
        self.advance("5m")
        self.assertEqual(self.accepted, ["problem"])

    def test_deleting_the_channel_ends_the_retries(self) -> None:
        self.follow("deleted")
        self.cli("tenant notify deleted --off")
        self.cli("channel delete ops")
        self.advance("5m")
        self.assertEqual((self.count("succeeded"), len(web.at("/deleted/hook"))), (1, 1))

    def test_a_rejected_message_about_a_single_event_is_not_retried(self) -> None:
        self.follow("single", flags="--on failed")
        self.status = 200
        self.advance("5m")
        self.assertEqual(self.count("dead_lettered"), 1)
        self.assertEqual(set(self.accepted), {"problem"})

    def test_each_working_mailbox_gets_one_alert_and_one_recovery(self) -> None:
        server = services.Mail()
        self.addCleanup(server.controller.stop)
        server.deferred.add("late@example.com")
        to = " ".join(f"--to {name}@example.com" for name in ("closed", "open", "late"))
        self.follow("mail", f"--type email --url smtp+insecure://127.0.0.1:{server.port} --from a@example.com {to}")
        self.advance("5m")
        server.deferred.clear()
        self.advance("5m", "25h")
        self.run_job()
        got = [(recipients, "recovered" in message["subject"]) for recipients, message in server.received]
        first, late = "open@example.com", "late@example.com"
        self.assertEqual(got, [([first], False), ([late], False), ([first, late], True)])
        self.assertIn("rejected closed@example.com, but accepted", self.cli("problem list -o json"))
        self.assertEqual(self.count("succeeded"), 2)


class Services(unittest.TestCase):
    def test_discord_is_asked_for_a_version_that_counts_in_seconds(self) -> None:
        for given, used in (("api", "api/v10"), ("api/v9", "api/v9")):
            node.run(f"channel put versioned --type discord --url {web.url}/discord/{given}/webhooks/1/token")
            node.run("channel test versioned")
            self.assertEqual(len(web.at(f"/discord/{used}/webhooks/1/token")), 1)

    def test_a_rejected_recipient_is_named_and_the_others_get_the_email(self) -> None:
        server = services.Mail()
        self.addCleanup(server.controller.stop)
        addresses = "--from a@example.com --to closed@example.com --to open@example.com"
        node.run(f"channel put team --type email --url smtp+insecure://127.0.0.1:{server.port} {addresses}")
        node.run("channel test team", code=6)
        self.assertEqual(len(server.to("open@example.com")), 1)
        self.assertIn("rejected closed@example.com, but accepted", node.run("channel get team").stdout)


class Metrics(unittest.TestCase):
    def test_deliveries_and_removed_dead_letters_are_counted(self) -> None:
        node = Node("metrics", "--dev", "--clock", "manual")

        def metrics() -> list[str]:
            node.post("/v1/dev/clock:advance", {"by": "10s"})
            with urllib.request.urlopen(f"{node.url}/metrics") as response:
                return str(response.read().decode()).splitlines()

        for service, code in (("slack", 0), ("gone", 6), ("gone", 6)):
            node.run(f"channel put {service} --type slack --url {web.url}/{service}/counted")
            node.run(f"channel test {service}", code=code)
        node.run("queue limit-dead-letters default --max 1")
        until("the removal", lambda: 'punctual_dead_letters_dropped_total{queue="default"} 1' in metrics())
        self.assertIn('punctual_notification_attempts_total{outcome="delivered"} 1', metrics())
        self.assertIn('punctual_notification_attempts_total{outcome="failed"} 2', metrics())
        self.assertIn("punctual_channels_failing 1", metrics())


class Manifests(unittest.TestCase):
    def test_channels_and_the_settings_that_name_them_are_applied_exported_and_pruned(self):
        node = Node("managed", "--dev", "--clock", "manual")
        channel = {"kind": "Channel", "name": "shop/ops", "spec": {"type": "slack", "url": f"{web.url}/slack/managed"}}
        tenant = {"kind": "Tenant", "name": "shop", "spec": {"notify": {"channels": ["ops"]}}}
        path = root / "shop.json"
        path.write_text(json.dumps([channel, tenant]))
        node.run(f"apply {path} -c shop")
        node.run("channel test ops --tenant shop")
        self.assertIn("recovered", node.run("tenant notify shop").stdout)
        node.run("channel delete ops --tenant shop", code=4)
        node.run("tenant notify shop --off", code=4)
        node.run(f"export {root / 'exported'} -c shop")
        self.assertIn("kind: Channel\nname: shop/ops", (root / "exported/channel/shop/ops.yaml").read_text())
        self.assertEqual(json.loads(node.run(f"plan {root / 'exported'} -c shop -o json").stdout)["change_count"], 0)
        path.write_text(json.dumps([tenant | {"spec": {}}]))
        node.run(f"apply {path} -c shop --prune --hold 1m")
        self.assertIn("no notification channels", node.run("tenant notify shop").stdout)
        node.post("/v1/dev/clock:advance", {"by": "5m"})
        until("the deletion", lambda: node.run("channel get ops --tenant shop", code=None).returncode == 3)

    def test_an_export_of_unmanaged_objects_keeps_their_settings(self):
        node.run("tenant put bank")
        node.run(f"channel put ops --tenant bank --type teams --url {web.url}/teams/bank")
        node.run("tenant notify bank --channel ops --at-most-every 1h")
        for prefix in ("Tenant/bank", "Channel/bank/"):
            node.run(f"export {root / 'bank'} --prefix {prefix}")
        node.run(f"adopt {root / 'bank'} -c bank")
        self.assertIn("1h", node.run("tenant notify bank").stdout)
        node.run("channel test ops --tenant bank")
