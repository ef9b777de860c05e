"""Promise 4 for chains: a child starts when, and only when, its parents have ended as it requires."""

from history import ENDED, FAILED, History, Schedule, Violation, Violations, describe, is_original, skip_reason, window_of
from node import Json
from times import around, millis, text

# Such a run is listed beside the skip. It waits for overlap policies and quotas, so it is only due at the end.
BACKFILLED = "4: a child runs in the backfill of its chain"


def broken(history: History) -> Violations:
    for run in history.new_executions():
        child = history.schedule_of(run)
        if child and run["nominal_at"] and not run.get("host") and run["cause"] != "replay":
            time, specs = millis(run["nominal_at"]), child.specs_since(history.tick)
            if not any(_may_start(history, spec, time) for spec in specs):
                yield Violation("4: a child starts only after its parents", describe(run))
    for child in history.schedules.values():
        for time in filter(history.is_recent, child.newly_skipped):
            record = child.outcomes[time]
            specs = child.specs_since(child.passed.get(time, 0))
            if record.get("parent_reason") and not any(_may_blame(history, spec, time, record) for spec in specs):
                detail = f"{child.name} skipped {text(time)} because of {record.get('parent')}"
                yield Violation(f"4: a skip as {record['parent_reason']} is true", detail)


def owed(history: History) -> Violations:
    """A parent that succeeds late, by a replay or by catching up after a pause, lets the child run after all."""
    for child in history.schedules.values():
        for record in child.records:
            if not record.get("parent_reason") or not child.parents:
                continue
            for time in filter(history.is_recent, child.covered_by(record)):
                if not (_has_succeeded(history, child.parents, time, record) and _is_undisturbed(history, child, time)):
                    continue
                detail = f"{child.name} for {text(time)}"
                if not any(first <= time <= last for first, last in history.requests.chain_backfills):
                    yield Violation("4: a child runs once its parents have succeeded", detail)
                elif not history.runs(child.name, time):
                    yield Violation(BACKFILLED, detail)


def _is_undisturbed(history: History, child: Schedule, time: int) -> bool:
    """Whether nothing else, such as a pause or a change of parents, can have kept the child from running."""
    passed = child.passed.get(time, 0)
    specs = child.specs_since(passed)
    conditions = {(tuple(spec.get("after_schedules", ())), spec.get("run_if"), window_of(spec)) for spec in specs}
    parents = [history.schedules.get(name) for name in child.parents]
    return (
        conditions == {(tuple(child.parents), "succeeded", 0)}
        and child.last_paused < passed
        and all(parent and time in parent.times for parent in parents)
    )


def _has_succeeded(history: History, parents: list[str], time: int, skip: Json) -> bool:
    # A replay or a plain backfill only continues times that were skipped as `parent_failed`.
    any_run = skip["parent_reason"] == "parent_failed"
    return all(
        any(run["state"] == "succeeded" and (any_run or is_original(run)) for run in history.runs(name, time))
        for name in parents
    )


def _states(history: History, name: str, time: int, window: int) -> set[str]:
    return {run["state"] for run in history.runs(name, time, window)}


def _parent_states(history: History, spec: Json, time: int) -> dict[str, set[str]]:
    parents: list[str] = spec.get("after_schedules") or []
    return {name: _states(history, name, time, window_of(spec) if index else 0) for index, name in enumerate(parents)}


def _may_start(history: History, spec: Json, time: int) -> bool:
    states = list(_parent_states(history, spec, time).values())
    if not states:
        return True
    if spec["run_if"] == "succeeded":
        return all("succeeded" in seen for seen in states)
    if spec.get("include_upstream"):
        # A parent may have been skipped. Any schedule with an earlier name can be an ancestor, or have been one.
        names = {name for name, _ in history.incarnations if name < spec["schedule_id"]}
        upstream = {state for name in names for state in _states(history, name, time, window_of(spec))}
        is_quiet = all(
            seen & ENDED for seen in _parent_states(history, {**spec, "parents_within": None}, time).values() if seen
        )
        return is_quiet and bool(upstream & (FAILED if spec["run_if"] == "failed" else ENDED))
    return all(seen & ENDED for seen in states) and (spec["run_if"] == "ended" or any(seen & FAILED for seen in states))


def _may_blame(history: History, spec: Json, time: int, record: Json) -> bool:
    name, states = record.get("parent", ""), _parent_states(history, spec, time)
    if record["parent_reason"] == "parent_not_failed":
        return spec.get("run_if") == "failed" and (
            window_of(spec) > 0 or not any(s and s <= FAILED for s in states.values())
        )
    if name not in states:
        return False
    parent = history.schedules.get(name)
    if not parent:
        return True
    window = window_of(spec) if name != spec["after_schedules"][0] else 0
    reasons = {skip_reason(parent.outcomes[t]) for t in around(time, window) if t in parent.outcomes}
    if record["parent_reason"] == "parent_failed":
        return bool(states[name] & (ENDED - {"succeeded"})) or "parent_failed" in reasons
    # The parent is said to have skipped the time, or not to have it. If the parent's pause ended since the last snapshot,
    # it can have caught up after the child's skip. `owed` checks that the child then runs.
    return time not in parent.outcomes or reasons != {None} or parent.last_paused == history.tick
