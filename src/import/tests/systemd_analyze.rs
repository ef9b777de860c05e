//! Compares the `OnCalendar=` parser with `systemd-analyze calendar`, if that is installed.

use std::process::Command;

use super::fuzz::SeededRng;
use super::*;

const TIMES: usize = 8;

/// Returns systemd's next run times as Unix times, or `None` if systemd rejects the expression.
fn theirs(expression: &str, after: i64) -> Option<Vec<i64>> {
    let mut command = Command::new("systemd-analyze");
    command.env("TZ", "UTC").arg("calendar");
    command.args([
        &format!("--iterations={TIMES}"),
        &format!("--base-time=@{after}"),
        expression,
    ]);
    let done = command.output().ok().filter(|done| done.status.success())?;
    let text = String::from_utf8(done.stdout).unwrap();
    let times = text
        .lines()
        .filter(|l| !l.contains("form:"))
        .filter_map(|line| {
            let time = line.split_once(": ")?.1.strip_suffix(" UTC")?.get(4..)?;
            Some(
                format!("{time}Z")
                    .parse::<jiff::Timestamp>()
                    .unwrap()
                    .as_second(),
            )
        });
    Some(times.collect())
}

fn ours(expression: &str, after: i64, zones: &ZoneData) -> Option<Vec<i64>> {
    let reading = read_as(
        "a.timer",
        format!("[Timer]\nOnCalendar={expression}\n").as_bytes(),
        None,
        zones,
    );
    let rule = reading.entries.first()?.compile(zones, NOW).unwrap();
    let fires = std::iter::successors(rule.next(Timestamp::from_millis(after * 1_000)), |fire| {
        rule.next(fire.nominal)
    });
    Some(
        fires
            .take(TIMES)
            .map(|fire| fire.nominal.millis() / 1_000)
            .collect(),
    )
}

#[test]
fn systemd_names_the_same_times() {
    if theirs("daily Europe/Berlin", 0).is_none() {
        return crate::skip::skip("the comparison with systemd-analyze, which is not installed");
    }
    let zones = ZoneData::bundled();
    let mut wrong = Vec::new();
    let mut compare = |expression: &str, after| {
        let (ours, theirs) = (ours(expression, after, &zones), theirs(expression, after));
        // An expression that never fires is valid in systemd, but is not imported.
        if ours != theirs && (ours.is_some() || theirs != Some(Vec::new())) {
            wrong.push(format!(
                "{expression} after {after}: {ours:?}, not {theirs:?}"
            ));
        }
    };
    for word in "minutely hourly Daily weekly monthly quarterly semiannually yearly annually 2:30 *:0/30 1,2,3:15".split(' ') {
        // Shortly before the two clock changes of 2026.
        for after in [1_774_739_400, 1_792_883_400] {
            compare(&format!("{word} Europe/Berlin"), after);
        }
    }
    for refused in [
        "Sat..Mon",
        "24:00",
        "*:*/5",
        "*:0/60",
        "5..1:00",
        "*-13-01",
        "3",
        "0 3 * * *",
        "Tues",
        "*-*~29",
    ] {
        compare(refused, 0);
    }
    let parts = [
        "|||Mon|sat,Sunday|Mon..Fri|Tue-Thu,Sun|Wed,|Fri..Sun",
        "||*-*-*|*-*-01|*-1/3-1..7|02-29|*-*~1|*-02~03|*-*~7/1|*-*~2..4|2031-*-13|30..33-6,12-1,15|*-*-2..20/6|*-*-31",
        "0:0|6,18:00|*:0/15|*:*|09..17:30|0/6:05:10|*:*:0/20|8..20/4:1,2,40|23:59:59",
        "||UTC|Asia/Tokyo",
    ];
    for seed in 0..120 {
        let mut dice = SeededRng(seed);
        let words = parts.map(|part| *dice.pick(&part.split('|').collect::<Vec<_>>()));
        compare(words.join(" ").trim(), NOW.millis() / 1_000);
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
