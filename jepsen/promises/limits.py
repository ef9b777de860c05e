"""Promise 3: overlap policies, `max_parallel`, key limits and unique keys hold at every moment, also on each host.

Only a claim starts a job, and the checker takes a snapshot after each claim, so it sees every peak. Lowering a limit
stops no running job, so each limit is checked when a lease begins.
"""

from collections import Counter

from history import ENDED, History, Violation, Violations, describe
from node import Json


def broken(history: History) -> Violations:
    leased = [execution for execution in history.listed if execution["state"] == "leased"]
    for execution in history.new_leases():
        for other in leased:
            if _must_not_overlap(history, history.run_of(execution), history.run_of(other)):
                where = "on every host" if execution.get("host") else "for a schedule"
                yield Violation(f"3: the overlap policy holds {where}", f"{describe(execution)} beside {describe(other)}")
        for name, limit, field in _limits_of(history, execution):
            count = sum(other.get(field) == execution[field] for other in leased)
            if limit is not None and count > limit:
                yield Violation(f"3: {name} holds", f"{describe(execution)} is one of {count}, and the limit is {limit}")
    keys = Counter(e["unique_key"] for e in history.listed if e["unique_key"] and e["state"] not in ENDED)
    for key, count in keys.items():
        # The key is named after its `on_conflict`.
        if count > (2 if key == "buffer_one" else 1):
            yield Violation("3: a unique key holds", f"{count} open executions have the key {key}")


def _limits_of(history: History, execution: Json) -> list[tuple[str, int | None, str]]:
    """Each limit's name and value, and the field that the executions which count towards it share."""
    values = history.requests.limits
    limits = [("the tenant's max_leased", values.get("tenant"), "tenant")]
    limits.append(("the queue's max_leased", values.get("queue"), "queue"))
    if execution["concurrency_key"]:
        limits.append(("a key's max_leased", values.get("key") or values.get("per_key"), "concurrency_key"))
    if execution["unique_key"]:
        limits.append(("a unique key", 1, "unique_key"))
    run = history.run_of(execution)
    if execution.get("host") and (schedule := history.schedule_of(run)):
        # The manual does not say whether an edit changes a run that has begun.
        allowed = [spec.get("max_parallel") for _, spec in schedule.versions if spec["generation"] >= run["generation"]]
        limits.append(("max_parallel", max(filter(None, allowed)) if allowed and all(allowed) else None, "batch_id"))
    return limits


def _must_not_overlap(history: History, one: Json, other: Json) -> bool:
    schedule = history.schedule_of(one)
    if one is other or not schedule or schedule is not history.schedule_of(other):
        return False
    if one["cause"] == other["cause"] == "backfill" and one["operation"] == other["operation"]:
        return one["operation"] in history.requests.one_by_one and schedule.is_strict_since(0)
    tick = max(history.created[run["execution_id"]] for run in (one, other))
    for run in (one, other):
        is_exempt = run["cause"] in ("replay", "backfill") or run["execution_id"] in history.requests.ignore_overlap
        if is_exempt and history.created[run["execution_id"]] == tick:
            return False
    return schedule.is_strict_since(tick)
