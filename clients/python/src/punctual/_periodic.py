"""Synchronises an app's periodic tasks with the server's schedules.

Labels on a schedule name its app, a hash of its definition, and the hashes that this definition replaced. During a rolling
deploy, an old replica finds its own hash among the replaced ones and leaves the schedule alone. That protection ends after
`ROLLOUT_SECONDS`, and workers check again regularly, so after a rollback the code that is still running wins.
Writes are conditional on the revision that was read. The server keeps a pause across writes.
"""

from __future__ import annotations

import graphlib
import hashlib
import json
import logging
import threading
import time
from collections.abc import Container, Iterable, Mapping
from typing import Any, Callable, Literal, cast

from . import _key_limits
from ._protocol import failing_on_low_disk, is_foreign
from .calls import Schedule
from .client import Backoff, Client, pages
from .errors import Error, Refused, Unavailable
from .job import _instant

log = logging.getLogger("punctual")

APP_LABEL, HASH_LABEL, REPLACED_LABEL = "punctual.app", "punctual.definition", "punctual.replaced"
#: The audit reason with which an owner deletes its own schedule. It then gets no warning about itself.
PRUNED = "no longer declared"
ROLLOUT_SECONDS = 3_600.0
_RECHECK_SECONDS = 300.0
_REPLACED_MAX = 8
_CONFLICTS_MAX = 20
MANAGED = "a manifest manages it, so this code does not change it; remove it from either the code or the manifests"
_DEFERRED = "not updated, because a newer deploy changed it within the last hour; after a rollback, run `sync --force`"


class Schedules:
    """The schedules of one app, by id."""

    def __init__(
        self,
        client: Client,
        tenant: str,
        app: str,
        declared: Mapping[str, dict[str, Any]],
        key_limits: Iterable[_key_limits.Declared] = (),
    ) -> None:
        self._client, self._tenant, self._app, self._declared = client, tenant, app, declared
        self._key_limits = key_limits

    def sync(self, force: bool = False, is_recheck: bool = False, skips_managed: bool = False) -> dict[str, str]:
        """Returns "created", "updated", "unchanged" or "deferred" for each schedule.

        A recheck only replaces another version's definition. It does not undo an operator's edit or deletion.
        A schedule that a manifest manages is an error, which is raised after the others are saved. With `skips_managed`, its
        outcome is "managed" instead.
        """
        for limits in () if is_recheck else self._key_limits:
            _key_limits.write(self._client, self._tenant, limits)
        outcomes, errors = {}, []
        for name in self._parents_first():
            try:
                outcomes[name] = self._sync_one(name, force, is_recheck)
            except Refused as error:
                if not is_managed(error):
                    raise
                outcomes[name] = "managed"
                errors.append(error)
        if errors and not skips_managed:
            managed = ", ".join(name for name, outcome in outcomes.items() if outcome == "managed")
            errors[0].args = (f"{errors[0]}; all schedules were synchronised except {managed}",)
            raise errors[0]
        return outcomes

    def deploy(self, force: bool, prune: bool, cancel: bool) -> dict[str, str]:
        """Syncs and prunes. On a low disk it prunes first, so that removed tasks stop even if no space returns in time."""
        deleted = {}
        try:
            with failing_on_low_disk():
                outcomes = self.sync(force)
        except Unavailable as error:
            if not error._is_low_disk:
                raise
            unsaved, kept = self._waiting_for_disk() if prune else ([], [])
            deleted = self.prune(cancel, kept) if prune else {}
            groups = {"not saved": unsaved, "kept": kept, "deleted": list(deleted)}
            summary = "".join(f"; {what}: {', '.join(names)}" for what, names in groups.items() if names)
            log.warning("new and changed periodic tasks wait for disk space: %s%s", error, summary)
            try:
                outcomes = self.sync(force)
            except Unavailable as last:
                last.args = (f"{last}{summary}",)
                raise
        if not prune:
            self.warn_about_leftovers()
        return {**outcomes, **deleted, **(self.prune(cancel) if prune else {})}

    def _waiting_for_disk(self) -> tuple[list[str], list[str]]:
        """The new schedules, and the leftovers that they may replace: those with the same task or times."""
        unsaved = {name: cast(Schedule, one) for name, one in self._declared.items() if self._read(name) is None}
        for name, one in unsaved.items():
            # A dry run spells the times as the server does. It would reject a schedule whose parent is not saved.
            if not one.get("after_schedules"):
                unsaved[name] = self._client.put_schedule(self._tenant, name, one, dry_run=True)
        traits = {trait for one in unsaved.values() for trait in _task_and_times(one)}
        return list(unsaved), [name for name, one in self.leftovers().items() if traits & _task_and_times(one)]

    def leftovers(self) -> dict[str, Schedule]:
        """This app's schedules that it no longer declares."""
        listed = pages(self._client.list_schedules, self._tenant, prefix=f"{self._app}.")
        ours = {one["schedule_id"]: one for one in listed if (one.get("labels") or {}).get(APP_LABEL) == self._app}
        return {name: one for name, one in ours.items() if name not in self._declared}

    def warn_about_leftovers(self) -> None:
        try:
            leftovers = self.leftovers()
        except Error as error:  # a worker's token may be unable to read schedules
            return log.debug("cannot look for schedules that left the code: %s", error)
        message = (
            "schedule %s is not in this version of the code, but still creates jobs of the task %s. If it was renamed or "
            "removed, delete it after the deploy with `python -m punctual sync MODULE:APP --prune --cancel` or "
            "`punctual schedule delete %s --tenant %s`"
        )
        for name, schedule in leftovers.items():
            log.warning(message, name, schedule.get("kind"), name, self._tenant)

    def prune(self, cancel: bool = False, kept: Container[str] = ()) -> dict[str, str]:
        """Deletes the leftovers. `cancel` also cancels their open jobs."""
        deleted = {}
        mode: Literal["request"] | None = "request" if cancel else None
        for name, schedule in self.leftovers().items():
            if name in kept:
                continue
            try:
                self._client.delete_schedule(
                    self._tenant, name, if_match=schedule["revision"], cancel_open=mode, reason=PRUNED
                )
            except Refused as error:
                if error.status != 404:
                    raise
            if not cancel and _open_count(schedule):
                self._warn_about_open_jobs(name, schedule, "was deleted without --cancel")
            deleted[name] = "deleted"
        return deleted

    def keep_in_sync(self, over: threading.Event, give_up: Callable[[Error], None]) -> None:
        """A worker's loop. It waits for an unavailable server, and calls `give_up` if the first sync is rejected."""
        backoff, is_recheck, pause = Backoff(), False, 0.0
        while not over.wait(pause):
            try:
                with failing_on_low_disk():
                    outcomes = self.sync(is_recheck=is_recheck, skips_managed=True)
                for name, outcome in outcomes.items():
                    if outcome in ("deferred", "managed"):
                        log.warning("schedule %s: %s", name, _DEFERRED if outcome == "deferred" else MANAGED)
                    else:
                        log.log(logging.DEBUG if outcome == "unchanged" else logging.INFO, "schedule %s: %s", name, outcome)
                self.warn_about_leftovers()
                is_recheck, pause = True, _RECHECK_SECONDS
            except Error as error:
                # The claims meet the same proxy and use the same token, and they decide whether the worker stops.
                may_pass = isinstance(error, Refused) and (is_foreign(error) or error.status == 401 or error.status >= 500)
                if may_pass or isinstance(error, Unavailable):
                    pause = backoff.next(getattr(error, "retry_after", None))
                    log.warning("cannot synchronise the periodic tasks; trying again in %.1f s: %s", pause, error)
                    continue
                log.error("cannot synchronise the periodic tasks (sync=False or --no-sync skips this): %s", error)
                if not is_recheck:
                    return give_up(error)
                pause = _RECHECK_SECONDS

    def _parents_first(self) -> list[str]:
        """The server rejects a schedule whose parent does not exist yet."""
        parents = {name: schedule.get("after_schedules", ()) for name, schedule in self._declared.items()}
        try:
            return [name for name in graphlib.TopologicalSorter(parents).static_order() if name in parents]
        except graphlib.CycleError as error:
            path = " -> ".join(error.args[1])
            raise Error(f"the periodic tasks run after each other in a cycle: {path}; remove one from after=") from None

    def _sync_one(self, name: str, force: bool, is_recheck: bool) -> str:
        for _ in range(_CONFLICTS_MAX):
            try:
                return self._try_sync(name, force, is_recheck)
            except Refused as error:
                # 412: another replica wrote first.
                if error.status != 412:
                    error.args = (f"schedule {name}: {error}",)
                    raise
        raise Unavailable(
            f"cannot write schedule {name}: other clients changed it {_CONFLICTS_MAX} times in a row", elsewhere=False
        )

    def _try_sync(self, name: str, force: bool, is_recheck: bool) -> str:
        declared = self._declared[name]
        mine = hashlib.sha256(json.dumps(declared, sort_keys=True).encode()).hexdigest()[:12]
        labels = {**declared.get("labels", {}), APP_LABEL: self._app, HASH_LABEL: mine}
        body = cast(Schedule, {**declared, "labels": labels})
        current = self._read(name)
        if current is None:
            if is_recheck:
                return "unchanged"
            log_warnings(name, self._client.put_schedule(self._tenant, name, body, if_none_match="*"))
            return "created"
        found = current.get("labels") or {}
        if found.get(APP_LABEL) != self._app and not force:
            raise_if_managed(self._client, self._tenant, name, body)
            raise Error(f"schedule {name} was not created by this app; rename the task, or take it over with sync --force")
        theirs, replaced = found.get(HASH_LABEL), found.get(REPLACED_LABEL, "").split()
        if theirs == mine and is_recheck:
            return "unchanged"
        if theirs != mine:
            if mine in replaced and not force and _age(current) < ROLLOUT_SECONDS:
                return "deferred"
            replaced = [one for one in (theirs, *replaced) if one and one != mine][:_REPLACED_MAX]
        if replaced:
            labels[REPLACED_LABEL] = " ".join(replaced)
        if theirs == mine:
            # Only the server knows the defaults and hidden fields. A dry run also works on a low disk.
            preview = self._client.put_schedule(self._tenant, name, body, if_match=current["revision"], dry_run=True)
            if preview["generation"] == current["generation"]:
                log_warnings(name, preview)
                return "unchanged"
        written = self._client.put_schedule(self._tenant, name, body, if_match=current["revision"])
        log_warnings(name, written)
        if _open_count(current) and (written.get("kind"), written.get("queue")) != (
            current.get("kind"),
            current.get("queue"),
        ):
            self._warn_about_open_jobs(name, current, "now has another task or queue")
        return "unchanged" if written["revision"] == current["revision"] else "updated"

    def _warn_about_open_jobs(self, name: str, schedule: Schedule, what_happened: str) -> None:
        message = (
            "schedule %s %s, but %d of its jobs are open and need a worker for the task %s in the queue %s; "
            "if there is none, run `punctual operation start cancel --schedule %s --kind %s --tenant %s`"
        )
        kind, queue = schedule.get("kind"), schedule.get("queue")
        log.warning(message, name, what_happened, _open_count(schedule), kind, queue, name, kind, self._tenant)

    def _read(self, name: str) -> Schedule | None:
        try:
            return self._client.get_schedule(self._tenant, name)
        except Refused as error:
            if error.code != "schedule_not_found":
                raise
            return None


def is_managed(error: Refused) -> bool:
    return error.code == "managed_by_manifest"


def raise_if_managed(client: Client, tenant: str, name: str, body: Schedule) -> None:
    """Raises `Refused` if a manifest manages the schedule.

    It finds out by writing the schedule as a dry run. The schedule's labels are not enough to tell, because a manifest
    that took the schedule over may have dropped the app's label.
    """
    try:
        client.put_schedule(tenant, name, body, dry_run=True)
    except Refused as error:
        if is_managed(error):
            raise


def log_warnings(name: str, written: Mapping[str, Any]) -> None:
    warnings = [*(written.get("status") or {}).get("warnings", ()), *written.get("warnings", ())]
    for detail in dict.fromkeys(one["detail"] for one in warnings):
        log.warning("schedule %s: %s", name, detail)


def _task_and_times(schedule: Mapping[str, Any]) -> set[object]:
    rule = schedule.get("rule") or {}
    return {schedule.get("kind"), (rule.get("cron"), rule.get("every"), rule.get("rrule"))}


def _open_count(schedule: Schedule) -> int:
    status = schedule.get("status")
    return status["open"]["total"] if status else 0


def _age(schedule: Schedule) -> float:
    """Seconds since the definition changed."""
    status = schedule["status"]
    changed = status and status["updated_at"]
    return time.time() - _instant(changed).timestamp() if changed else 0.0
