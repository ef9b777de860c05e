"""Carries Celery's remote control: `inspect`, `ping`, `revoke` and their replies.

Each listener claims from one shared queue, with labels that name its exchange and its mailbox. A broadcast is one job for
each listener that the server lists. The sender cancels the jobs that nobody takes, because an expired job raises an alert.
"""

from __future__ import annotations

import contextlib
import logging
import secrets
import threading
from collections.abc import Sequence
from datetime import timedelta
from time import monotonic
from typing import Any

from ..calls import Execution
from ..client import pages
from ..errors import Error, Refused, Unavailable
from ..job import _instant
from . import _config, _messages
from ._config import Cluster
from ._messages import Message

log = logging.getLogger("punctual")

QUEUE = "celery.control"
#: The kind of a job that has a worker discard a cancelled task.
REVOKED = "celery.revoked"
#: Starts the reason for cancelling a job whose task is to be terminated. The signal follows.
TERMINATE = "revoked and terminated with "
EXCHANGE, _NODE, MAILBOX = "celery.exchange", "celery.node", "celery.mailbox"
UNLISTED = {"punctual.unlisted": "true"}
#: The server deletes a job with these labels when it ends or expires.
TRANSIENT = {**UNLISTED, "punctual.transient": "true"}
_DELIVERY_SECONDS = 3.0
# The timeouts apply only if the sender dies before it can cancel the job.
_COMMAND = {"queue": QUEUE, "kind": QUEUE, "labels": UNLISTED, "timeouts": {"start": "1m"}}
# Flower sends `enable_events` every five seconds. Other commands stay in the history.
_ENABLE_EVENTS = {**_COMMAND, "labels": TRANSIENT}
_REPLY = {**_COMMAND, "labels": TRANSIENT, "timeouts": {"start": "5s"}}
# The server lists dead workers too. A live one claims several times within this time.
_SILENCE_MAX = timedelta(seconds=10)
# The ticket of the thread's last command. It is the mailbox for the replies, so late ones cannot reach the next command.
_asked = threading.local()
#: For each cluster where this process listens to events: the mailboxes that have received its `enable_events`.
events_enabled: dict[Cluster, set[str]] = {}


class OverLimit(Error):
    """A quota leaves no space for a control message. kombu would retry a connection error for ever."""


def is_control(name: str) -> bool:
    """Whether an exchange or queue belongs to kombu's remote control."""
    return name.endswith(".pidbox")


def listener_labels(queue: str, exchange: str, routing_key: str) -> dict[str, str]:
    """Only a queue for replies has a routing key."""
    node = queue.removesuffix(f".{exchange}")
    mailbox = _asked.ticket if routing_key else secrets.token_hex(16)
    return {EXCHANGE: _config.label(exchange), _NODE: _config.label(node), MAILBOX: mailbox}


def _listeners(cluster: Cluster, exchange: str) -> list[dict[str, str]]:
    workers = [(_instant(one["last_seen_at"]), one["labels"]) for one in pages(cluster.client.list_workers, page_size=1_000)]
    if not workers:
        return []
    live_since = max(seen_at for seen_at, _ in workers) - _SILENCE_MAX
    wanted = {**cluster.labels, EXCHANGE: _config.label(exchange)}.items()
    return [labels for seen_at, labels in workers if seen_at > live_since and wanted <= labels.items()]


def broadcast(cluster: Cluster, exchange: str, message: Message) -> None:
    command = _messages.own_body(message)
    _asked.ticket = command.get("ticket")
    if command["method"] == "revoke" and not (command.get("destination") or command.get("pattern")):
        arguments = command["arguments"]
        task_ids = arguments["task_id"]
        reason = f"{TERMINATE}{arguments.get('signal') or 'SIGTERM'}" if arguments.get("terminate") else "revoked"
        for task_id in task_ids if isinstance(task_ids, (list, tuple, set)) else [task_ids]:
            _revoke(cluster, task_id, reason)
    nodes = set(map(_config.label, command.get("destination") or ()))
    mailboxes = [labels[MAILBOX] for labels in _listeners(cluster, exchange) if not nodes or labels[_NODE] in nodes]
    if command["method"] == "enable_events" and not (nodes or command.get("pattern") or "reply_to" in command):
        return _enable_events(cluster, mailboxes, message)
    if command["method"] == "disable_events":
        events_enabled.get(cluster, set()).clear()
    # A task that is sent after a command must not overtake it. A caller that collects replies waits anyway.
    _send(cluster, mailboxes, message, _COMMAND, waits="reply_to" not in command)


def _enable_events(cluster: Cluster, mailboxes: Sequence[str], message: Message) -> None:
    """A listener does not repeat this command in a tenant with a rate limit, where each copy would displace a task."""
    enabled = events_enabled.get(cluster, set())
    enabled.intersection_update(mailboxes if enabled and cluster.limits().get("rate") else ())
    enabled.update(_send(cluster, [one for one in mailboxes if one not in enabled], message, _ENABLE_EVENTS, waits=True))


def reply(cluster: Cluster, message: Message) -> None:
    _send(cluster, [message["headers"]["ticket"]], message, _REPLY)


def _send(
    cluster: Cluster, mailboxes: Sequence[str], message: Message, fields: dict[str, Any], waits: bool = False
) -> list[str]:
    """With `waits`, returns the mailboxes that have received the message."""
    sent: list[str] = []
    delivered: list[str] = []
    try:
        for mailbox in mailboxes:
            requires = {**cluster.labels, MAILBOX: mailbox}
            sent.append(_messages.submit(cluster, {**fields, "requires": requires}, message))
    except Unavailable as error:
        if error.elsewhere:
            raise
        raise OverLimit(f"cannot send a control message: {error}") from error
    finally:
        if waits:
            delivered = _cancel_undelivered(cluster, sent)
        elif sent:
            threading.Thread(target=_cancel_undelivered, args=(cluster, sent), daemon=False, name="punctual-control").start()
    return [mailbox for mailbox, execution_id in zip(mailboxes, sent) if execution_id in delivered]


def _cancel_undelivered(cluster: Cluster, sent: Sequence[str]) -> list[str]:
    """Returns the jobs that were delivered."""
    until = monotonic() + _DELIVERY_SECONDS
    with contextlib.suppress(Error):
        return [execution_id for execution_id in sent if _await_or_cancel(cluster, execution_id, until)]
    return []


def _await_or_cancel(cluster: Cluster, execution_id: str, until: float) -> bool:
    try:
        job = cluster.client.get_execution(cluster.tenant, execution_id, wait_ms=max(int((until - monotonic()) * 1000), 0))
        if not job["finished_at"]:
            if job["waiting_for"] not in (None, "a worker"):
                log.warning("a control message is dropped, because it has to wait for %s", job["waiting_for"])
            cluster.client.cancel_execution(cluster.tenant, execution_id, {"reason": "the recipient has gone"})
    except Refused as error:
        if error.status != 404:
            raise
        return True  # a transient job is deleted when it ends
    return job["state"] == "succeeded"


def _revoke(cluster: Cluster, task_id: str, reason: str) -> None:
    """Cancels the task's open jobs. Workers alone would forget the id after three hours or a restart."""
    client, label = cluster.client, f"{_messages.TASK_ID}={_config.label(task_id)}"
    for job in list(pages(client.list_executions, cluster.tenant, label=label, state="waiting,ready,backing_off,leased")):
        if client.cancel_execution(cluster.tenant, job["execution_id"], {"reason": reason})["outcome"] == "cancelled":
            # A worker must still see the message, to store REVOKED, send `task_revoked` and fail the task's chord.
            notice = {"queue": job["queue"], "kind": REVOKED, "priority": 9, "labels": UNLISTED, "requires": cluster.labels}
            client.call("POST", f"/v1/tenants/{cluster.tenant}/executions", {**notice, "payload": _payload(cluster, job)})


def _payload(cluster: Cluster, job: Execution) -> Any:
    """The job's payload, or a message without a body if the token may not read it."""
    with contextlib.suppress(Refused):
        if payload := cluster.client.get_execution(cluster.tenant, job["execution_id"], view="full").get("payload"):
            return payload
    return {"text": "", "headers": {"task": job["kind"], "id": job["labels"][_messages.TASK_ID]}, "properties": {}}
