"""Tests every library's relay against a real PostgreSQL. It tests docs/guides/outbox.md, and needs psycopg 3.

Usage: test_relay.py [UNITTEST ARGUMENTS] -- COMMAND...   PUNCTUAL_BIN is the server.

The command gets the database's URL, and perhaps `--monitor NAME`. It relays until SIGTERM.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path

import psycopg
from postgres import Postgres
from test_rules import PATIENCE, direct, environment, free_address, until

import punctual
from punctual import outbox

COMMAND = sys.argv[sys.argv.index("--") + 1 :]
BIN = os.environ["PUNCTUAL_BIN"]
TRACE = f"00-{'a' * 32}-{'b' * 16}-01"


class Relay(unittest.TestCase):
    database = ""

    @classmethod
    def setUpClass(cls):
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.database = stack.enter_context(Postgres()).url + "?sslmode=disable"

    def setUp(self):
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.folder, self.address = self.stack.enter_context(tempfile.TemporaryDirectory()), free_address()
        self.client = self.stack.enter_context(punctual.Client(self.address, timeout=PATIENCE))
        self.start_node()
        self.sql = self.stack.enter_context(psycopg.connect(self.database, autocommit=True))
        self.sql.execute(f"drop table if exists punctual_outbox; {outbox.schema()}")

    def spawn(self, *command, **variables):
        with open(f"{self.folder}/log", "a") as log:
            process = subprocess.Popen(command, env=environment(**variables), stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def start_node(self):
        options = ["--clock", "manual", "--listen", self.address, "--data-dir", f"{self.folder}/data"]
        self.node = self.spawn(BIN, "serve", "--dev", *options)
        self.client.list_schedules("default")

    def start(self, *options, parameters="", command=COMMAND, **variables):
        url = f"{self.database}&application_name=relay{parameters}"
        return self.spawn(*command, url, *options, PUNCTUAL_SERVER=f"http://{self.address}", **variables)

    def log(self):
        with open(f"{self.folder}/log") as log:
            return log.read()

    def insert(self, body, tenant="default", traceparent=None):
        text = body if isinstance(body, str) else json.dumps(body)
        sql = "insert into punctual_outbox (body, tenant, traceparent) values (%s::text::json, %s, %s) returning id"
        return f"outbox-{self.value(sql, text, tenant, traceparent)}"

    def value(self, sql, *values):
        return self.sql.execute(sql, values or None).fetchall()[0][0]

    def rows(self, condition="true"):
        return self.value(f"select count(*) from punctual_outbox where {condition}")

    def sessions(self, condition="true"):
        return self.value(f"select count(*) from pg_stat_activity where application_name = 'relay' and {condition}")

    def jobs(self):
        executions = punctual.pages(self.client.list_executions, "default", queue="default", view="full", page_size=1_000)
        return {one["execution_id"]: one for one in executions}

    def advance(self, by):
        self.client.call("POST", "/v1/dev/clock:advance", {"by": by})

    def test_committed_rows_become_jobs_with_their_values(self):
        payload = '{"big":9223372036854775807,"float":1.0,"text":"it\'s $1 %s \\u0000 \U0001f600 <"}'
        exact = self.insert(f' \n{{"kind": "k", "payload": {payload}}}', traceparent=f"{TRACE} a=b")
        others = {self.insert({"kind": "k", "payload": number}) for number in range(450)}
        others |= {self.insert({"kind": "k", "execution_id": None})}
        self.insert({"kind": "k", "execution_id": "own"})
        with self.sql.transaction(force_rollback=True):
            self.insert({"kind": "rolled-back"})
        relay = self.start()
        until(lambda: not self.rows())
        jobs = self.jobs()
        self.assertEqual(jobs.keys(), {exact, "own", *others})
        self.assertEqual((jobs[exact]["traceparent"], jobs[exact]["tracestate"]), (TRACE, "a=b"))
        url = f"http://{self.address}/v1/tenants/default/executions/{exact}?view=full"
        with direct.open(url) as response:
            self.assertEqual(repr(json.load(response)["payload"]), repr(json.loads(payload)))
        relay.terminate()
        self.assertEqual(relay.wait(PATIENCE), 0)

    def test_bad_rows_stay_with_their_error_and_are_retried(self):
        for body in ["[]", "null", {}, {"no_such_field": 1}, {"labels": 1, "unique": 1}, {"execution_id": 1}]:
            self.insert(body)
        self.insert({"kind": "k", "sequence": {"key": "a"}})
        self.insert({"kind": "k"}, tenant="no/such tenant")
        late, good = self.insert({"kind": "k"}, tenant="later"), self.insert({"kind": "k"}, traceparent="not\na trace")
        self.start()
        until(lambda: not self.rows("error is null"))
        self.assertEqual(list(self.jobs()), [good])
        self.assertEqual(self.rows("send_at between created_at + '50s' and now() + '61s'"), 9)
        self.assertEqual(self.rows("error like '%sequence%any order%'"), 1)
        self.client.call("PUT", "/v1/tenants/later", {})
        self.sql.execute("update punctual_outbox set send_at = now()")
        until(lambda: self.rows() == 8)
        self.client.get_execution("later", late)

    def test_a_row_whose_id_belongs_to_another_job_is_not_retried(self):
        self.client.submit_execution("default", {"kind": "k", "execution_id": "invoice-7", "payload": "first"})
        self.insert({"kind": "k", "execution_id": "invoice-7", "payload": "second"})
        self.start()
        until(lambda: self.rows("error like '%id_conflict%'"))
        self.assertEqual(self.rows("send_at > now() + '50 years'"), 1)

    def test_a_row_waits_while_another_task_holds_its_unique_key(self):
        unique = {"key": "u", "on_conflict": "return_existing"}
        holder = "holder"
        self.client.call(
            "POST", "/v1/tenants/default/executions", {"execution_id": holder, "kind": "other", "unique": unique}
        )
        waiting = self.insert({"kind": "k", "unique": unique, "labels": {"punctual.unique": "same-task"}})
        self.start()
        until(lambda: self.rows("error like '%unique_key_held%'"))
        self.client.call("POST", f"/v1/tenants/default/executions/{holder}:cancel", {})
        self.sql.execute("update punctual_outbox set send_at = now()")
        until(lambda: not self.rows())
        self.assertEqual(self.jobs().keys(), {holder, waiting})

    def test_a_full_quota_delays_no_other_tenant(self):
        self.client.call("PUT", "/v1/tenants/full", {"open_executions_max": 1})
        for _ in range(300):
            self.insert({"kind": "k"}, tenant="full")
        good = self.insert({"kind": "k"})
        self.start()
        until(lambda: good in self.jobs() and self.rows() == 299)

    def test_rows_wait_while_the_server_or_the_connection_is_down(self):
        self.start()
        added = {self.insert({"kind": "k"})}
        until(lambda: not self.rows())
        self.node.kill()
        self.node.wait()
        added |= {self.insert({"kind": "k"}) for _ in range(40)}
        until(lambda: self.rows("error is not null"))
        self.sql.execute("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'relay'")
        self.start_node()
        until(lambda: not self.rows())
        self.assertEqual(self.jobs().keys(), added)

    def hold_deletions(self):
        """Until the returned connection closes, relays submit their rows and then wait before they delete them."""
        self.sql.execute("""
            create or replace function hold() returns trigger language plpgsql
                as 'begin perform pg_advisory_xact_lock_shared(1); return null; end';
            create or replace trigger hold before delete on punctual_outbox execute function hold()
        """)
        blocker = psycopg.connect(self.database)
        blocker.execute("select pg_advisory_xact_lock(1)")
        return blocker

    def test_a_relay_that_dies_before_its_commit_doubles_nothing(self):
        # Pair the relay under test with Python's, because each language encodes a body differently.
        python = [sys.executable, "-m", "punctual", "relay"]
        added = set()
        for dying, following in ((COMMAND, python), (python, COMMAND)):
            for body in ('{"payload": {"b": 1.10, "a": 1e2, "c": "\\u00e9"}, "kind": "k"}', {"kind": "k", "delay": "1h"}):
                added.add(self.insert(body))
            with self.hold_deletions():
                relay = self.start(command=dying)
                until(lambda: self.sessions("wait_event = 'advisory'"))
                relay.kill()
            relay = self.start(command=following)
            until(lambda: not self.rows("error is null"))
            self.sql.execute("update punctual_outbox set send_at = now()")
            until(lambda: not self.rows())
            relay.kill()
            until(lambda: not self.sessions())
        self.assertEqual(self.jobs().keys(), added)

    def test_rows_are_deleted_after_the_database_ended_the_transaction(self):
        relay = self.start(parameters="&options=-cidle_in_transaction_session_timeout%3D500ms")
        until(self.sessions)
        self.node.send_signal(signal.SIGSTOP)
        added = self.insert({"kind": "k"})
        until(lambda: self.sessions("state = 'idle in transaction' and state_change < now() - interval '100 ms'"))
        until(lambda: not self.sessions("state = 'idle in transaction' and state_change < now() - interval '100 ms'"))
        self.node.send_signal(signal.SIGCONT)
        until(lambda: not self.rows())
        self.assertEqual((list(self.jobs()), relay.poll()), ([added], None))

    def test_a_frozen_relay_lets_go_of_its_rows(self):
        # One relay freezes with a few rows, and one with more than its socket can hold.
        frozen = [self.start(), self.start()]
        until(lambda: self.sessions() == 2)
        with psycopg.connect(self.database) as holder:
            holder.execute("lock table punctual_outbox")
            holder.execute(
                "insert into punctual_outbox (body, send_at) select json_build_object('kind', 'k', 'payload', repeat('x', "
                "case when n <= 200 then 100000 else 1 end)), now() - (1000 - n) * interval '1s' "
                "from generate_series(1, 203) n"
            )
            until(lambda: self.sessions("wait_event_type = 'Lock'") == 2)
            for relay in frozen:
                relay.send_signal(signal.SIGSTOP)
        until(lambda: not self.sessions("wait_event_type = 'Lock'"))
        self.start()
        until(lambda: not self.rows())
        for relay in frozen:
            relay.send_signal(signal.SIGCONT)
            relay.terminate()
            self.assertEqual(relay.wait(PATIENCE), 0)
        self.assertEqual(len(self.jobs()), 203)

    def problems_after(self, minutes):
        """Lets the relay, if one runs, claim each check that becomes due."""
        for _ in range(minutes):
            self.advance("1m")
            if self.sessions():
                until(lambda: not any(self.checks(state) for state in ("ready", "leased")))
        return self.client.call("GET", "/v1/problems")["items"]

    def checks(self, state):
        return self.client.list_executions("default", queue="outbox-relay-shop", state=state)["items"]

    def until_problems(self, causes):
        until(lambda: [one["cause"] for one in self.problems_after(1)] == causes)

    def test_the_monitor_reports_stuck_rows_and_a_dead_relay(self):
        relay = self.start("--monitor", "shop")
        until(lambda: self.client.list_schedules("default")["items"])
        while not self.checks("succeeded"):
            self.assertEqual(self.problems_after(1), [])

        self.insert({"kind": "k", "priority": 99})
        self.until_problems(["failed"])
        self.assertRegex(json.dumps(self.problems_after(0)), r"stuck rows of punctual_outbox \(1\).*priority")
        self.sql.execute(
            """update punctual_outbox set body = '{"kind": "k", "queue": "idle", "delay": "9h"}', send_at = now()"""
        )
        self.until_problems([])

        relay.kill()
        until(lambda: not self.sessions())
        self.until_problems(["no_worker"])
        self.assertIn("start the outbox's relay", json.dumps(self.problems_after(0)))
        export = [BIN, "--server", f"http://{self.address}", "export", f"{self.folder}/jobs", "--skip-declared"]
        subprocess.run(export, env=environment(), capture_output=True, check=True)
        self.assertEqual(list(Path(self.folder).glob("jobs/**/outbox-relay-shop.yaml")), [])
        self.start("--monitor", "shop")
        until(self.sessions)
        self.until_problems([])

    def test_a_relay_that_could_never_work_fails(self):
        self.assertNotEqual(self.start("--monitor", "Not a name").wait(PATIENCE), 0)
        self.assertIn("not a valid name", self.log())
        self.assertNotEqual(self.start("--monitor", "shop", PUNCTUAL_TENANT="missing").wait(PATIENCE), 0)
        self.assertIn("tenant_not_found", self.log())
        self.sql.execute("drop table punctual_outbox")
        self.assertNotEqual(self.start().wait(PATIENCE), 0)
        self.assertIn('"punctual_outbox" does not exist', self.log())


if __name__ == "__main__":
    unittest.main(argv=sys.argv[: sys.argv.index("--")])
