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

from ._outbox_monitor import Monitor
from ._protocol import Backoff, json_text
from ._validation import check_submission
from .client import Client
from .errors import Error, Refused, Unavailable
from .submission import Submission, _submit_all

log = logging.getLogger("punctual")

TABLE = "punctual_outbox"
_ROWS_MAX = 200
_BODY_BYTES_MAX = 1 << 20
_REJECTED_RETRY_SECONDS = 60
_UNAVAILABLE_RETRY_SECONDS = 1
# The retry delay that means "never": 100 years. Some drivers cannot read PostgreSQL's 'infinity'.
_NEVER_SECONDS = 100 * 365 * 86_400
# SQL that makes the database disconnect a frozen relay after a minute, which unlocks the relay's rows. It sets two
# timeouts: one for an idle transaction, and `tcp_user_timeout` for a relay that freezes while it receives rows. It does
# not change a timeout that is already shorter.
_LIMIT_LOCKS = (
    "select set_config(name, '60000', true) from unnest(array['idle_in_transaction_session_timeout', 'tcp_user_timeout']) "
    "as name where cast(regexp_replace(current_setting(name), '^([0-9]+)$', '\\1ms') as interval) "
    "not between '1ms' and '1min'"
)
# After these errors, the relay retries an outbox row without its idempotency key. The server remembers the response to
# an idempotency key for a day, so a retry with the same key would fail in the same way. The row's execution id still
# prevents a duplicate job.
#
# `idempotency_conflict` occurs if a relay written in another language has already sent the row, encoded differently.
_ERRORS_OF_OLD_KEY = ("unique_key_held", "idempotency_conflict")
_LABELS_MAX = 32
# A row has no other place for `Submission.requires_same_task`, and a relay that does not know the label passes it on.
_SAME_TASK_LABEL = {"punctual.unique": "same-task"}
# Without these, a relay waits for a quarter of an hour or longer on a connection that a failover or a firewall has dropped.
_TCP_SETTINGS = {"keepalives_idle": 30, "tcp_user_timeout": 60_000}
_COLUMNS = ("id", "tenant", "body", "traceparent")
_NO_SEQUENCE = "the outbox cannot add a job to a sequence, because it relays rows in any order; enqueue after the commit"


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
    Raises `ValueError` for a submission that is over the server's limits, and leaves the transaction usable.
    If the unique key is taken when the row is relayed, no execution gets the returned id.
    """
    if _is_async(connection):
        raise TypeError("this connection is asynchronous; use `await outbox.add_async(...)`")
    execution_id, arguments = _insert(connection, submission, table)
    if _library(connection) == "sqlalchemy" or not callable(getattr(connection, "cursor", None)):
        connection.execute(*arguments)
    else:
        with connection.cursor() as cursor:
            cursor.execute(*arguments)
    submission._announce(execution_id)
    return execution_id


async def add_async(connection: Any, submission: Submission, *, table: str = TABLE) -> str:
    """`add` for an asynchronous connection of psycopg 3 or asyncpg, or SQLAlchemy's `AsyncSession` or `AsyncConnection`."""
    if not _is_async(connection):
        raise TypeError("this connection is not asynchronous; use `outbox.add(...)`")
    execution_id, arguments = _insert(connection, submission, table)
    await connection.execute(*arguments)
    submission._announce(execution_id)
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
    if submission.body.get("sequence"):
        raise ValueError(_NO_SEQUENCE)
    if submission._debounce:
        raise ValueError("the outbox cannot use keep_latest, because it relays rows in any order; enqueue after the commit")
    fields, labels = submission.body, submission.body.get("labels") or {}
    try:
        check_submission(fields)
    except Refused as error:
        raise ValueError(f"the server would reject this job: {error}") from None
    if submission.requires_same_task and len(labels) < _LABELS_MAX:
        fields = {**fields, "labels": {**labels, **_SAME_TASK_LABEL}}
    row_id, body = str(uuid.uuid4()), json_text(fields)
    if len(body) > _BODY_BYTES_MAX:
        raise ValueError(f"the submission has {len(body)} bytes of JSON, and the outbox accepts up to 1 MiB")
    # Existing tables have no column for the tracestate.
    trace = submission.traceparent and f"{submission.traceparent} {submission.tracestate or ''}".strip()
    values = (row_id, submission.tenant, body.decode(), trace)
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
    `monitor`: a name for this outbox. With it, Punctual reports a problem if rows are stuck or no relay runs.
    `tenant`: the tenant of that problem. Default: PUNCTUAL_TENANT, else "default".
    A row that the server rejects stays in the table with the cause in `error`. It is retried every minute, unless its
    `execution_id` belongs to a different job.
    """

    def __init__(
        self,
        database: str | Callable[[], Any],
        client: Client | None = None,
        *,
        table: str = TABLE,
        interval: float = 0.2,
        monitor: str | None = None,
        tenant: str | None = None,
    ) -> None:
        self._connect = _connector(database) if isinstance(database, str) else database
        self._client = client or Client()
        self._table, self._interval = _checked(table), interval
        self._monitor = None if monitor is None else Monitor(self._client, tenant, monitor, self._table)
        self._is_stopped = False
        self._unrecorded: dict[str, str | Exception] = {}

    def run(self) -> None:
        """Relays until `stop` is called. After an error of the database, it waits and connects again.

        It raises only if it could never have worked: for a missing table or privilege, a malformed connection string, or
        a monitor that the server rejects.
        """
        backoff, has_worked = Backoff(), False
        while not self._is_stopped:
            try:
                with contextlib.closing(self._connect()) as connection:
                    # psycopg 3 prepares repeated statements, which a pooler such as PgBouncer mixes up between its clients.
                    if hasattr(connection, "prepare_threshold"):
                        connection.prepare_threshold = None
                    while not self._is_stopped:
                        is_full = self.relay_once(connection) == _ROWS_MAX
                        backoff.failures, has_worked = 0, True
                        if self._monitor:
                            self._monitor.poll(connection)
                        self._pause(0 if is_full else self._interval)
            except Exception as error:
                if not _is_database_error(error) or (_is_database_error(error, "ProgrammingError") and not has_worked):
                    raise
                pause = backoff.next()
                log.warning("cannot use the outbox's database; trying again in %.1f s: %s", pause, error)
                self._pause(pause)

    def stop(self) -> None:
        """Makes `run` return after the current batch. A signal handler may call it."""
        self._is_stopped = True

    def relay_once(self, connection: Any) -> int:
        """Relays one batch in one transaction, and returns the number of rows that it handled."""
        # If submitting takes longer than the database's idle timeout, the same batch would otherwise be repeated for ever.
        if self._unrecorded:
            with connection.cursor() as cursor:
                cursor.execute(_LIMIT_LOCKS)
            self._record(connection, self._unrecorded)
        with connection.cursor() as cursor:
            cursor.execute(_LIMIT_LOCKS)
            cursor.execute(
                f"select id::text, tenant, body::text, traceparent, error from {self._table} "
                f"where send_at <= now() order by send_at limit {_ROWS_MAX} for update skip locked"
            )
            rows = cursor.fetchall()
        self._unrecorded = outcomes = self._submit(rows)
        self._record(connection, outcomes)
        return len(rows)

    def _record(self, connection: Any, outcomes: dict[str, str | Exception]) -> None:
        """Deletes the rows that were submitted, postpones the others, and commits."""
        failures = {row_id: outcome for row_id, outcome in outcomes.items() if isinstance(outcome, Exception)}
        with connection.cursor() as cursor:
            if sent := [row_id for row_id in outcomes if row_id not in failures]:
                cursor.execute(f"delete from {self._table} where id = any(%s::uuid[])", (sent,))
            for row_id, error in failures.items():
                cursor.execute(
                    f"update {self._table} set error = %s, send_at = clock_timestamp() + %s * interval '1 second' "
                    "where id = %s::uuid",
                    (str(error).replace("\0", "")[:2_000], _retry_seconds(error), row_id),
                )
        connection.commit()
        self._unrecorded = {}
        if failures:
            log.warning("%d outbox rows were not submitted, such as %s: %s", len(failures), *next(iter(failures.items())))

    def _submit(self, rows: list[Any]) -> dict[str, str | Exception]:
        outcomes: dict[str, str | Exception] = {}
        submissions = {}
        for row_id, tenant, text, traceparent, last_error in rows:
            try:
                submissions[row_id] = _submission(row_id, tenant, text, traceparent)
            except (ValueError, RecursionError) as error:
                outcomes[row_id] = Error(f"the row is not a valid submission: {error}")
                continue
            if (last_error or "").startswith(_ERRORS_OF_OLD_KEY):
                submissions[row_id].idempotency_key = None
        # A row that a quota holds back is not waited for, because the other rows are locked meanwhile.
        results = _submit_all(self._client, list(submissions.values()), once_within=10.0)
        for (row_id, submission), result in zip(submissions.items(), results):
            outcomes[row_id] = _outcome(row_id, submission, result)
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
    if body.get("sequence"):
        raise ValueError(_NO_SEQUENCE)
    json_text(body)
    body["execution_id"] = body.get("execution_id") or _execution_id(row_id)
    submission = Submission(tenant, body, row_id)  # type: ignore[arg-type]
    if trace := re.fullmatch(r"([0-9a-f-]{55})(?: ([ -~]{1,8192}))?", traceparent or ""):
        submission.traceparent, submission.tracestate = trace.groups()
    labels = body.get("labels")
    submission.requires_same_task = (
        isinstance(body.get("unique"), dict) and isinstance(labels, dict) and _SAME_TASK_LABEL.items() <= labels.items()
    )
    return submission


def _outcome(row_id: str, submission: Submission, result: str | Error) -> str | Error:
    own_id = _execution_id(row_id)
    # Only this row can have created an execution with its id.
    if isinstance(result, Refused) and result.code == "id_conflict" and submission.body["execution_id"] == own_id:
        return own_id
    if isinstance(result, str) and result != submission.body["execution_id"]:
        log.info("outbox row %s created no execution, because %s holds its unique key", row_id, result)
    return result


def _retry_seconds(error: Exception) -> int:
    # Never retry a row whose execution id belongs to an existing job. The retry would succeed days later, once that job
    # is deleted from the history, and would then run a duplicate.
    if isinstance(error, Refused) and error.code == "id_conflict":
        return _NEVER_SECONDS
    return _UNAVAILABLE_RETRY_SECONDS if isinstance(error, Unavailable) else _REJECTED_RETRY_SECONDS


def _is_database_error(error: BaseException, *names: str) -> bool:
    """DB-API drivers share the names of their errors, but no base class."""
    return any(
        kind.__name__ in (names or ("DatabaseError", "OperationalError", "InterfaceError")) for kind in type(error).__mro__
    )


def _connector(database: str) -> Callable[[], Any]:
    try:
        psycopg = importlib.import_module("psycopg")
    except ImportError as error:
        raise ImportError("the relay needs psycopg 3: pip install 'psycopg[binary]'") from error
    return lambda: psycopg.connect(**{**_TCP_SETTINGS, **psycopg.conninfo.conninfo_to_dict(database)})
