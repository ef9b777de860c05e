//! Tests when each kind of deadline is announced, with tables that need no cluster.

use super::{Deadline, midnight};
use punctual_base::ids::{CalendarId, Revision, TokenId};
use punctual_base::rule::CalendarSpec;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::access::{Token, TokenSpec};

const QUIET: Option<bool> = None;
const NEAR: Option<bool> = Some(false);
const PASSED: Option<bool> = Some(true);

fn day(number: u64) -> Timestamp {
    midnight(2027, 1, 1).plus(Millis::days(number))
}

fn date(text: &str) -> Timestamp {
    Timestamp::parse_rfc3339(&format!("{text}T12:00:00Z")).unwrap()
}

#[test]
fn a_token_in_use_has_a_deadline_until_shortly_after_its_expiry() {
    for (name, parent, created, used, today, wanted) in [
        ("app", None, 0, Some(75), 76, QUIET),
        ("app", None, 0, Some(75), 77, NEAR),
        ("monthly", None, 0, Some(45), 77, NEAR),
        ("monthly", None, 0, Some(45), 103, PASSED),
        ("app", None, 0, Some(89), 90, PASSED),
        ("app", None, 0, Some(89), 104, QUIET),
        ("abandoned", None, 0, Some(40), 80, QUIET),
        ("unused", None, 0, None, 80, QUIET),
        ("brief", None, 88, Some(89), 91, PASSED),
        ("brief", None, 88, Some(89), 92, QUIET),
        ("app.1", Some("app"), 0, Some(80), 80, QUIET),
        ("ada@example.com", None, 0, Some(80), 80, QUIET),
    ] {
        let token = Token {
            id: TokenId::new(name)
                .or_else(|_| TokenId::of_identity(name))
                .unwrap(),
            spec: TokenSpec {
                parent: parent.map(|it| TokenId::new(it).unwrap()),
                expires_at: Some(day(90)),
                ..TokenSpec::default()
            },
            created_at: day(created),
            last_used_at: used.map(day),
            revision: Revision::default(),
        };
        let found = Deadline::of_token(&token, day(today));
        assert_eq!(found.map(|it| it.has_passed), wanted, "{name} {today}");
    }
}

#[test]
fn a_list_of_dates_has_a_deadline_but_single_exceptions_do_not() {
    const YEAR: &str = "2027-01-01 2027-05-01 2027-12-26";
    for (excluded, included, today, wanted) in [
        (YEAR, "", "2027-12-12", QUIET),
        (YEAR, "", "2027-12-13", NEAR),
        (YEAR, "", "2027-12-26", NEAR),
        (YEAR, "", "2027-12-27", PASSED),
        (YEAR, "", "2031-01-01", PASSED),
        (YEAR, "2027-02-06", "2027-06-01", QUIET),
        ("", YEAR, "2027-12-20", NEAR),
        ("2027-12-24 2027-12-31", "", "2028-01-05", QUIET),
        ("", "", "2028-01-05", QUIET),
    ] {
        let dates = |all: &str| all.split_whitespace().flat_map(str::parse).collect();
        let spec = CalendarSpec {
            exclude_dates: dates(excluded),
            include_dates: dates(included),
            ..CalendarSpec::default()
        };
        let found = Deadline::of_calendar(&CalendarId::new("bank").unwrap(), &spec, date(today));
        assert_eq!(found.map(|it| it.has_passed), wanted, "{excluded} {today}");
    }
}

#[test]
fn zone_data_has_a_deadline_when_it_is_certainly_a_year_old() {
    for (release, activated, today, wanted) in [
        ("2026f", None, "2027-12-17", QUIET),
        ("2026f", None, "2027-12-18", NEAR),
        ("2026f", None, "2028-01-01", PASSED),
        ("2026a", Some("2026-03-10"), "2027-03-01", NEAR),
        ("2024a-rearguard", Some("2027-01-01"), "2027-01-02", PASSED),
        ("ours", Some("2027-01-01"), "2027-06-01", QUIET),
        ("ours", Some("2027-01-01"), "2028-01-02", PASSED),
    ] {
        let found = Deadline::of_zone_data(release, activated.map(date), date(today));
        assert_eq!(found.map(|it| it.has_passed), wanted, "{release} {today}");
    }
}

#[test]
fn a_certificate_has_a_deadline_from_two_weeks_before_its_end() {
    let found = [76, 77, 500].map(|today| Deadline::of_certificate(1, day(90), day(today)));
    let found = found.map(|it| it.map(|it| it.has_passed));
    assert_eq!(found, [QUIET, NEAR, PASSED]);
}
