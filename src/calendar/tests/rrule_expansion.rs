//! Compares the arithmetic search of recurrences with a brute-force list of all their times.

use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;
use punctual_base::time::Millis;

/// 2026-01-01T00:00:00Z, in seconds.
const MIDNIGHT: i64 = 1_767_225_600;
const DAYS: i64 = 4;

fn rrule(text: &str) -> Result<CompiledRule, Vec<RuleError>> {
    compile(&RuleSpec::new(When::Rrule(text.into())))
}

fn joined(values: impl IntoIterator<Item = i64>) -> String {
    let texts: Vec<String> = values.into_iter().map(|n| n.to_string()).collect();
    texts.join(",")
}

fn instant(seconds: i64) -> Timestamp {
    Timestamp::from_millis(seconds * 1_000)
}

/// Lists all occurrences in the first `DAYS` days by brute force.
fn expanded(start: i64, unit: i64, interval: i64, by: [&[i64]; 3], positions: &[i64]) -> Vec<i64> {
    let mut all = Vec::new();
    for hour in (0..DAYS * 24).filter(|hour| by[0].contains(&(hour % 24))) {
        for minute in by[1] {
            all.extend(
                by[2]
                    .iter()
                    .map(|second| MIDNIGHT + hour * 3_600 + minute * 60 + second),
            );
        }
    }
    all.retain(|time| (time / unit - start / unit) % interval == 0);
    let mut chosen = Vec::new();
    for period in all.chunk_by(|a, b| a / unit == b / unit) {
        let is_chosen = |n: i64| {
            let from_end = n - period.len() as i64;
            positions.is_empty() || positions.contains(&(n + 1)) || positions.contains(&from_end)
        };
        chosen.extend(
            (0..)
                .zip(period)
                .filter(|(n, _)| is_chosen(*n))
                .map(|(_, time)| *time),
        );
    }
    chosen.retain(|time| *time >= start);
    chosen
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn next_prev_and_count_match_the_list_of_all_times(
        (freq, unit) in select(&[("DAILY", 86_400), ("HOURLY", 3_600), ("MINUTELY", 60), ("SECONDLY", 1)][..]),
        interval in select(&[1_i64, 1, 2, 3, 7][..]),
        hours in subsequence((0..24).collect::<Vec<i64>>(), 1..4),
        minutes in subsequence((0..60).collect::<Vec<i64>>(), 1..4),
        seconds in subsequence((0..60).collect::<Vec<i64>>(), 1..4),
        positions in subsequence(vec![-30_i64, -3, -1, 1, 2, 5, 30], 0..4),
        (offset, count) in (0..86_400_i64, 1..40_usize),
    ) {
        let start = MIDNIGHT + offset;
        let mut text = format!(
            "DTSTART:20260101T{:02}{:02}{:02}Z\nRRULE:FREQ={freq};INTERVAL={interval};BYHOUR={};BYMINUTE={};BYSECOND={}",
            offset / 3_600, offset / 60 % 60, offset % 60, joined(hours.clone()), joined(minutes.clone()), joined(seconds.clone()),
        );
        if !positions.is_empty() {
            text += &format!(";BYSETPOS={}", joined(positions.clone()));
        }
        let wanted = expanded(start, unit, interval, [&hours, &minutes, &seconds], &positions);
        let wanted: Vec<Timestamp> = wanted.into_iter().map(instant).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let rule = rrule(&text).unwrap();
        let end = instant(MIDNIGHT + DAYS * 86_400);
        let forward = std::iter::successors(rule.next(Timestamp::MIN), |fire| rule.next(fire.nominal));
        let forward: Vec<_> = forward.map(|fire| fire.nominal).take_while(|at| *at < end).collect();
        prop_assert_eq!(&forward, &wanted, "{}", text);
        let backward = std::iter::successors(rule.prev(end), |fire| rule.prev(fire.nominal));
        prop_assert!(backward.map(|fire| fire.nominal).eq(wanted.iter().rev().copied()), "{}", text);
        if let Some(last) = wanted.get(count - 1) {
            let counted = rrule(&format!("{text};COUNT={count}")).unwrap();
            prop_assert_eq!(counted.next(last.minus(Millis(1))).map(|fire| fire.nominal), Some(*last), "{}", text);
            prop_assert_eq!(counted.next(*last), None, "{}", text);
        }
    }
}

#[test]
fn a_rule_for_every_second_of_a_year_stays_small() {
    let text = format!(
        "DTSTART:19700101T000000Z\nRRULE:FREQ=YEARLY;BYYEARDAY={};BYHOUR={};BYMINUTE={};BYSECOND={};BYSETPOS=-1,{};COUNT=10000",
        joined(1..=366),
        joined(0..24),
        joined(0..60),
        joined(0..60),
        joined(1..300),
    );
    let rule = rrule(&text).unwrap();
    // The last occurrence is number 10,000: 33 years with 300 each, plus 100.
    let last = rule.prev(at("2100-01-01T00:00:00Z")).unwrap();
    assert_eq!(short(last.nominal), "2003-01-01T00:01:39Z");
    let size = format!("{rule:?}").len();
    assert!(
        size < 20_000,
        "the leader keeps thousands of compiled rules: {size}"
    );
}

#[test]
fn a_rare_match_is_counted_through_the_years() {
    let text = "DTSTART:20260101T000000Z\nRRULE:FREQ=SECONDLY;INTERVAL=61;BYMINUTE=0;BYSECOND=0;COUNT=10000";
    let last = rrule(text)
        .unwrap()
        .prev(at("2199-01-01T00:00:00Z"))
        .unwrap();
    assert_eq!(last.nominal, instant(MIDNIGHT + 9_999 * 61 * 3_600));
}
