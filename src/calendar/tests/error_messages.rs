//! Tests the error messages for invalid rules, and that all problems are reported.

use super::rules::first_error;
use super::*;
use punctual_base::rule::Dialect;
use punctual_base::time::Millis;

/// Invalid expressions, each with its expected error code and message.
const INVALID_EXPRESSIONS: [(&str, &str, &str); 15] = [
    (
        "60 * * * *",
        "cron_out_of_range",
        "minute: \"60\" at character 1: out of range: minute runs from 0 to 59",
    ),
    (
        "0 9 * * MON,8",
        "cron_out_of_range",
        "day of week: \"8\" at character 13: out of range: day of week runs from 0 to 7",
    ),
    (
        "*/61 * * * *",
        "cron_step_too_large",
        "minute: \"*/61\" at character 1: the step is larger than the field, which has 60 \
         values: write one value instead, or use an interval (every)",
    ),
    (
        "30-10 * * * *",
        "cron_syntax",
        "minute: \"30-10\" at character 1: the range runs backwards: write 30-59,0-10",
    ),
    (
        "0 0 * * 5-0",
        "cron_syntax",
        "day of week: \"5-0\" at character 9: the range runs backwards: write FRI-SUN",
    ),
    (
        "0 0 * * monday",
        "cron_syntax",
        "day of week: \"monday\" at character 9: names have three letters: write MON",
    ),
    (
        "0 mon * * *",
        "cron_syntax",
        "hour: \"mon\" at character 3: this field takes numbers, not names",
    ),
    (
        "0 9 * *",
        "cron_field_count",
        "4 fields, expected five (minute hour day-of-month month day-of-week), six (seconds first) or seven (seconds \
         first and year last)",
    ),
    (
        "45 12 * * TUE,THU *",
        "cron_syntax",
        "month: \"TUE\" at character 11: no such name: write one of JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC (six \
         fields: the first field is seconds)",
    ),
    (
        "0 9 * * 1\u{2013}5",
        "cron_character",
        "character 10: U+2013 is a typographic dash: write -",
    ),
    (
        "0\u{a0}9 * * *",
        "cron_character",
        "character 2: U+00A0 is a special space character: write an ordinary space",
    ),
    (
        "0 0 12 ? * 2-6",
        "dialect_ambiguous",
        "day of week: \"2-6\" at character 12 is ambiguous in an expression with ?, because 1 is Sunday in Quartz and \
         Monday in Unix cron and Spring: write a name such as MON, replace ? with * if 1 is Monday, or set \
         the dialect to quartz if 1 is Sunday",
    ),
    (
        "cron(0 10 * * ? *)",
        "dialect_ambiguous",
        "cron(…) is EventBridge notation, which counts weekdays from 1 = Sunday: set dialect to eventbridge, or write \
         five plain fields, with names for weekdays",
    ),
    (
        "@fortnightly",
        "cron_syntax",
        "@fortnightly is not an alias: write one of @hourly, @daily, @midnight, @weekly, \
         @monthly, @yearly, @annually",
    ),
    (
        "0 0 * * L",
        "cron_syntax",
        "day of week: \"L\" at character 9: L needs a weekday here: write SATL or 6L",
    ),
];

#[test]
fn an_error_names_the_field_the_character_and_the_fix() {
    for (text, code, detail) in INVALID_EXPRESSIONS {
        let (pointer, got_code, got) = first_error(&cron(text, "UTC"));
        assert_eq!(
            (pointer.as_str(), got_code, got.as_str()),
            ("/cron", code, detail),
            "{text}"
        );
    }
}

#[test]
fn each_fix_for_an_ambiguous_weekday_fires_on_the_day_that_the_error_names() {
    let wednesday = at("2027-01-06T12:00:00Z");
    for (text, dialect, day) in [
        ("0 0 0 ? * MON", Dialect::Unix, "2027-01-11"),
        ("0 0 0 * * 1", Dialect::Unix, "2027-01-11"),
        ("0 0 0 ? * 1", Dialect::Quartz, "2027-01-10"),
    ] {
        let mut spec = cron(text, "UTC");
        spec.dialect = dialect;
        let first = times(&compile(&spec).unwrap(), wednesday, 1);
        assert_eq!(first, [format!("{day}T00:00:00Z")], "{text}");
    }
}

#[test]
fn an_eventbridge_rule_without_its_dialect_is_told_to_set_it() {
    let mut spec = cron("0 12 * * ? *", "UTC");
    let errors = compile(&spec).unwrap_err();
    assert!(errors[0].detail.contains("set the dialect to eventbridge"));
    spec.dialect = Dialect::EventBridge;
    let next = times(&compile(&spec).unwrap(), at("2027-01-06T13:00:00Z"), 1);
    assert_eq!(next, ["2027-01-07T12:00:00Z"]);
}

#[test]
fn everything_wrong_is_reported_at_once() {
    let mut spec = cron("60 24 32 13 8", "Europe/Berlinn");
    spec.jitter = Millis::days(8);
    spec.max_occurrences = Some(0);
    let errors = compile(&spec).unwrap_err();
    let pointers: Vec<&str> = errors.iter().map(|e| e.pointer.as_str()).collect();
    assert_eq!(
        pointers,
        [
            "/jitter",
            "/max_occurrences",
            "/time_zone",
            "/cron",
            "/cron",
            "/cron",
            "/cron",
            "/cron"
        ]
    );
    assert!(
        errors[2].detail.ends_with("did you mean Europe/Berlin?"),
        "{}",
        errors[2].detail
    );
}

#[test]
fn a_zone_prefix_may_agree_but_not_conflict() {
    let alone = compile(&RuleSpec::new(When::Cron(
        "CRON_TZ=Europe/Rome 0 9 * * *".into(),
    )))
    .unwrap();
    assert_eq!(alone.time_zone(), "Europe/Rome");
    assert!(!warnings(&alone).iter().any(|w| w.code == "no_time_zone"));
    // The `TZ=` prefix may be an alias of the rule's time zone.
    let same = compiled("TZ=Europe/Kiev 0 9 * * *", "Europe/Kyiv");
    assert_eq!(same.time_zone(), "Europe/Kyiv");
    let (pointer, code, _) = first_error(&cron("TZ=Europe/Rome 0 9 * * *", "Europe/Kyiv"));
    assert_eq!((pointer.as_str(), code), ("/cron", "time_zone_conflict"));
    let (_, code, _) = first_error(&RuleSpec::new(When::Cron("TZ=Bogus/Zone 0 9 * * *".into())));
    assert_eq!(code, "time_zone_unknown");
}
