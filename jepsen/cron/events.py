"""Lists the everyday events, and the differences from cron that the manual allows after each."""

from collections.abc import Callable
from dataclasses import dataclass, field

from schedulers import MIB, Host, Runner, Scheduler

CLOCK_STEP = 8 * 3600


@dataclass(frozen=True)
class Difference:
    """A row of the manual's table, the jobs that it may affect, and the text that must report it."""

    row: str
    jobs: str
    report: str


@dataclass(frozen=True)
class Event:
    """Times are seconds after the first jobs start. `action` begins at 15, while the job `long` runs."""

    name: str
    action: Callable[[Scheduler], None]
    allowed: dict[type[Scheduler], Difference] = field(default_factory=dict)
    long_job: int = 70
    last_minute: int = 1


def restart_on_low_disk(scheduler: Scheduler) -> None:
    scheduler.leave_free(32 * MIB)
    scheduler.restart()


def edit_on_low_disk(scheduler: Scheduler) -> None:
    scheduler.leave_free(32 * MIB)
    scheduler.edit()


def missed_minute(row: str, report: str) -> Difference:
    return Difference(row, "minute-1 every-minute before-edit", report)


EVENTS = [
    Event("restart", lambda it: it.restart()),
    Event("upgrade", lambda it: it.upgrade()),
    Event("edit", lambda it: it.edit()),
    Event("low-disk", restart_on_low_disk),
    Event("low-disk-edit", edit_on_low_disk, {Host: Difference("Low disk", "before-edit after-edit", "507")}),
    Event("full-disk", lambda it: it.fill_disk(40)),
    Event("suspension", lambda it: it.suspend(50)),
    Event("server-reboot", lambda it: it.reboot_server(50)),
    Event(
        "clock-forward",
        lambda it: it.set_clock(CLOCK_STEP),
        {
            # The last minute before the new time is still within the misfire threshold.
            Runner: Difference("Clock step", "every-minute before-edit", '"cause":"clock"'),
            Host: Difference("Clock step", "minute-1 after-step", '"cause":"clock"'),
        },
    ),
    Event(
        "clock-back",
        lambda it: it.set_clock(-120),
        {
            Runner: Difference("Clock step", "every-minute before-edit", '"cause":"clock"'),
            Host: Difference("Clock step", "every-minute before-edit", "the clock was changed"),
        },
        last_minute=3,
    ),
    Event(
        "kill",
        lambda it: it.kill(),
        dict.fromkeys((Runner, Host), Difference("SIGKILL", "long", '"name":"long"')),
    ),
    Event(
        "long-restart",
        lambda it: it.restart(),
        {Runner: missed_minute("Restart", "expired")},
        long_job=130,
        last_minute=3,
    ),
    Event(
        "long-full-disk",
        lambda it: it.fill_disk(115),
        dict.fromkeys((Runner, Host), missed_minute("Full disk", '"cause":"misfire"')),
        last_minute=3,
    ),
    Event(
        "long-suspension",
        lambda it: it.suspend(115),
        dict.fromkeys((Runner, Host), missed_minute("Suspension", '"cause":"misfire"')),
        last_minute=3,
    ),
    Event(
        "long-server-reboot",
        lambda it: it.reboot_server(115),
        {Host: missed_minute("Suspension, or server down", '"cause":"misfire"')},
        last_minute=3,
    ),
]
SHORT = ["low-disk", "full-disk", "suspension"]
