"""Instants as Unix milliseconds, and the times of the rules that the checker uses (docs/reference/schedules.md)."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any
from zoneinfo import ZoneInfo

SECOND, MINUTE, HOUR, DAY = 1000, 60_000, 3_600_000, 86_400_000
UNITS = {"s": SECOND, "m": MINUTE, "h": HOUR, "d": DAY}
# Every time of every rule is a multiple of this.
GRID = 30 * MINUTE
NEW_YORK = "America/New_York"


@lru_cache(maxsize=4096)
def millis(timestamp: str) -> int:
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)


def text(instant: int) -> str:
    return datetime.fromtimestamp(instant // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def duration(span: str) -> int:
    return int(span[:-1]) * UNITS[span[-1]]


def around(time: int, window: int) -> range:
    return range(time - window, time + window + 1, GRID)


def make_rule(name: str, now: int) -> dict[str, str]:
    rules = {
        "hourly": {"cron": "0 * * * *", "time_zone": "UTC"},
        "daily": {"cron": "0 2 * * *", "time_zone": "UTC"},
        "in_dst_gap": {"cron": "30 2 * * *", "time_zone": NEW_YORK},
        "in_dst_overlap": {"cron": "30 1 * * *", "time_zone": NEW_YORK},
        "every_6h": {"every": "6h", "anchor": text(now // DAY * DAY + 2 * HOUR)},
        "once": {"at": text(now // HOUR * HOUR + 2 * HOUR)},
    }
    return rules[name]


def times_of(rule: Mapping[str, Any], after: int, until: int) -> list[int]:
    """The times in (after, until] of a rule from `make_rule`, as the API returns it."""
    if rule.get("at"):
        times = [millis(rule["at"])]
    elif rule.get("every"):
        times = list(range(millis(rule["anchor"]), until + 1, 6 * HOUR))
    elif not rule.get("cron"):
        times = []
    elif rule["cron"].split()[1] == "*":
        times = list(range(after // HOUR * HOUR, until + 1, HOUR))
    else:
        minute, hour = map(int, rule["cron"].split()[:2])
        times = [_local(day, hour, minute, rule["time_zone"]) for day in range(after // DAY - 1, until // DAY + 1)]
    return [time for time in times if after < time <= until]


def _local(day: int, hour: int, minute: int, zone: str) -> int:
    """A repeated local time fires the first time, and a skipped one at the end of the gap."""
    local = datetime(1970, 1, 1, hour, minute, tzinfo=ZoneInfo(zone)) + timedelta(days=day)
    if local.astimezone(UTC).astimezone(local.tzinfo).hour != hour:
        local = local.replace(hour=hour + 1, minute=0)
    return round(local.timestamp() * 1000)


def before_clock_change(season: str, now: int) -> int:
    """00:40 UTC on the next Friday before New York changes its clocks, so that steps mean the same in any year."""
    month, first_day = {"spring": (3, 6), "autumn": (10, 30)}[season]
    year = datetime.fromtimestamp(now // 1000, UTC).year
    earliest = [datetime(y, month, first_day, 0, 40, tzinfo=UTC) for y in (year, year + 1)]
    fridays = [round((day + timedelta(days=(4 - day.weekday()) % 7)).timestamp() * 1000) for day in earliest]
    return min(friday for friday in fridays if friday > now)
