"""Lists what works, differs or is refused in an application's configuration. It contacts no server.

A worker does not start if `broker` refuses anything.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any

from celery.beat import ScheduleEntry
from celery.utils.imports import symbol_by_name
from celery.worker import strategy

from . import _config, _schedules

WORKS, DIFFERS, REFUSED = "works", "differs", "refused"
Findings = Iterator[tuple[str, str]]

NO_RPC = "the result backend rpc:// is not supported on Punctual; use another result_backend, such as Redis or a database"
NO_EVENTS = "Punctual drops Celery's events, so Flower and `celery events` do not work; use Punctual's console"
# The settings that behave differently if they are set.
_DIFFERENCES = {
    "worker_send_task_events": NO_EVENTS,
    "task_send_sent_event": NO_EVENTS,
    "worker_disable_prefetch": "Celery supports it only on Redis; set worker_prefetch_multiplier = 1",
    "task_queue_max_priority": "priorities above 9 count as 9",
    "broker_use_ssl": "only ca_certs is used, and the server's certificate is always verified",
    "broker_user": "it is ignored; put a token into broker_url or PUNCTUAL_TOKEN",
    "broker_password": "it is ignored; put a token into broker_url or PUNCTUAL_TOKEN",
    "broker_vhost": "it is ignored; put a tenant into broker_url or PUNCTUAL_TENANT",
}


def uses_rpc(app: Any) -> bool:
    return str(app.backend_cls or app.conf.result_backend).startswith(("rpc", "celery.backends.rpc"))


def exchanges(queue: Any) -> list[Any]:
    return [one for one in (queue.exchange, *(binding.exchange for binding in queue.bindings)) if one]


def exchange_refusal(name: str | None, kind: str | None) -> str | None:
    if not kind or kind in ("direct", "topic"):
        return None
    what = "a fanout exchange (Broadcast)" if kind == "fanout" else f"a {kind} exchange"
    return f"{name} is {what}, which Punctual does not support; use a direct or topic exchange"


def broker(app: Any) -> Findings:
    conf = app.conf
    yield from _connection(app)
    yield (REFUSED, NO_RPC) if uses_rpc(app) else (WORKS, "results stay in the result backend")
    yield WORKS, f"the serializer {conf.task_serializer}"
    yield from _queues(app)
    for name, text in _DIFFERENCES.items():
        if conf.get(name):
            yield DIFFERS, f"{name}: {text}"
    if isinstance(conf.worker_pool, str) and conf.worker_pool not in ("prefork", "processes", "threads", "solo", "gevent"):
        yield DIFFERS, f"worker_pool: {conf.worker_pool} is untested; use prefork, threads, solo or gevent"
    for name, task in sorted(app.tasks.items()):
        if symbol_by_name(task.Strategy) is not strategy.default:
            yield REFUSED, f"task {name} has a custom Strategy, which hides its outcome; use an ordinary task"
        elif _config.kind(name) != name:
            yield DIFFERS, f"task {name} is listed as {_config.kind(name)}"
        elif not name.startswith("celery."):
            yield WORKS, f"task {name}: if its worker dies, it {'runs again' if task.acks_late else 'becomes a dead letter'}"
    yield DIFFERS, "a message can have 256 KiB after compression; a larger one raises MessageTooLarge"
    yield DIFFERS, "delayed tasks wait on the server, so `inspect scheduled` does not list them"


def _connection(app: Any) -> Findings:
    conf = app.conf
    try:
        if _config.is_broker(app):
            _config.cluster(conf.broker_read_url or "punctual://", conf.broker_use_ssl)
        order = _config.options(conf.broker_transport_options).priority_order
    except (_config.Unsupported, ValueError, OSError) as error:
        yield REFUSED, str(error)
        return
    if not conf.broker_transport and _config.is_broker(app):
        yield DIFFERS, f'set broker_transport = "{_config.TRANSPORT}", or Celery cannot find punctual://'
    if order == "rabbitmq":
        yield WORKS, "priority 9 runs first, as on RabbitMQ"
    elif conf.task_queue_max_priority or "amqp" in str(conf.broker_url or "amqp"):
        yield DIFFERS, 'priority 0 runs first; for RabbitMQ\'s order, set the transport option "priority_order": "rabbitmq"'
    else:
        yield WORKS, "priority 0 runs first, as on Redis"
    # kombu itself reads the options for retries.
    known = {*_config.Options._fields, "max_retries", "interval_start", "interval_step", "interval_max"}
    for name in sorted(conf.broker_transport_options.keys() - known):
        advice = "; give each application its own tenant" if name.endswith("prefix") else ""
        yield DIFFERS, f"broker_transport_options: {name} is ignored{advice}"


def _queues(app: Any) -> Findings:
    queues, routes = dict(app.amqp.queues), app.conf.task_routes
    named = [getattr(task, "queue", None) for task in app.tasks.values()]
    if isinstance(routes, dict):
        named += [route.get("queue") if isinstance(route, dict) else route for route in routes.values()]
    for queue in filter(None, named):
        queue = app.amqp.queues.new_missing(queue) if isinstance(queue, str) else queue
        if queue.name not in app.amqp.queues.aliases:
            queues.setdefault(queue.name, queue)
    for name, queue in queues.items():
        found = [(REFUSED, text) for one in exchanges(queue) if (text := exchange_refusal(one.name, one.type))]
        limits = [key for key in ("expires", "message_ttl", "max_length", "max_length_bytes") if getattr(queue, key)]
        if ignored := [*(queue.queue_arguments or ()), *limits]:
            found.append((DIFFERS, f"queue {name} ignores {', '.join(ignored)}"))
        if _config.server_name(name) != name:
            found.append((DIFFERS, f"queue {name} is listed as {_config.server_name(name)}"))
        yield from found or [(WORKS, f"queue {name}")]


def beat(app: Any) -> Findings:
    if not str(app.conf.beat_scheduler).startswith(("celery.beat", "punctual.celery")):
        yield DIFFERS, f"Punctual reads only beat_schedule; keep {app.conf.beat_scheduler} for the entries that it stores"
    try:
        if url := app.conf.get("punctual_url"):
            _config.cluster(url)
    except (_config.Unsupported, ValueError) as error:
        yield REFUSED, f"punctual_url: {error}"
    for name, fields in app.conf.beat_schedule.items():
        try:
            entry = ScheduleEntry(**{**fields, "name": name, "app": app})
            rule = _schedules.rule(entry, datetime.now(timezone.utc))
        except _config.Unsupported as error:
            yield REFUSED, str(error)
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            yield REFUSED, f"beat entry {name!r} is invalid: {error}"
        else:
            times = f"{rule['cron']} in {rule['time_zone']}" if "cron" in rule else f"every {entry.schedule.run_every}"
            yield WORKS, f"beat entry {name!r}: {times}"
    yield DIFFERS, "if a replica dies while it sends a task, another sends it again with the same task id"
