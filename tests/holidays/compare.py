"""Imports generated iCalendar files with the CLI, and compares their days with python-dateutil's."""

import argparse
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from random import Random
from zoneinfo import ZoneInfo

from dateutil.rrule import YEARLY, rrule, rrulestr

END = date(2200, 1, 1)
MONTHS = ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"]
WEEKDAYS = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"]
OUTLOOK = "W. Europe Standard Time"
# Havana changes its clocks at midnight. The last two are the farthest from UTC.
ZONES = ["UTC", OUTLOOK, "America/New_York", "Asia/Kolkata", "America/Havana", "Pacific/Kiritimati", "Pacific/Niue"]
HEADER = f"""BEGIN:VCALENDAR
BEGIN:VTIMEZONE
TZID:{OUTLOOK}
BEGIN:STANDARD
DTSTART:16010101T030000
TZOFFSETFROM:+0200
TZOFFSETTO:+0100
RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10
END:STANDARD
BEGIN:DAYLIGHT
DTSTART:16010101T020000
TZOFFSETFROM:+0100
TZOFFSETTO:+0200
RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3
END:DAYLIGHT
END:VTIMEZONE"""


def zone_info(name: str) -> ZoneInfo:
    return ZoneInfo("Europe/Berlin" if name == OUTLOOK else name)


@dataclass
class Generator:
    random: Random
    # None stands for an event with plain dates.
    zone: str | None

    def local(self, at: datetime) -> str:
        return f';TZID="{self.zone}":{at:%Y%m%dT%H%M%S}' if self.zone else f";VALUE=DATE:{at:%Y%m%d}"

    def anywhere(self, at: datetime) -> str:
        """Writes a time in the event's zone, in UTC or in a third zone."""
        utc = f":{at.astimezone(UTC):%Y%m%dT%H%M%SZ}"
        tokyo = f";TZID=Asia/Tokyo:{at.astimezone(ZoneInfo('Asia/Tokyo')):%Y%m%dT%H%M%S}"
        return self.random.choice([self.local(at), utc, tokyo]) if self.zone else self.local(at)

    def rule(self, is_old: bool) -> str:
        pick, number = self.random.choice, self.random.randint
        weekday = pick(WEEKDAYS)[:2]
        yearly = [
            "",
            f";BYMONTH={number(1, 12)};BYDAY={pick([1, 2, 4, -1])}{weekday}",
            pick([";BYMONTH=3;BYDAY=2SU", ";BYMONTH=11;BYDAY=1SU", ";BYMONTH=3;BYDAY=-1SU"]),
            f";BYYEARDAY={pick([1, 60, 256, -1])}",
            f";BYWEEKNO={number(2, 51)};BYDAY={weekday}",
        ]
        # The intervals keep a calendar below 1,000 dates.
        monthly = pick(["", ";BYMONTHDAY=-1", ";BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1"])
        others = [
            f"MONTHLY;INTERVAL={number(1, 5) + 12 * is_old}{monthly}",
            f"WEEKLY;INTERVAL={number(1, 3) + 100 * is_old};BYDAY=SU,{weekday};WKST={pick(['MO', 'SU'])}",
            f"DAILY;INTERVAL={number(1, 9) + 365 * is_old}",
        ]
        return "FREQ=" + pick([f"YEARLY;INTERVAL={pick([1, 1, 3, 4])}{pick(yearly)}", pick(others)])

    def series(self) -> tuple[str, list[datetime]]:
        """Returns a rule and its instances. The first instance is the event's start."""
        is_old = self.random.random() < 0.4
        rule, zone = self.rule(is_old), zone_info(self.zone or "UTC")
        after = datetime(1880 if is_old else 2070, 1, 1, tzinfo=zone) + timedelta(self.random.randrange(20_000))
        start = rrulestr(rule, dtstart=after).after(after, inc=True)
        assert start
        upcoming = rrulestr(rule, dtstart=start).xafter(datetime(2070, 1, 1, tzinfo=zone), self.random.randint(6, 12))
        last = list(upcoming)[-1]
        count = len(rrulestr(rule, dtstart=start).between(start, last, inc=True))
        until = last.astimezone(UTC) + timedelta(seconds=self.random.choice([-1, 0, 86_399]))
        endless = [""] if is_old or "YEARLY" in rule else []
        rule += self.random.choice([f";COUNT={count}", f";UNTIL={until:%Y%m%dT%H%M%SZ}", *endless])
        instances = rrulestr(rule, dtstart=start).between(start, datetime(2199, 12, 31, tzinfo=zone), inc=True)
        return rule[:-8] if "UNTIL" in rule and not self.zone else rule, instances

    def calendar(self) -> tuple[str, set[date]]:
        """Returns a file and its days."""
        rule, instances = self.series()
        start, length = instances[0], self.random.randint(1, 3)
        events = [[f"DTSTART{self.local(start)}", f"DTEND{self.local(start + timedelta(length))}", f"RRULE:{rule}"]]
        spans = {at: (at, length) for at in instances}
        changed = self.random.sample([at for at in instances if at.year >= 2070], self.random.randint(0, 4))
        for at in sorted(changed):
            kind = self.random.choice(["EXDATE", "RECURRENCE-ID", "RECURRENCE-ID;RANGE=THISANDFUTURE"])
            if kind == "EXDATE":
                events[0].append(kind + self.anywhere(at))
                del spans[at]
                continue
            # dateutil has no overrides, so they are applied here.
            shift, length = timedelta(self.random.randint(-3, 3)), self.random.randint(1, 3)
            end = at + shift + timedelta(length)
            events.append([kind + self.anywhere(at), f"DTSTART{self.local(at + shift)}", f"DTEND{self.anywhere(end)}"])
            spans |= {it: (it + shift, length) for it in spans if it == at or (it > at and "RANGE" in kind)}
        self.random.shuffle(events)
        lines = [line for event in events for line in ["BEGIN:VEVENT", "UID:a", *event, "END:VEVENT"]]
        days = {at.date() + timedelta(n) for at, count in spans.values() for n in range(count)}
        return "\n".join([HEADER, *lines, "END:VCALENDAR"]), days


def positions(field: str, names: list[str]) -> list[int]:
    """The positions, counted from 1, of the names that a cron field covers."""
    ranges = [names] if field == "*" else [part.split("-") for part in field.split(",")]
    return [n + 1 for ends in ranges for n in range(names.index(ends[0]), names.index(ends[-1]) + 1)]


def excluded_days(calendar: dict[str, list[str]]) -> set[date]:
    days = set(map(date.fromisoformat, calendar.get("exclude_dates", [])))
    for day, month, weekday in map(str.split, calendar.get("exclude_rules", [])):
        matches = rrule(
            YEARLY,
            date(1970, 1, 1),
            until=END,
            bymonthday=positions(day, [str(n) for n in range(1, 32)]),
            bymonth=positions(month, MONTHS),
            byweekday=[(n - 2) % 7 for n in positions(weekday, WEEKDAYS)],
        )
        days |= {at.date() for at in matches}
    return days - set(map(date.fromisoformat, calendar.get("include_dates", [])))


def compare(seed: int, put: list[str]) -> None:
    random = Random(seed)
    text, expected = Generator(random, random.choice([None, None, *ZONES])).calendar()
    done = subprocess.run([*put, "--file", "-"], input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"seed {seed}: {done.stdout}{done.stderr}\n{text}")
    # Yearly rules also match the past years before an event's start.
    today = datetime.now(UTC).date()
    wrong = sorted(str(day) for day in excluded_days(json.loads(done.stdout)) ^ expected if today <= day < END)
    if wrong:
        sys.exit(f"seed {seed}: these days differ: {wrong[:10]}\n{text}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=150)
    seeds, binary = parser.parse_args().seeds, os.environ["PUNCTUAL_BIN"]
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        # TIME_WAIT keeps the port from other tests until the node binds it.
        probe.accept()[0].close()
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    put = [binary, "calendar", "put", "days", "--server", f"http://{address}", "-o", "json"]
    with tempfile.TemporaryDirectory() as folder:
        serve = [binary, "serve", "--dev", "--listen", address, "--data-dir", folder]
        node = subprocess.Popen(serve, env={}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            deadline = time.monotonic() + 120
            while subprocess.run(put, capture_output=True, check=False).returncode:
                if node.poll() is not None or time.monotonic() > deadline:
                    sys.exit("the node did not start")
                time.sleep(0.1)
            for seed in range(seeds):
                compare(seed, put)
        finally:
            node.kill()
            node.wait()
    print(f"{seeds} calendars have the same days as in python-dateutil")


if __name__ == "__main__":
    main()
