//! Measures the speed of rule evaluation; `scripts/bench --layers` prints the results.

use std::hint::black_box;
use std::time::Duration;

use super::*;
use crate::compiled_rule::CronRule;

#[expect(
    clippy::disallowed_methods,
    reason = "measuring is what this file is for"
)]
fn measure(n: u32, mut f: impl FnMut(u32)) -> Duration {
    let start = std::time::Instant::now();
    for i in 0..n {
        f(i);
    }
    start.elapsed() / n
}

/// The `i`-th query time. The times are realistic and far from 1970, so that no search is accidentally cheap.
fn after(i: u32) -> Timestamp {
    Timestamp::from_millis(1_790_000_000_000 + i64::from(i) * 977_777)
}

#[test]
#[ignore = "prints timings"]
fn speed_of_rules() {
    let rules = [
        (
            "every five minutes, New York",
            "*/5 * * * *",
            "America/New_York",
        ),
        (
            "weekdays at nine, Berlin",
            "0 9 * * MON-FRI",
            "Europe/Berlin",
        ),
        ("29 February, Berlin", "0 0 29 2 *", "Europe/Berlin"),
        (
            "leap days on a Sunday, Berlin",
            "0 0 29 2 */7",
            "Europe/Berlin",
        ),
        (
            "1 January 2199, Berlin",
            "0 0 0 1 1 * 2199",
            "Europe/Berlin",
        ),
        ("last Friday, UTC", "0 0 * * FRIL", "UTC"),
        ("every second, London", "* * * * * *", "Europe/London"),
    ];
    for (name, text, zone) in rules {
        let rule = compiled(text, zone);
        let next = measure(100_000, |i| {
            black_box(rule.next(after(i)));
        });
        let prev = measure(100_000, |i| {
            black_box(rule.prev(after(i)));
        });
        println!("{name:30} next {next:?}, prev {prev:?}");
    }
    let zones = ZoneData::bundled();
    let spec = cron("*/5 8-17 * * MON-FRI", "America/New_York");
    let compile = measure(100_000, |_| {
        black_box(CompiledRule::new(&spec, &zones, IDENTITY)).unwrap();
    });
    let size = size_of::<CompiledRule>() + size_of::<CronRule>();
    println!("compile {compile:?}, {size} bytes and the text");
    let never = cron("0 0 30 2 *", "Europe/Berlin");
    let refuse = measure(1_000, |_| {
        black_box(CompiledRule::new(&never, &zones, IDENTITY)).unwrap_err();
    });
    println!("refuse 30 February {refuse:?}");
    let every = compiled("* * * * * *", "Europe/London");
    let count = measure(100, |_| {
        black_box(every.count(Timestamp::EPOCH, Timestamp::MAX, u64::MAX));
    });
    println!("count every second of 230 years {count:?}");
}
