"""Promises 1 and 2: every scheduled time has exactly one outcome, and what has succeeded does not run again."""

from collections import Counter

from history import ENDED, History, Schedule, Violation, Violations, describe, is_original, skip_reason
from node import Json
from times import DAY, SECOND, around, millis, text

SUCCESSES_KEPT = 3 * DAY
MISFIRE_THRESHOLD = 60 * SECOND
# A waiting child can take up to two hours to notice that a parent was deleted.
AFTER_DELETION = "1: an inherited time has an outcome after a parent's deletion"


def broken(history: History) -> Violations:
    for execution in history.new_executions():
        yield from _repeats(history, execution)
    for execution in history.vanished:
        yield Violation("1: an open execution does not vanish", describe(execution))
    for before, execution in history.changes:
        if before and before["state"] in ENDED and before["state"] != execution["state"]:
            yield Violation("2: an ended execution stays ended", f"{describe(before)} became {execution['state']}")
    for schedule in history.schedules.values():
        if schedule.new_records:
            yield from _miscounts(history, schedule)
        for time in filter(history.is_recent, schedule.newly_skipped):
            if not _may_skip(history, schedule, time):
                reason = skip_reason(schedule.outcomes[time])
                yield Violation(f"1: a skip as {reason} is true", f"{schedule.name} skipped {text(time)}")


def owed(history: History) -> Violations:
    for schedule in history.schedules.values():
        if schedule.is_paused:
            continue
        for time in schedule.undecided:
            if not (source := schedule.times[time]):
                yield Violation("1: a scheduled time has an outcome", f"{schedule.name} has none for {text(time)}")
            elif time in source.outcomes and not _may_wait(history, schedule, source, time):
                promise = AFTER_DELETION if _has_lost_ancestor(history, schedule) else "1: an inherited time has an outcome"
                yield Violation(promise, f"{schedule.name} has none for {text(time)}")


def _has_lost_ancestor(history: History, child: Schedule) -> bool:
    parents = [it for it in history.incarnations.values() if it.name in child.parents]
    return any(history.schedules.get(it.name) is not it or _has_lost_ancestor(history, it) for it in parents)


def _may_wait(history: History, child: Schedule, source: Schedule, time: int) -> bool:
    """Whether a parent is still running for this time, or has yet to decide on it."""
    window = child.window
    if window and history.now <= time + window:
        return True
    for name in {source.name, *child.parents}:
        parent = history.schedules.get(name)
        if parent and not parent.undecided.isdisjoint(around(time, window)):
            return True
        # The runs of a deleted parent continue.
        if any(run["state"] not in ENDED for run in history.runs(name, time, window)):
            return True
    return False


def _miscounts(history: History, schedule: Schedule) -> Violations:
    listed: Counter[int] = Counter()
    was_chained = any(spec.get("after_schedules") for _, spec in schedule.versions)
    for record in schedule.records:
        times = schedule.covered_by(record)
        listed.update(times)
        if was_chained:
            # A child can also get a time that passed before it had its present parents.
            continue
        about = f"{schedule.name} lists {record['count']} from {record['nominal_at']} to {record['to']}"
        if not set(times) <= schedule.times.keys():
            yield Violation("1: only scheduled times have outcomes", about)
        elif record["count"] != len(times) and not record["at_least"]:
            yield Violation("1: skipped times are counted correctly", f"{about}, a period with {len(times)}")
    for time, count in listed.items():
        if count > 1 and history.is_recent(time):
            yield Violation("1: a time has only one outcome", f"{schedule.name} lists {count} for {text(time)}")


def _may_skip(history: History, schedule: Schedule, time: int) -> bool:
    """Whether the stated reason can be true. Reasons that blame a parent belong to promise 4."""
    record, passed = schedule.outcomes[time], schedule.passed.get(time, 0)
    match skip_reason(record):
        case "paused":
            return schedule.last_paused >= max(passed, 1)
        case "quota":
            return history.requests.had_quota
        case "misfire":
            return history.now - time > MISFIRE_THRESHOLD
        case "overlap":
            is_strict = any(spec["overlap"]["policy"] != "allow" for spec in schedule.specs_since(passed))
            return is_strict and history.ended.get(record["blocker"], history.tick) >= passed
        case _:
            return True


def _repeats(history: History, execution: Json) -> Violations:
    run = history.run_of(execution)
    if execution.get("host"):
        yield from _repeats_host(history, execution, run)
    elif execution["nominal_at"]:
        others = [e for e in history.runs(run["schedule_id"], millis(run["nominal_at"])) if e is not run]
        succeeded = [other for other in others if other["state"] == "succeeded"]
        if is_original(run) and any(map(is_original, succeeded)):
            yield Violation("2: a time that succeeded does not run again", describe(run))
        elif is_original(run) and any(map(is_original, others)):
            yield Violation("1: a time has only one execution", describe(run))
        elif any(_must_leave_out(history, run, other) for other in succeeded if other["incarnation"] == run["incarnation"]):
            yield Violation("2: skip_succeeded leaves out a time that succeeded", describe(run))


def _must_leave_out(history: History, run: Json, success: Json) -> bool:
    started = history.requests.skip_succeeded.get(run["operation"]) if run["cause"] == "backfill" else None
    is_kept = millis(success["finished_at"]) > history.now - SUCCESSES_KEPT
    return started is not None and history.ended[success["execution_id"]] <= started and is_kept


def _repeats_host(history: History, execution: Json, run: Json) -> Violations:
    lineage = [earlier["execution_id"] for earlier in history.lineage(run)]
    if history.requests.forced & {execution["execution_id"], *lineage}:
        return
    if run["cause"] == "backfill":
        # A backfill can start so late that the earlier runs, with their hosts' results, have left the history.
        lineage = [it["execution_id"] for it in history.listed if it["execution_id"] in lineage]
    for other in history.executions.values():
        if other is not execution and other.get("host") == execution["host"] and other["batch_id"] in lineage:
            is_earlier = history.ended.get(other["execution_id"], history.tick) < history.created[run["execution_id"]]
            if other["state"] == "succeeded" and (is_earlier or other["batch_id"] == execution["batch_id"]):
                yield Violation("2: a host that succeeded does not run again", describe(execution))
