"""The outbox against a real PostgreSQL: each committed row becomes exactly one execution."""

import asyncio
import contextlib
import itertools
import sys
import threading

import asyncpg
import django.db
import psycopg
import psycopg2
import pytest
import sqlalchemy.ext.asyncio
import sqlalchemy.orm
from conftest import PATIENCE, free_port, until
from django.conf import settings
from django.utils.connection import ConnectionProxy
from postgres import Postgres

import punctual
from punctual import outbox

pytestmark = pytest.mark.extended
TEXT = "it's 100%s :name $1 \\ \0 \U0001f600"


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture
def database(postgres):
    return postgres.url


@pytest.fixture
def sql(database):
    with psycopg.connect(database, autocommit=True) as connection:
        connection.execute(f"drop table if exists {outbox.TABLE}; {outbox.schema()}")
        yield connection


@pytest.fixture
def work(app):
    return app.task(name="work")(lambda value: None)


@pytest.fixture
def stored(client, queue):
    def read():
        executions = punctual.pages(client.list_executions, "default", queue=queue, view="full", page_size=1_000)
        return {one["execution_id"]: one["payload"]["value"] for one in executions}

    return read


def rows(sql):
    return sql.execute(f"select count(*) from {outbox.TABLE}").fetchone()[0]


def relay_once(database, client):
    with psycopg.connect(database) as connection:
        return outbox.Relay(database, client).relay_once(connection)


def open_django(database):
    port = database.split(":")[2].split("/")[0]
    options = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1"}
    if not settings.configured:
        settings.configure()
        django.setup()
    connections = django.db.ConnectionHandler({"default": {**options, "PORT": port, "AUTOCOMMIT": False}})
    return ConnectionProxy(connections, "default")


def open_sqlalchemy(database):
    url = database.replace("postgresql:", "postgresql+psycopg:")
    return sqlalchemy.orm.Session(sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool))


@pytest.mark.parametrize(
    "connect", [psycopg.connect, psycopg2.connect, open_django, open_sqlalchemy], ids=["3", "2", "django", "sqlalchemy"]
)
def test_only_committed_rows_are_submitted(connect, database, sql, client, work, stored):
    connection = connect(database)
    outbox.add(connection, work.prepare("rolled back"))
    if hasattr(connection, "cursor"):
        outbox.add(connection.cursor(), work.prepare("rolled back"))
    connection.rollback()
    execution_id = outbox.add(connection, work.prepare(TEXT))
    assert relay_once(database, client) == 0
    connection.commit()
    connection.close()
    assert relay_once(database, client) == 1
    assert (stored(), rows(sql)) == ({execution_id: TEXT}, 0)


def test_asynchronous_drivers(database, sql, client, work, stored):
    async def add_with_each():
        engine = sqlalchemy.ext.asyncio.create_async_engine(database.replace("postgresql:", "postgresql+asyncpg:"))
        session, pool = sqlalchemy.ext.asyncio.AsyncSession(engine), await asyncpg.create_pool(database, min_size=1)
        added = {}
        async with await psycopg.AsyncConnection.connect(database) as first, pool.acquire() as second, session:
            for connection, begin in [(first, first.transaction), (second, second.transaction), (session, session.begin)]:
                with pytest.raises(TypeError, match="add_async"):
                    outbox.add(connection, work.prepare("never awaited"))
                with pytest.raises(KeyError):
                    async with begin():
                        await outbox.add_async(connection, work.prepare("rolled back"))
                        raise KeyError
                async with begin():
                    added[await outbox.add_async(connection, work.prepare(TEXT))] = TEXT
        await pool.close()
        await engine.dispose()
        return added

    added = asyncio.run(add_with_each())
    assert relay_once(database, client) == 3
    assert stored() == added


def test_a_relay_that_dies_before_its_commit_doubles_nothing(database, sql, client, work, stored):
    added = {outbox.add(sql, work.prepare(number)): number for number in range(5)}

    class Dying(psycopg2.extensions.connection):
        def commit(self):
            self.close()

    outbox.Relay(database, client).relay_once(psycopg2.connect(database, connection_factory=Dying))
    assert (stored(), rows(sql)) == (added, 5)
    until(lambda: relay_once(database, client))
    assert (stored(), rows(sql)) == (added, 0)


def test_bad_rows_stay_with_their_error_and_do_not_block_others(database, sql, client, work, stored):
    for body in ["[]", '{"no_such_field": 1}', '{"kind": "k", "payload": 1e999}']:
        sql.execute(f"insert into {outbox.TABLE} (body) values (%s)", [body])
    outbox.add(sql, work.options(tenant="missing").prepare(0))
    execution_id = outbox.add(sql, work.prepare(1))
    assert [relay_once(database, client) for _ in range(2)] == [5, 0]
    assert stored() == {execution_id: 1}
    assert sql.execute(f"select count(*), count(error) from {outbox.TABLE}").fetchone() == (4, 4)


def test_rows_wait_while_the_server_is_down(database, sql, client, work, stored):
    added = {outbox.add(sql, work.prepare(number)): number for number in range(3)}
    relay_once(database, punctual.Client(f"127.0.0.1:{free_port()}", timeout=0.1))
    assert rows(sql) == 3
    until(lambda: relay_once(database, client) and not rows(sql))
    assert stored() == added


def test_two_relays_with_kills_lost_connections_and_rollbacks(database, sql, node, spawn, work, stored):
    committed, is_over = {}, threading.Event()

    def write():
        with psycopg.connect(database) as connection:
            for number in itertools.count():
                added = {outbox.add(connection, work.prepare([number, part])): [number, part] for part in range(5)}
                if number % 3:
                    connection.commit()
                    committed.update(added)
                else:
                    connection.rollback()
                if is_over.wait(0.03):
                    return

    def start():
        return spawn(sys.executable, "-m", "punctual", "relay", database, PUNCTUAL_SERVER=node, PGAPPNAME="relay")

    def sessions(waiting_for="%"):
        query = "select pid from pg_stat_activity where application_name = 'relay' and coalesce(wait_event, '') like %s"
        return sql.execute(query, [waiting_for]).fetchall()

    # While a blocker holds this lock, relays submit their rows and then wait before deleting them.
    sql.execute(f"""
        create or replace function hold() returns trigger language plpgsql
            as 'begin perform pg_advisory_xact_lock_shared(1); return null; end';
        create trigger hold before delete on {outbox.TABLE} execute function hold()
    """)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(3):
            with psycopg.connect(database) as blocker:
                blocker.execute("select pg_advisory_xact_lock(1)")
                relays = [start(), start()]
                until(lambda: len(sessions("advisory")) == 2)
                for relay in relays:
                    relay.kill()
                    relay.wait()
            until(lambda: not sessions())
        assert stored()
        relays = [start(), start()]
        for [pid] in until(lambda: len(found := sessions()) == 2 and found):
            sql.execute("select pg_terminate_backend(%s)", [pid])
    finally:
        is_over.set()
        writer.join()
    until(lambda: rows(sql) == 0)
    assert stored() == committed
    for relay in relays:
        relay.terminate()
        assert relay.wait(PATIENCE) == 0


@contextlib.contextmanager
def relaying(database, client):
    """Runs a relay in a thread. Yields a function that waits for a condition, and fails at once if the relay has ended."""
    relay = outbox.Relay(database, client, interval=0.01)
    thread = threading.Thread(target=relay.run, daemon=True)
    thread.start()
    try:
        yield lambda condition: until(lambda: condition() if thread.is_alive() else pytest.fail("the relay ended"))
    finally:
        relay.stop()
        thread.join(PATIENCE)


def test_relays_share_a_server_connection_behind_pgbouncer(postgres, sql, client, work, stored, caplog):
    added = {}
    with postgres.pgbouncer() as pooled, relaying(pooled, client) as wait, relaying(lambda: psycopg.connect(pooled), client):
        # psycopg prepares a statement at its sixth use.
        for number in range(15):
            added[outbox.add(sql, work.prepare(number))] = number
            wait(lambda: rows(sql) == 0)
        with psycopg.connect(pooled) as shared:
            assert not shared.execute("select * from pg_prepared_statements").fetchall()
    assert stored() == added
    assert "cannot use" not in caplog.text


def test_a_relay_waits_while_the_database_is_read_only(database, sql, client, work, stored, caplog):
    execution_id = outbox.add(sql, work.prepare(1))
    sql.execute("alter role postgres set default_transaction_read_only = on")
    try:
        with relaying(database, client) as wait:
            wait(lambda: "read-only" in caplog.text)
            sql.execute("alter role postgres reset all")
            wait(lambda: rows(sql) == 0)
    finally:
        sql.execute("alter role postgres reset all")
    assert stored() == {execution_id: 1}


def test_rows_are_deleted_even_if_every_submission_outlasts_the_idle_timeout(database, sql, mock, work):
    def reply_after_the_timeout(request):
        with psycopg.connect(database, autocommit=True) as watcher:
            until(lambda: not watcher.execute("select from pg_stat_activity where application_name = 'idle'").fetchall())
        return 201, {"execution_id": request.body["execution_id"]}

    server = mock(reply_after_the_timeout)
    outbox.add(sql, work.prepare(1))
    url = f"{database}?application_name=idle&options=-cidle_in_transaction_session_timeout%3D500ms"
    with relaying(url, punctual.Client(server.url)) as wait:
        wait(lambda: rows(sql) == 0)
    assert server.requests


def test_a_relay_that_could_never_work_raises(database, client):
    for relay in (outbox.Relay(database, client, table="missing"), outbox.Relay("not a connection string", client)):
        with pytest.raises(psycopg.ProgrammingError):
            relay.run()


def test_add_raises_for_what_the_server_would_reject(sql, work):
    for submission in (work.prepare("x" * 300_000), work.options(unique_key="k" * 300).prepare(1)):
        with pytest.raises(ValueError, match="the server would reject"):
            outbox.add(sql, submission)
    assert rows(sql) == 0


def test_a_row_waits_while_another_task_holds_its_unique_key(database, sql, client, app, queue, work, stored):
    holder = app.task(name="other")(lambda value: None).options(unique_key=queue).enqueue(0)
    waiting = outbox.add(sql, work.options(unique_key=queue).prepare(1))
    outbox.add(sql, work.options(unique_key=queue, on_conflict="return_existing").prepare(2))
    assert relay_once(database, client) == 2
    [[error]] = sql.execute(f"select error from {outbox.TABLE}").fetchall()
    assert "other" in error and "work" in error

    holder.cancel()
    sql.execute(f"update {outbox.TABLE} set send_at = now()")
    outbox.add(sql, work.options(unique_key=queue).prepare(3))
    assert relay_once(database, client) == 2
    assert (stored(), rows(sql)) == ({holder.id: 0, waiting: 1}, 0)
