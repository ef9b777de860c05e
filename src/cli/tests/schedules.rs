//! Tests the flags for schedule groups and cron dialects.

use super::{punctual, serve};

#[test]
fn a_group_is_listed_with_its_keys() {
    let page = r#"{"items":[{"schedule_id":"s","schedule_key":"user:42","rule":{"every":"1h"}}],"next_cursor":null}"#;
    let server = serve(&[(200, page)]);
    let (code, out, err) = punctual(
        &server.url,
        &["schedule", "list", "--schedule-group", "digest"],
    );
    assert!(
        code == 0 && out.contains("KEY") && out.contains("user:42"),
        "{out}{err}"
    );
    assert!(server.seen.lock()[0].contains("schedule_group=digest"));
}

#[test]
fn a_preview_sends_its_dialect() {
    let server = serve(&[(200, r#"{"occurrences":[]}"#)]);
    punctual(
        &server.url,
        &[
            "preview",
            "--cron",
            "0 0 12 1/1 * ? *",
            "--dialect",
            "quartz",
        ],
    );
    assert!(server.seen.lock()[0].contains(r#""dialect":"quartz""#));
}
