//! Tests the formatting of human-readable output.

use super::testing::captured;
use super::*;

#[test]
fn tables_are_aligned_without_trailing_blanks() {
    let (output, out, _) = captured(OutputFormat::Table, false);
    let row = |a: &str, b: &str| vec![a.to_owned(), b.to_owned()];
    output.table(
        &["ID", "STATE"],
        &[row("long-name", "ready"), row("é", "succeeded")],
    );
    assert_eq!(
        out.text(),
        "ID         STATE\nlong-name  ready\né          succeeded\n"
    );
}

#[test]
fn tables_fit_the_terminal_and_name_dropped_columns() {
    for (columns, row, note) in [
        (32, "name  xxxxxxxxxxxxxxxxxxx…  last", ""),
        (24, "name  xxxxxxxxxxxxxxxx…", "too narrow for C"),
    ] {
        let (mut output, out, err) = captured(OutputFormat::Table, false);
        output.columns = Some(columns);
        output.table(
            &["A", "B", "C"],
            &[vec!["name".into(), "x".repeat(99), "last".into()]],
        );
        assert_eq!(out.text().lines().last(), Some(row));
        assert_eq!(err.text().split(':').next(), Some(note));
    }
}

#[test]
fn control_characters_are_replaced() {
    let (output, out, _) = captured(OutputFormat::Table, false);
    output.line("a\u{1b}[2Jb\rc\u{7}");
    assert_eq!(out.text(), "a\u{fffd}[2Jb\u{fffd}c\u{fffd}\n");
}

#[test]
fn direction_controls_cannot_disguise_a_line() {
    for control in
        "\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}".chars()
    {
        let text = format!("a{control}b");
        let (mut output, out, err) = captured(OutputFormat::Table, false);
        output.error_columns = Some(80);
        output.line(&text);
        output.table(&["A"], &[vec![text.clone()]]);
        output.record(&[("name", text.clone())]);
        output.block(&text);
        output.note(&text);
        output.failure(&Failure::other(&text));
        output.redraw(&text);
        let printed = out.text() + &err.text();
        assert_eq!(printed.matches("a\u{fffd}b").count(), 7, "{printed:?}");

        let (output, out, _) = captured(OutputFormat::Json, false);
        let values = [text, format!("\\{control}")];
        output.json(&values);
        assert!(out.text().is_ascii(), "{:?}", out.text());
        let parsed: [String; 2] = serde_json::from_str(&out.text()).unwrap();
        assert_eq!(parsed, values);
    }
}

#[test]
fn arabic_and_hebrew_are_printed_unchanged() {
    let text = "שלום\u{200f} مرحبا\u{61c} می\u{200c}خواهم\u{200e}";
    let (output, out, _) = captured(OutputFormat::Table, false);
    output.line(text);
    output.json(text);
    assert_eq!(out.text(), format!("{text}\n\"{text}\"\n"));
}

#[test]
fn colours_are_added_to_states_only_when_wanted() {
    let (output, out, _) = captured(OutputFormat::Table, true);
    output.line("e1  succeeded  x");
    assert_eq!(out.text(), "e1  \u{1b}[32msucceeded\u{1b}[0m  x\n");
}

#[test]
fn a_problem_shows_detail_place_and_code() {
    let (output, _, err) = captured(OutputFormat::Table, false);
    let problem = punctual_wire::Problem {
        status: 422,
        code: "invalid_request".into(),
        detail: "Fields are wrong.".into(),
        errors: vec![punctual_wire::FieldError {
            pointer: "/rule/cron".into(),
            code: "cron_syntax".into(),
            detail: "\"61\" is above 59".into(),
        }],
        ..punctual_wire::Problem::default()
    };
    let failure = Failure::Request(punctual_client::Error::Problem(Box::new(problem)));
    output.failure(&failure);
    assert_eq!(
        err.text(),
        "error: Fields are wrong. (422 invalid_request)\n  at /rule/cron: \"61\" is above 59\n"
    );
    assert_eq!(failure.code(), Code::Failed);
}

#[test]
fn after_a_success_json_output_prints_the_warnings_that_its_result_lacks() {
    let (output, out, err) = testing::captured(OutputFormat::Json, false);
    let warning = |detail: &str| Warning {
        code: "any".to_owned(),
        detail: detail.to_owned(),
    };
    output.warning(&warning("only here"));
    output.warning_in_result(&warning("in the result"));
    assert_eq!(err.text(), "");
    output.release_warnings();
    assert_eq!(
        (out.text().as_str(), err.text().as_str()),
        ("", "warning: only here\n")
    );
}
