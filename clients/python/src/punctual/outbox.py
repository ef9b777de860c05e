"""Enqueue inside a PostgreSQL transaction: `add` inserts a row, and a `Relay` submits the committed rows.

A relay locks rows, submits them, deletes them and commits. If it dies in between, another relay submits them again. The
row's id is both the idempotency key and the execution id, so the server creates one execution for each row.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import logging
import re
import time
import uuid
from typing import Any, Callable

from ._protocol import Backoff, json_text
from .client import Client
from .errors import Error, Unavailable
from .submission import Submission, _submit_all

log = logging.getLogger("punctual")

TABLE = "punctual_outbox"
_ROWS_MAX = 200
_BODY_BYTES_MAX = 1 << 20
_REJECTED_RETRY_SECONDS = 60
_UNAVAILABLE_RETRY_SECONDS = 1
_COLUMNS = ("id", "tenant", "body", "traceparent")


def schema(table: str = TABLE) -> str:
    """The SQL that creates the outbox table, for a migration."""
    name = _checked(table)
    return f"""create table if not exists {name} (
    id uuid primary key default gen_random_uuid(),
    tenant text not null default 'default',
    body json not null,
    traceparent text,
    created_at timestamptz not null default clock_timestamp(),
    send_at timestamptz not null default clock_timestamp(),
    error text
);
create index if not exists {name.rpartition(".")[2]}_send_at on {name} (send_at);
"""


def add(connection: Any, submission: Submission, *, table: str = TABLE) -> str:
    """Inserts the result of `Task.prepare` in the connection's transaction, and returns the future execution's id.

    Takes a connection or cursor of psycopg 2 or 3, Django's `connection`, or a SQLAlchemy `Session` or `Connection`.
    """
    if _is_async(connection):
        raise TypeError("this connection is asynchronous; use `await outbox.add_async(...)`")
    execution_id, arguments = _insert(connection, submission, table)
    if _library(connection) == "sqlalchemy" or not callable(getattr(connection, "cursor", None)):
        connection.execute(*arguments)
    else:
        with connection.cursor() as cursor:
            cursor.execute(*arguments)
    return execution_id


async def add_async(connection: Any, submission: Submission, *, table: str = TABLE) -> str:
    """`add` for an asynchronous connection of psycopg 3 or asyncpg, or SQLAlchemy's `AsyncSession` or `AsyncConnection`."""
    if not _is_async(connection):
        raise TypeError("this connection is not asynchronous; use `outbox.add(...)`")
    execution_id, arguments = _insert(connection, submission, table)
    await connection.execute(*arguments)
    return execution_id


def _library(connection: Any) -> str | None:
    packages = {kind.__module__.partition(".")[0] for kind in type(connection).__mro__}
    return next((name for name in ("sqlalchemy", "asyncpg") if name in packages), None)


def _is_async(connection: Any) -> bool:
    names = [kind.__name__.lower() for kind in type(connection).__mro__]
    return _library(connection) == "asyncpg" or any(name.startswith("async") for name in names)


def _checked(table: str) -> str:
    if not re.fullmatch(r"([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*", table):
        raise ValueError(f"{table!r} is not a valid table name: write name or schema.name with a-z, 0-9 and '_'")
    return table


def _execution_id(row_id: object) -> str:
    return f"outbox-{row_id}"


def _insert(connection: Any, submission: Submission, table: str) -> tuple[str, tuple[Any, ...]]:
    """The execution id, and the arguments for the driver's `execute`."""
    if submission.idempotency_key is not None:
        raise ValueError("the outbox sets the idempotency key itself; use unique_key or execution_id to avoid duplicates")
    if submission.batch is not None:
        raise ValueError("the outbox cannot add a job to a batch, because the batch may be sealed before the row is relayed")
    row_id, body = str(uuid.uuid4()), json_text(submission.body)
    if len(body) > _BODY_BYTES_MAX:
        raise ValueError(f"the submission has {len(body)} bytes of JSON; the server accepts payloads of up to 256 KiB")
    values = (row_id, submission.tenant, body.decode(), submission.traceparent)
    library = _library(connection)
    marks = {"sqlalchemy": [f":{name}" for name in _COLUMNS], "asyncpg": ["$1", "$2", "$3", "$4"]}
    one, two, three, four = marks.get(library or "", ["%s"] * 4)
    # Cast from text, so that a JSON codec on the connection does not encode the body a second time.
    sql = (
        f"insert into {_checked(table)} ({', '.join(_COLUMNS)}) "
        f"values (cast(cast({one} as text) as uuid), {two}, cast(cast({three} as text) as json), {four})"
    )
    execution_id = submission.body.get("execution_id") or _execution_id(row_id)
    if library == "sqlalchemy":
        return execution_id, (importlib.import_module("sqlalchemy").text(sql), dict(zip(_COLUMNS, values)))
    return execution_id, (sql, *values) if library == "asyncpg" else (sql, values)


class Relay:
    """Submits an outbox's committed rows. Any number of relays may run at once.

    `database`: a connection string, which needs psycopg 3, or a function that returns a new psycopg 2 or 3 connection.
    `interval`: seconds between polls of an empty outbox.
    A row that the server rejects stays in the table with the cause in `error`, and is retried every minute.
    """

    def __init__(
        self, database: str | Callable[[], Any], client: Client | None = None, *, table: str = TABLE, interval: float = 0.2
    ) -> None:
        self._connect = _connector(database) if isinstance(database, str) else database
        self._client = client or Client()
        self._table, self._interval = _checked(table), interval
        self._is_stopped = False

    def run(self) -> None:
        """Relays until `stop` is called. It waits for a database or server that is down."""
        backoff = Backoff()
        while not self._is_stopped:
            try:
                with contextlib.closing(self._connect()) as connection:
                    while not self._is_stopped:
                        is_full = self.relay_once(connection) == _ROWS_MAX
                        backoff.failures = 0
                        self._pause(0 if is_full else self._interval)
            except Exception as error:
                # DB-API drivers share these names but no base class.
                if not {"OperationalError", "InterfaceError"} & {kind.__name__ for kind in type(error).__mro__}:
                    raise
                pause = backoff.next()
                log.warning("the outbox's database is unavailable; trying again in %.1f s: %s", pause, error)
                self._pause(pause)

    def stop(self) -> None:
        """Makes `run` return after the current batch. A signal handler may call it."""
        self._is_stopped = True

    def relay_once(self, connection: Any) -> int:
        """Relays one batch in one transaction, and returns the number of rows that it handled."""
        with connection.cursor() as cursor:
            cursor.execute(
                f"select id::text, tenant, body::text, traceparent from {self._table} "
                f"where send_at <= now() order by send_at limit {_ROWS_MAX} for update skip locked"
            )
            rows = cursor.fetchall()
            outcomes = self._submit(rows)
            if sent := [row_id for row_id, outcome in outcomes.items() if not isinstance(outcome, Exception)]:
                cursor.execute(f"delete from {self._table} where id = any(%s::uuid[])", (sent,))
            failures = {row_id: outcome for row_id, outcome in outcomes.items() if isinstance(outcome, Exception)}
            for row_id, error in failures.items():
                seconds = _UNAVAILABLE_RETRY_SECONDS if isinstance(error, Unavailable) else _REJECTED_RETRY_SECONDS
                cursor.execute(
                    f"update {self._table} set error = %s, send_at = clock_timestamp() + %s * interval '1 second' "
                    "where id = %s::uuid",
                    (str(error).replace("\0", "")[:2_000], seconds, row_id),
                )
        connection.commit()
        if failures:
            log.warning("%d outbox rows were not submitted, such as %s: %s", len(failures), *next(iter(failures.items())))
        return len(rows)

    def _submit(self, rows: list[Any]) -> dict[str, str | Exception]:
        outcomes: dict[str, str | Exception] = {}
        submissions = {}
        for row_id, tenant, text, traceparent in rows:
            try:
                submissions[row_id] = _submission(row_id, tenant, text, traceparent)
            except (ValueError, RecursionError) as error:
                outcomes[row_id] = Error(f"the row is not a valid submission: {error}")
        # A row that a quota holds back is not waited for, because the other rows are locked meanwhile.
        outcomes.update(zip(submissions, _submit_all(self._client, list(submissions.values()), once_within=10.0)))
        return outcomes

    def _pause(self, seconds: float) -> None:
        # Not an Event, whose `set` can deadlock in a signal handler.
        until = time.monotonic() + seconds
        while not self._is_stopped and (left := until - time.monotonic()) > 0:
            time.sleep(min(left, 0.2))


def _submission(row_id: str, tenant: str, text: str, traceparent: str | None) -> Submission:
    """Any program may have written the row, and one bad row must not stop the relay."""
    body: Any = json.loads(text)
    if not isinstance(body, dict):
        raise ValueError("body must be a JSON object")
    json_text(body)
    body["execution_id"] = body.get("execution_id") or _execution_id(row_id)
    is_traced = traceparent and re.fullmatch(r"[0-9a-f-]{55}", traceparent)
    return Submission(tenant, body, row_id, traceparent if is_traced else None)  # type: ignore[arg-type]


def _connector(database: str) -> Callable[[], Any]:
    try:
        psycopg = importlib.import_module("psycopg")
    except ImportError as error:
        raise ImportError("the relay needs psycopg 3: pip install 'psycopg[binary]'") from error
    return lambda: psycopg.connect(database)
