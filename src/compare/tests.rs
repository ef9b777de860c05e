//! Tests each kind of difference with a real time zone and date on which it occurs.

use super::*;

fn compared(cron: &str, time_zone: &str, after: &str) -> Comparison {
    let question = Question {
        cron,
        time_zone,
        after: Timestamp::parse_rfc3339(after).unwrap(),
        shown: 5,
    };
    compare(question, &ZoneData::bundled()).unwrap()
}

/// Formats each listed difference as its local time, scheduler and reason.
fn shown(comparison: &Comparison) -> Vec<String> {
    let line = |d: &Difference| {
        let (local, reason) = (d.local.get(..22).unwrap(), d.reason.as_str());
        format!("{local} {:?} {reason}", d.fires)
    };
    comparison.differences.iter().map(line).collect()
}

#[test]
fn punctual_matches_either_day_field_and_the_cron_crate_both() {
    let found = compared("0 9 1,15 * MON", "Europe/Berlin", "2026-01-01T12:00:00Z");
    assert_eq!(
        shown(&found)[..2],
        [
            "2026-01-05T09:00:00+01 Here day_fields",
            "2026-01-12T09:00:00+01 Here day_fields"
        ]
    );
    // Punctual fires on 52 Mondays and on 24 days that are the 1st or 15th. The `cron` crate fires only on the two days
    // that are both, which leaves 72 differences.
    assert_eq!((found.total, found.differences.len()), (72, 5));
    assert_eq!(found.reasons.len(), 1);
    assert_eq!(found.compared_as.as_deref(), Some("0 0 9 1,15 * MON"));
    let rule = found.rule_as_there.unwrap();
    assert_eq!(rule["cron"], "0 0 9 1,15 * MON");
    assert_eq!(rule["day_match"], "and");
}

#[test]
fn weekday_numbers_are_a_day_apart() {
    let found = compared("0 0 9 * * 1-5", "UTC", "2026-01-01T12:00:00Z");
    assert_eq!(
        shown(&found)[..2],
        [
            "2026-01-02T09:00:00+00 Here day_numbers",
            "2026-01-04T09:00:00+00 There day_numbers"
        ]
    );
    assert_eq!(found.rule_as_there.unwrap()["cron"], "0 0 9 * * SUN-THU");
    let by_name = compared("0 0 9 * * MON-FRI", "UTC", "2026-01-01T12:00:00Z");
    assert_eq!((by_name.total, by_name.rule_as_there), (0, None));
}

#[test]
fn the_cron_crate_loses_a_skipped_time_and_runs_a_repeated_time_twice() {
    let found = compared("0 30 2 * * *", "Europe/Berlin", "2026-03-01T00:00:00Z");
    assert_eq!(
        shown(&found),
        [
            "2026-03-29T03:00:00+02 Here lost_time",
            "2026-10-25T02:30:00+01 There repeated_time"
        ]
    );
    assert_eq!(found.total, 2);
}

#[test]
fn both_keep_an_interval_during_a_repeated_hour() {
    // The clock change repeats the hour from 01:00. The comparison starts before it, or at either 01:20.
    for after in ["04:00", "05:20", "06:20"] {
        for cron in ["0 */15 0-3 * 11 *", "0 */15 * 1 11 *"] {
            let found = compared(cron, "America/New_York", &format!("2026-11-01T{after}:00Z"));
            assert!(found.complete && found.total == 0, "{cron}: {found:?}");
        }
    }
}

#[test]
fn the_crate_ends_in_2100_and_its_zone_data_is_older() {
    let found = compared("0 0 0 1 1 *", "UTC", "2100-06-01T00:00:00Z");
    assert_eq!(shown(&found), ["2101-01-01T00:00:00+00 Here years_end"]);
    let found = compared("0 0 9 1 12 *", "America/Vancouver", "2026-11-15T00:00:00Z");
    let reasons: Vec<_> = found.reasons.iter().map(|c| (c.reason, c.count)).collect();
    assert_eq!(reasons, [(Reason::ZoneData, 2)], "{found:?}");
}

#[test]
fn one_rejection_is_reported_and_two_are_an_error() {
    let found = compared("0 0 22 L * *", "UTC", "2026-01-01T00:00:00Z");
    let refused = found.refused_there.unwrap();
    assert!(refused.contains("'L' specified"), "{refused}");
    assert!(!found.complete && found.total == 0);
    let found = compared("0 0 9 * * Monday", "UTC", "2026-01-01T00:00:00Z");
    assert!(found.refused_here.unwrap().contains("write MON"));
    assert_eq!(found.total, 0);
    assert_eq!(found.rule_as_there.unwrap()["cron"], "0 0 9 * * MON");
    let question = Question {
        cron: "61 * * * *",
        time_zone: "UTC",
        after: Timestamp::EPOCH,
        shown: 1,
    };
    let refused = compare(question, &ZoneData::bundled()).unwrap_err();
    assert!(refused.contains("61"), "{refused}");
}

#[test]
fn a_comparison_that_ends_early_says_how_far_it_went() {
    let question = Question {
        cron: "* * * * * *",
        time_zone: "UTC",
        after: Timestamp::EPOCH,
        shown: 1,
    };
    let found = within(90, question, &ZoneData::bundled()).unwrap();
    assert_eq!((found.complete, found.total), (false, 0));
    assert_eq!(found.until, "1970-01-01T00:01:30Z".parse().unwrap());
}
