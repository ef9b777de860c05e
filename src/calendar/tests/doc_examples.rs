//! Checks every example in the tables of `docs/reference/schedules.md`, and the further rows in `more_examples.txt`.

use super::*;
use punctual_base::rule::{DayMatch, Dialect, DstGap, DstOverlap};

/// The rows of the table in `schedules.md` that has these header cells, followed by its extra rows from
/// `more_examples.txt`.
fn table(header: &[&str]) -> Vec<Vec<String>> {
    let mut found = rows(include_str!("../../../docs/reference/schedules.md"), header);
    assert!(
        found.len() > 3,
        "docs/reference/schedules.md has no table {header:?}"
    );
    found.extend(rows(include_str!("more_examples.txt"), header));
    assert!(found.iter().all(|row| row.len() == header.len()));
    found
}

/// The rows of the table in `text` that has these header cells, without code marks.
fn rows(text: &str, header: &[&str]) -> Vec<Vec<String>> {
    let cells = |line: &str| -> Vec<String> {
        let inner = line.trim().trim_start_matches('|').trim_end_matches('|');
        inner
            .split('|')
            .map(|c| c.trim().trim_matches('`').to_owned())
            .collect()
    };
    text.lines()
        .skip_while(|l| cells(l) != header)
        .skip(2)
        .take_while(|l| l.starts_with('|'))
        .map(cells)
        .collect()
}

#[test]
fn expressions_read_as_the_page_says() {
    for row in table(&["expression", "reads as"]) {
        assert_eq!(
            compiled(&row[0], "UTC").describe(),
            format!("{} (UTC)", row[1]),
            "{}",
            row[0]
        );
    }
}

#[test]
fn day_fields_combine_as_the_page_says() {
    for row in table(&["expression", "day_match", "after", "next three"]) {
        let mut spec = cron(&row[0], "UTC");
        spec.day_match = match row[1].as_str() {
            "" => None,
            "and" => Some(DayMatch::And),
            other => panic!("{other}"),
        };
        let got = times(&compile(&spec).unwrap(), at(&row[2]), 3);
        let days: Vec<&str> = got.iter().map(|t| &t[..10]).collect();
        assert_eq!(days.join(" "), row[3], "{}", row[0]);
    }
}

#[test]
fn dialects_read_as_the_page_says() {
    for row in table(&["expression", "dialect", "understood as"]) {
        let mut spec = cron(&row[0], "UTC");
        spec.dialect = match row[1].as_str() {
            "unix" => Dialect::Unix,
            "quartz" => Dialect::Quartz,
            "eventbridge" => Dialect::EventBridge,
            other => panic!("{other}"),
        };
        assert_eq!(
            compile(&spec).unwrap().expression().unwrap(),
            row[2],
            "{}",
            row[0]
        );
    }
}

#[test]
fn errors_have_the_documented_codes() {
    for row in table(&["expression", "code"]) {
        let spec = RuleSpec::new(When::Cron(row[0].clone()));
        let errors = compile(&spec).expect_err(&row[0]);
        // The documentation uses the API's error codes.
        let code = errors[0].code.replace("rule_unsupported", "not_supported");
        assert_eq!(code, row[1], "{}", row[0]);
    }
}

#[test]
fn clock_changes_go_as_the_page_says() {
    for row in table(&["rule", "zone", "setting", "from", "to", "fires"]) {
        let mut spec = cron(&row[0], &row[1]);
        match row[2].as_str() {
            "" => {}
            "dst_gap=shift" => spec.dst_gap = DstGap::Shift,
            "dst_gap=skip" => spec.dst_gap = DstGap::Skip,
            "dst_overlap=second" => spec.dst_overlap = DstOverlap::Second,
            "dst_overlap=both" => spec.dst_overlap = DstOverlap::Both,
            other => panic!("{other}"),
        }
        let rule = compile(&spec).unwrap();
        let first = rule.next(at(&row[3]).minus(punctual_base::time::Millis(1)));
        let fires = std::iter::successors(first, |f| rule.next(f.nominal));
        let shown: Vec<String> = fires
            .take_while(|f| f.nominal < at(&row[4]))
            .map(|f| {
                let (utc, local) = (short(f.nominal), rule.local(f.nominal));
                format!("{} ({} local)", &utc[11..16], &local[11..16])
            })
            .collect();
        let shown = if shown.is_empty() {
            "none".to_owned()
        } else {
            shown.join(" ")
        };
        assert_eq!(shown, row[5], "{row:?}");
    }
}
