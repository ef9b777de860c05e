"""The outbox guide's two patterns, with its own code and a real PostgreSQL."""

import importlib
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from conftest import HERE, until
from postgres import Postgres

import punctual
from punctual import outbox

pytestmark = pytest.mark.extended
GUIDE = (HERE / "../../../docs/guides/outbox.md").read_text()


@pytest.fixture(scope="module")
def database():
    with Postgres() as server, psycopg.connect(server.url, autocommit=True) as connection:
        connection.execute(f"""
            {outbox.schema()}
            create table users (id int primary key, reminder text);
            create table accounts (id int primary key, events int not null default 0);
            create table events (account_id int, number int, is_sent boolean not null default false);
            insert into users select generate_series(1, 3);
            insert into accounts select generate_series(1, 3);
        """)
        yield server.url


@pytest.fixture
def example(database, node, client, queue, tmp_path, monkeypatch, spawn):
    """Returns a function that imports an example, and by default also starts its worker and a relay."""
    client.call("PUT", f"/v1/tenants/{queue}", {})
    for name, value in {"PUNCTUAL_SERVER": node, "PUNCTUAL_TENANT": queue, "DATABASE_URL": database}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("PYTHONUNBUFFERED", "1")
    monkeypatch.syspath_prepend(tmp_path)

    def load(name, is_running=True):
        (tmp_path / f"{name}.py").write_text(re.search(rf"```python\n(# {name}\.py\n.*?)```", GUIDE, re.S)[1])
        if is_running:
            spawn(sys.executable, "-m", "punctual", "worker", f"{name}:app", "--slots", "4", cwd=tmp_path)
            spawn(sys.executable, "-m", "punctual", "relay", database)
        monkeypatch.delitem(sys.modules, name, raising=False)
        return importlib.import_module(name)

    return load


def finished(client, tenant, kind, count):
    def read():
        jobs = [one for one in punctual.pages(client.list_executions, tenant, view="full") if one["kind"] == kind]
        return len(jobs) >= count and all(one["state"] == "succeeded" for one in jobs) and jobs

    return until(read)


def crons(client, tenant):
    return sorted(one["rule"]["cron"] for one in client.list_schedules(tenant)["items"])


def test_schedules_follow_the_committed_rows(example, database, client, queue):
    reminders = example("reminders")
    with psycopg.connect(database, autocommit=True) as connection:
        for hour in range(5):
            for user in (1, 2, 3):
                reminders.set_reminder(connection, user, f"{user} {hour} 29 2 *")
        reminders.set_reminder(connection, 2, None)
        with connection.transaction(force_rollback=True):
            reminders.set_reminder(connection, 1, None)
    finished(client, queue, reminders.sync_reminder.name, 16)
    assert crons(client, queue) == ["1 4 29 2 *", "3 4 29 2 *"]


def test_a_slow_worker_corrects_its_outdated_write(example, database, client, queue, monkeypatch):
    reminders = example("reminders", is_running=False)
    schedule, has_read, may_write = type(reminders.send_reminder).schedule, threading.Event(), threading.Event()

    def slowly(*args, **options):
        if not has_read.is_set():
            has_read.set()
            may_write.wait()
        return schedule(*args, **options)

    monkeypatch.setattr(type(reminders.send_reminder), "schedule", slowly)
    with psycopg.connect(database, autocommit=True) as connection, ThreadPoolExecutor() as threads:
        connection.execute("update users set reminder = '0 1 29 2 *' where id = 1")
        slow = threads.submit(reminders.sync_reminder, 1)
        until(has_read.is_set)
        connection.execute("update users set reminder = '0 2 29 2 *' where id = 1")
        reminders.sync_reminder(1)
        may_write.set()
        slow.result()
    assert crons(client, queue) == ["0 2 29 2 *"]


def test_events_of_concurrent_transactions_run_once_and_in_order(example, database, client, queue, capfd):
    events = example("events")

    def write(_):
        with psycopg.connect(database, autocommit=True) as connection:
            for turn in range(12):
                with connection.transaction(force_rollback=turn >= 9):
                    events.add_event(connection, turn % 3 + 1)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(write, range(4)))
    finished(client, queue, events.send_events.name, 36)
    jobs = finished(client, queue, events.apply_event.name, 36)
    printed = capfd.readouterr().out
    assert len(jobs) == 36
    for account in (1, 2, 3):
        assert re.findall(rf"applying event (\d+) of account {account}", printed) == [str(n) for n in range(1, 13)]
