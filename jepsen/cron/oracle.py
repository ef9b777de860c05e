"""Checks that Punctual finishes once each job that Debian's cron finishes. All events run side by side.

Start it with scripts/checks/cron, which gives it private mounts, processes and ports.
"""

import argparse
import os
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from events import CLOCK_STEP, EVENTS, SHORT, Event
from schedulers import ALERT_OPTIONS, RUNNER_OPTIONS, WEBHOOK_PORT, WORKER_OPTIONS, Cron, Host, Programs, Runner, Scheduler

GUIDES = Path(__file__).parents[2] / "docs/guides"
KINDS: tuple[type[Scheduler], ...] = (Cron, Runner, Host)


def check_guides() -> None:
    """The setup must be the recommended one, and each allowed difference must be documented."""
    expected = [("run-a-crontab", RUNNER_OPTIONS), ("migrate-from-cron", WORKER_OPTIONS), ("notifications", ALERT_OPTIONS)]
    expected += [("run-a-crontab", f"\n| {it.row}") for event in EVENTS for it in event.allowed.values()]
    for page, text in expected:
        if text not in (GUIDES / f"{page}.md").read_text():
            sys.exit(f"docs/guides/{page}.md lacks {text!r}")


def receive_notifications(directory: Path) -> None:
    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            with (directory / Path(self.path).name / "log").open("ab") as log:
                log.write(self.rfile.read(int(self.headers["content-length"])) + b"\n")
            self.send_response_only(204)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", WEBHOOK_PORT), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def crontab(event: Event, start: int) -> str:
    def at(seconds: int) -> str:
        return time.strftime("%M %H * * *", time.gmtime(start + seconds))

    jobs = [("every-minute", "* * * * *", 0), ("before-edit", "* * * * *", 0), ("long", at(0), event.long_job)]
    jobs += [(f"minute-{minute}", at(60 * minute), 0) for minute in range(event.last_minute + 1)]
    jobs += [("after-step", at(CLOCK_STEP + 60), 0)]
    return "".join(
        f"# punctual: name={name}\n"
        f"{times} root cd $DIRECTORY; if [ -e counting ]; then sleep {seconds}; echo {name} >>finished; fi\n"
        for name, times, seconds in jobs
    )


def sleep_until(instant: float) -> None:
    time.sleep(max(0, instant - time.time()))


def play(event: Event, scheduler: Scheduler, start: int) -> None:
    scheduler.load(crontab(event, start))
    sleep_until(start - 3)
    (scheduler.directory / "counting").touch()
    sleep_until(start + 15)
    event.action(scheduler)
    sleep_until(start + 60 * event.last_minute + 50)
    (scheduler.directory / "counting").unlink()


def compare(event: Event, cron: Scheduler, scheduler: Scheduler) -> tuple[bool, str]:
    expected, actual = cron.finished(), scheduler.finished()
    if expected["long"] != 1 or expected["every-minute"] < 2:
        return False, f"cron itself finished only {dict(expected)}: {cron.log()}"
    differences = {job: actual[job] - expected[job] for job in expected | actual if actual[job] != expected[job]}
    if not differences:
        return True, f"{actual.total()} runs, as under cron"
    allowed = event.allowed.get(type(scheduler))
    is_repeated = any(count > 1 for job, count in actual.items() if job.startswith(("minute", "long", "after-step")))
    if not allowed or is_repeated or not differences.keys() <= set(allowed.jobs.split()):
        return False, f"differs from cron by {differences}"
    if allowed.report not in scheduler.log():
        return False, f"differs from cron by {differences}, without reporting {allowed.report}"
    return True, f"differs by {differences}, as documented and reported"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("directory", "cron", "faketime", "punctual"):
        parser.add_argument(f"--{name}", type=Path, required=True)
    parser.add_argument("--short", action="store_true", help=f"only {', '.join(SHORT)}")
    parser.add_argument("--verbose", action="store_true", help="print the logs of passed events too")
    parser.add_argument("--event", action="append", choices=[event.name for event in EVENTS])
    args = parser.parse_args()
    if os.getppid() != 1:
        parser.error("start this with scripts/checks/cron")
    check_guides()
    names = SHORT if args.short else args.event
    events = [event for event in EVENTS if not names or event.name in names]
    new = old = shutil.copy(args.punctual, args.directory / "new")
    if release := os.environ.get("PUNCTUAL_OLD_BIN"):
        old = shutil.copy(release, args.directory / "old")
    programs = Programs(args.cron, args.faketime, new, old)
    receive_notifications(args.directory)

    def install(event: Event, kind: type[Scheduler]) -> Scheduler:
        directory = args.directory / f"{event.name}-{kind.__name__.lower()}"
        return kind(directory, programs, fake_clock=event.name.startswith("clock"), outdated=event.name == "upgrade")

    with ThreadPoolExecutor(len(events) * len(KINDS)) as pool:
        trials = list(pool.map(lambda event: (event, [install(event, kind) for kind in KINDS]), events))
        # The first full minute that leaves time to load the crontabs.
        start = (int(time.time()) + 20) // 60 * 60 + 60
        played = {it: pool.submit(play, event, it, start) for event, schedulers in trials for it in schedulers}
    failures = 0
    for event, (cron, *others) in trials:
        for scheduler in others:
            error = played[cron].exception() or played[scheduler].exception()
            passed, text = (False, repr(error)) if error else compare(event, cron, scheduler)
            print(f"{'ok' if passed else 'FAILED':6} {scheduler.directory.name:26} {text}")
            if args.verbose or not passed:
                print(scheduler.log()[-8000:])
            failures += not passed
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()
