"""Promise 4 for dependencies and batches: a job starts when, and only when, the work before it has ended as it requires."""

from history import ENDED, FAILED, History, Violation, Violations, describe
from node import Json
from times import millis

# The checker names each follow-up's kind after its field.
FOLLOWS = {"on_success": {"succeeded"}, "on_failure": {"failed", "expired"}, "on_end": {"succeeded", "failed", "expired"}}


def broken(history: History) -> Violations:
    for job in history.new_leases():
        if job["after"] and job["execution_id"] not in history.requests.forced and not _is_met(history, job):
            yield Violation("4: a job starts only after its dependencies", describe(job))
    for _, job in history.changes:
        if job["final_reason"] == "dependency_unmet" and not _is_unmet(history, job):
            yield Violation("4: dependency_unmet is true", describe(job))
    for job in history.new_executions():
        if job.get("follow_up_of") and job["cause"] != "replay":
            yield from _check_follow_up(history, job)


def owed(history: History) -> Violations:
    for key, batch in history.batches.items():
        if batch["schedule_id"] or not batch["ended_at"] or not history.is_recent(millis(batch["ended_at"])):
            continue
        if history.requests.limits.get("open") or history.requests.limits.get("pending"):
            continue
        submitted = {job["kind"] for job in _follow_ups(history, key)}
        for kind, states in FOLLOWS.items():
            if batch["state"] in states and kind not in submitted:
                yield Violation("4: an ended batch gets its follow-up", f"it is {batch['state']} without {kind}")


def _dependency_states(history: History, job: Json) -> list[str]:
    return [history.executions[key]["state"] for key in job["after"]]


def _is_met(history: History, job: Json) -> bool:
    states = set(_dependency_states(history, job))
    if job["run_if"] == "succeeded":
        return states == {"succeeded"}
    return states <= ENDED and (job["run_if"] == "ended" or bool(states & FAILED))


def _is_unmet(history: History, job: Json) -> bool:
    states = set(_dependency_states(history, job))
    if job["run_if"] == "succeeded":
        return bool(states & (ENDED - {"succeeded"}))
    return job["run_if"] == "failed" and states <= ENDED - FAILED


def _follow_ups(history: History, batch: str) -> list[Json]:
    return [job for job in history.executions.values() if job.get("follow_up_of") == batch and job["cause"] != "replay"]


def _check_follow_up(history: History, job: Json) -> Violations:
    key = job["follow_up_of"]
    added = [history.executions[member] for member in history.requests.members.get(key, [])]
    replays = [e for e in history.executions.values() if e["replay_of"] and history.lineage(e)[-1] in added]
    attempts = [[member, *(e for e in replays if history.lineage(e)[-1] is member)] for member in added]
    states = [{e["state"] for e in tries} for tries in attempts]
    # One jump of the clock can pass both a batch's expiry and its retention period.
    state = history.batches[key]["state"] if key in history.batches else "expired"
    # An expired batch is shown as running for as long as a quota blocks one of its follow-ups.
    is_expired = state == "expired" or (state == "running" and key not in history.requests.sealed)
    if job["kind"] == "on_success":
        is_due = all("succeeded" in seen for seen in states)
    else:
        has_failure = any(member["state"] != "succeeded" for member in added)
        is_due = is_expired or (all(seen & ENDED for seen in states) and (has_failure or job["kind"] == "on_end"))
    if not is_due:
        yield Violation("4: a follow-up starts only after its batch", f"{job['kind']} with members that are {states}")
    # A batch ends again only if one of its members is replayed.
    if sum(other["kind"] == job["kind"] for other in _follow_ups(history, key)) > 1 + len(replays):
        yield Violation("4: a follow-up is submitted once for each end of its batch", job["kind"])
