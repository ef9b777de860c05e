"""Promise 6: due work that has not succeeded for a day is listed as a problem, and repaired work is not."""

from history import ENDED, FAILED, History, Schedule, Violation, Violations, describe, skip_reason
from node import Json
from times import DAY, millis

SHOWN = "6: work that has not succeeded is shown"
QUIET = "6: repaired work is not shown"


def broken(history: History, problems: list[Json]) -> Violations:
    named = {name: problem for problem in problems for name in problem["schedules"]}
    for name, schedule in history.schedules.items():
        jobs = [e for e in history.executions.values() if history.schedule_of(e) is schedule]
        if name not in named:
            yield from (Violation(SHOWN, f"{name}: {work}") for work in _neglected(history, schedule, jobs))
        elif _is_repaired(history, schedule, jobs) and not _has_missed_host(jobs):
            yield Violation(QUIET, named[name]["detail"])
    for problem in problems:
        is_waiting = problem["object"] == "queue" and "expired" not in problem["detail"]
        if is_waiting and all(e["state"] in ENDED for e in history.listed):
            yield Violation(QUIET, problem["detail"])


def _time(run: Json) -> int:
    return millis(run["nominal_at"] or run["created_at"])


def _has_missed_host(jobs: list[Json]) -> bool:
    """Runs succeed again once a dead host is forgotten, but its problem remains."""
    ran = sorted((job for job in jobs if job.get("host") and job["state"] in FAILED | {"succeeded"}), key=_last_change)
    return "expired" in {job["host"]: job["state"] for job in ran}.values()


def _is_in_planned_pause(history: History, start: int, end: int) -> bool:
    return any(pause.start <= end and start < pause.stop for pause in history.requests.planned_pauses)


def _is_excused(history: History, run: Json) -> bool:
    """Whether the user asked for whatever made the run expire."""
    if run["state"] != "expired":
        return False
    if run.get("each"):
        return history.requests.has_retired_host
    return _is_in_planned_pause(history, millis(run["due_at"]), millis(run["finished_at"]))


def _neglected(history: History, schedule: Schedule, jobs: list[Json]) -> list[str]:
    runs = [job for job in jobs if not job.get("host")]
    succeeded = max((_time(run) for run in runs if run["state"] == "succeeded"), default=0)
    old = range(succeeded + 1, history.now - DAY)
    unfinished = [job for job in jobs if job["state"] not in ENDED]
    if unfinished:
        # A run that has just started, or has just become ready, may still succeed.
        is_stuck = all(_last_change(job) < history.now - DAY for job in jobs)
        is_stuck &= not _is_in_planned_pause(history, history.now, history.now)
        # A backfill or catch-up may drain slowly.
        prompt = [job for job in unfinished if job["state"] == "leased" or job["cause"] not in ("backfill", "catch_up")]
        return [describe(job) for job in prompt if is_stuck and job["state"] in ("ready", "leased")]
    unexcused = [run for run in runs if not _is_excused(history, run)]
    failed = [describe(run) for run in unexcused if run["state"] in FAILED and _time(run) in old]
    latest = max(schedule.outcomes, default=0)
    reason = skip_reason(schedule.outcomes[latest]) if latest in old else None
    if reason == "parent_failed" and any(
        _is_excused(history, it) for it in history.executions.values() if _time(it) == latest
    ):
        return failed
    return failed + ([f"a skip for {reason}"] if reason in ("quota", "misfire", "parent_failed") else [])


def _last_change(job: Json) -> int:
    times = [job["created_at"], job["due_at"], job["state_since"], *(attempt["leased_at"] for attempt in job["attempts"])]
    return max(millis(time) for time in times if time)


def _is_idle(history: History, schedule: Schedule) -> bool:
    """Whether neither it nor anything upstream has an open run, and nothing upstream is missing or has stopped."""
    if any(e["schedule_id"] == schedule.name and e["state"] not in ENDED for e in history.listed):
        return False
    parents = [history.schedules.get(name) for name in schedule.parents]
    has_times = bool(schedule.outcomes) or not parents
    return has_times and all(parent and not parent.is_paused and _is_idle(history, parent) for parent in parents)


def _is_repaired(history: History, schedule: Schedule, jobs: list[Json]) -> bool:
    """Whether the latest time has succeeded, nothing has gone wrong since, and the parents can run."""
    runs = [job for job in jobs if not job.get("host")]
    if not runs or not _is_idle(history, schedule):
        return False
    latest = max(runs, key=_time)
    ends = [history.ended.get(run["execution_id"], history.tick) for run in runs if run["state"] != "succeeded"]
    return (
        latest["state"] == "succeeded"
        and _time(latest) >= max(schedule.times, default=0)
        and history.ended[latest["execution_id"]] > max([schedule.last_skipped, *ends])
    )
