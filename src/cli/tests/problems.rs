//! Tests how the CLI acknowledges many problems.

use serde_json::json;

use super::{punctual, serve};

const FULL: (u16, &str) = (200, r#"{"acknowledged":1000,"more":5}"#);

#[test]
fn the_request_is_repeated_while_fewer_problems_are_left() {
    let words = ["problem", "ack", "--queue", "mail", "--older-than", "30d"];
    let server = serve(&[FULL, (200, r#"{"acknowledged":5}"#)]);
    let (code, out, _) = punctual(&server.url, &words);
    assert_eq!((code, out.as_str()), (0, "acknowledged problems: 1005\n"));
    let filter = json!({"tenant": "default", "queue": "mail", "older_than": "30d"});
    assert_eq!(server.request(1).1, filter);
    let (_, out, _) = punctual(&serve(&[FULL, FULL]).url, &words);
    assert!(out.contains("5 more match by now"), "{out}");
}

#[test]
fn a_dry_run_counts_all_matches_with_one_request() {
    let server = serve(&[FULL]);
    let (_, out, _) = punctual(&server.url, &["problem", "ack", "--all", "--dry-run"]);
    assert!(out.starts_with("matching problems: 1005 "), "{out}");
    assert!(server.request(0).0.contains("dry_run"));
}

#[test]
fn a_filter_that_matches_nothing_gets_a_hint() {
    let server = serve(&[(200, "{}")]);
    let (code, out, err) = punctual(&server.url, &["problem", "ack", "--cause", "typo"]);
    assert_eq!((code, out.as_str()), (0, "acknowledged problems: 0\n"));
    assert!(err.contains("no unacknowledged problem matches"), "{err}");
}

#[test]
fn an_id_excludes_the_filters_and_one_of_them_is_required() {
    for flags in [
        &[][..],
        &["--all-tenants"],
        &["ID", "--all"],
        &["ID", "--cause", "failed"],
        &["ID", "--dry-run"],
    ] {
        let words = [&["problem", "ack"], flags].concat();
        let (code, _, err) = punctual("http://127.0.0.1:1", &words);
        assert_eq!(code, 2, "{flags:?}");
        let has_id = flags.contains(&"ID");
        assert!(has_id || err.contains("--older-than"), "{err}");
    }
}
