//! Tests named calendars, and moving occurrences off excluded dates.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::CalendarDays;
use punctual_base::rule::{CalendarSpec, Roll};
use punctual_base::time::Millis;
use punctual_base::time::date::CivilDate;

fn excluding(rule: &str) -> CalendarSpec {
    CalendarSpec {
        exclude_rules: vec![rule.into()],
        ..CalendarSpec::default()
    }
}

fn by(calendar: &CalendarSpec, mut spec: RuleSpec) -> CompiledRule {
    let days = Arc::new(CalendarDays::new(calendar).unwrap());
    spec.calendars = vec!["c".into()];
    CompiledRule::with_calendars(&spec, &ZoneData::bundled(), IDENTITY, &|_| {
        Some(days.clone())
    })
    .unwrap()
}

fn excluded_in(year: u16, calendar: &CalendarSpec) -> String {
    let [from, to] = [year, year + 1].map(|year| at(&format!("{year}-01-01T00:00:00Z")));
    let gone = by(calendar, cron("0 9 * * *", "UTC")).excluded_between(from, to);
    gone.iter()
        .map(|e| &e.date[5..])
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn documented_day_rules_match_their_dates() {
    let page = include_str!("../../../docs/reference/calendars.md");
    let rows = page
        .lines()
        .skip_while(|line| !line.ends_with("| in 2027 |"))
        .skip(2);
    let rows: Vec<_> = rows.take_while(|line| !line.is_empty()).collect();
    assert!(rows.len() > 4);
    for row in rows {
        let cells: Vec<_> = row
            .split('|')
            .map(|cell| cell.trim_matches([' ', '`']))
            .collect();
        assert_eq!(excluded_in(2027, &excluding(cells[1])), cells[3], "{row}");
    }
    for (year, day) in [
        (1981, "04-19"),
        (2008, "03-23"),
        (2038, "04-25"),
        (2049, "04-18"),
        (2100, "03-28"),
    ] {
        assert_eq!(excluded_in(year, &excluding("easter")), day);
    }
}

#[test]
fn dates_override_rules_and_including_overrides_excluding() {
    let calendar = CalendarSpec {
        include_rules: vec!["2,3 MAY *".into()],
        exclude_dates: vec!["2027-05-03".parse().unwrap()],
        include_dates: vec!["2027-05-04".parse().unwrap()],
        ..excluding("1-4 MAY *")
    };
    assert_eq!(excluded_in(2027, &calendar), "05-01 05-03");
    for wrong in [
        "",
        "30 FEB *",
        "H * *",
        "1 1 * *",
        "easter+251",
        "easterly",
        "* * *",
    ] {
        assert!(CalendarDays::new(&excluding(wrong)).is_err(), "{wrong}");
    }
}

#[test]
fn every_kind_of_rule_rolls_and_keeps_its_local_time_over_a_clock_change() {
    let saturday = at("2026-03-28T08:00:00Z");
    for when in [
        When::At(saturday),
        When::Cron("0 9 28 * *".into()),
        When::Every {
            every: Millis::days(7),
            anchor: saturday,
        },
        When::Iso8601("R/2026-03-28T09:00:00/P1M".into()),
        When::Rrule("DTSTART;TZID=Europe/Berlin:20260328T090000\nRRULE:FREQ=MONTHLY".into()),
    ] {
        for (roll, wanted) in [
            (Some(Roll::Next), "2026-03-30T07:00:00Z"),
            (Some(Roll::Previous), "2026-03-27T08:00:00Z"),
        ] {
            let spec = RuleSpec {
                when: when.clone(),
                roll,
                ..cron("", "Europe/Berlin")
            };
            let rule = by(&excluding("* * SAT,SUN"), spec);
            assert_eq!(
                times(&rule, at("2026-03-20T00:00:00Z"), 1),
                [wanted],
                "{when:?}"
            );
        }
    }
    for when in [
        When::Cron("*/30 * 1 * *".into()),
        When::AfterEnd(Millis::days(1)),
    ] {
        let spec = RuleSpec {
            roll: Some(Roll::Next),
            ..RuleSpec::new(when)
        };
        assert_eq!(compile(&spec).unwrap_err()[0].code, "roll_impossible");
    }
}

proptest! {
    #[test]
    fn rolling_is_moving_each_day_by_itself_and_loses_nothing_silently(
        named in prop::collection::btree_set(2_u8..30, 1..9),
        excluded in prop::collection::btree_set(2_u8..30, 0..20),
        forward: bool,
    ) {
        let list: Vec<_> = named.iter().map(u8::to_string).collect();
        let mut spec = cron(&format!("0 0,23 {} 3 *", list.join(",")), "America/New_York");
        spec.exclude_dates = excluded.iter().map(|day| CivilDate::new(2026, 3, *day).unwrap()).collect();
        spec.roll = if forward { Some(Roll::Next) } else { Some(Roll::Previous) };
        let rule = compile(&spec).unwrap();
        let is_included = |day: &u8| !excluded.contains(day);
        let moved = |day: &u8| if forward { (*day..32).find(is_included) } else { (1..=*day).rfind(is_included) };
        let days: BTreeSet<_> = named.iter().filter_map(moved).collect();
        let wanted: Vec<_> = days.iter().flat_map(|day| [format!("{day:02}T00"), format!("{day:02}T23")]).collect();
        let (from, to) = (at("2026-02-01T00:00:00Z"), at("2026-05-01T00:00:00Z"));
        let local = |fire: crate::FireTime| (from..to).contains(&fire.nominal).then(|| rule.local(fire.nominal)[8..13].to_owned());
        let onward: Vec<_> = std::iter::successors(rule.next(from), |f| rule.next(f.nominal)).map_while(local).collect();
        let back = std::iter::successors(rule.prev(to), |f| rule.prev(f.nominal)).map_while(local);
        prop_assert_eq!(&onward, &wanted);
        prop_assert!(back.eq(onward.into_iter().rev()));
        prop_assert_eq!(rule.count(from, to, 99).n, wanted.len() as u64);
        let skipped: u64 = rule.excluded_between(from, to).iter().map(|e| e.count).sum();
        prop_assert_eq!(skipped as usize + wanted.len(), 2 * named.len());
    }
}
