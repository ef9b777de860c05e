//! Tests the flags for sequences and debouncing, and files of many submissions.

use serde_json::json;

use super::*;

const CREATED: (u16, &str) = (201, r#"{"execution_id":"e"}"#);

fn run_line(server: &ScriptedServer, line: &str) -> (u8, String, String) {
    punctual(&server.url, &Vec::from_iter(line.split(' ')))
}

#[test]
fn a_submission_names_its_sequence_or_its_longest_wait() {
    let server = serve(&[CREATED; 2]);
    let submit = |flags: &str| run_line(&server, &format!("execution submit --kind k {flags}")).0;
    assert_eq!(submit("--sequence a:1 --on-failure continue"), 0);
    assert_eq!(
        server.request(0).1,
        json!({"kind": "k", "sequence": {"key": "a:1", "on_failure": "continue"}})
    );
    assert_eq!(submit("--unique-key u --keep-latest --max-wait 1m"), 0);
    let line = server.request(1).0;
    assert!(
        line.ends_with("?keep_latest=true&max_wait=60000ms"),
        "{line}"
    );
    for incomplete in [
        "--on-failure continue",
        "--unique-key u --max-wait 1m",
        "--unique-key u --on-conflict replace --max-wait 1m",
        "--lines - --wait",
        "--idempotency-key k",
        "--lines - --payload-lines -",
    ] {
        assert_eq!(submit(incomplete), 2, "{incomplete}");
    }
}

#[test]
fn a_rejected_line_stops_its_sequence_in_later_requests_too() {
    let created = json!({"result": {"status": 201}});
    let mut first = vec![created.clone(); 999];
    first.push(
        json!({"result": {"status": 429, "problem": {"code": "quota_exceeded", "detail": "full"}}}),
    );
    let (first, second) = (json!({"items": first}), json!({"items": [created]}));
    let (first, second) = (first.to_string(), second.to_string());
    let checked = json!({"items": [created, created]}).to_string();
    let server = serve(&[
        (200, &first),
        (200, &checked),
        (200, &first),
        (200, &second),
    ]);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for number in 1..=1_001 {
        writeln!(file, "{}", json!({"payload": number})).unwrap();
    }
    writeln!(file, "{}", json!({"sequence": {"key": "b"}})).unwrap();
    let path = file.path().to_str().unwrap();
    let words = ["execution", "submit", "--sequence", "a", "--lines", path];
    let (code, out, err) = punctual(&server.url, &words);
    assert_eq!(
        (code, out.as_str()),
        (1, "submitted 1000 jobs; 2 rejected\n"),
        "{err}"
    );
    assert!(err.contains("line 1000: rejected: full"), "{err}");
    assert!(
        err.contains("line 1001: rejected: an earlier line"),
        "{err}"
    );
    let (line, body) = server.request(2);
    assert_eq!(line, "POST /v1/tenants/default/executions:batch");
    let member = |number| json!({"payload": number, "sequence": {"key": "a"}});
    assert_eq!(
        body["items"],
        json!(Vec::from_iter((1..=1_000).map(member)))
    );
    assert_eq!(
        server.request(3).1["items"],
        json!([{"sequence": {"key": "b"}}])
    );
}

#[test]
fn a_sequence_is_cancelled_from_its_end_and_its_hold_ends_last() {
    let member = |id: &str| json!({"execution_id": id, "state": "waiting"});
    let first = json!({"items": [member("z"), member("a")], "next_cursor": "more"}).to_string();
    let second = json!({"items": [member("m")]}).to_string();
    let cancelled = r#"{"execution_id":"e","outcome":"cancelled","state":"cancelled"}"#;
    let server = serve(&[
        (200, &first),
        (200, &second),
        (
            200,
            r#"{"gates":[{"gate":"sequence","blockers":["expired"]}]}"#,
        ),
        (200, cancelled),
        (404, r#"{"status":404,"code":"execution_not_found"}"#),
        (200, cancelled),
        (
            200,
            r#"{"items":[{"execution_id":"expired","result":{"status":200}}]}"#,
        ),
    ]);
    let (code, out, err) = run_line(&server, "execution cancel --sequence a:1 -o json");
    assert_eq!(code, 0, "{err}");
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&out).unwrap(),
        json!({"cancelled": 2, "requested": 0, "already_final": 1, "discarded": "expired"})
    );
    for (at, id) in [(3, "m"), (4, "a"), (5, "z")] {
        assert!(server.request(at).0.ends_with(&format!("/{id}:cancel")));
    }
    assert_eq!(server.request(6).1, json!({"execution_ids": ["expired"]}));
    for invalid in ["execution cancel", "execution cancel e --sequence a"] {
        assert_eq!(run_line(&server, invalid).0, 2);
    }
}

#[test]
fn a_dead_letter_says_whether_it_holds_its_sequence() {
    let dead = r#"{"execution_id":"e1","state":"dead_lettered","sequence":{"key":"a:1","on_failure":"hold"}}"#;
    let held = format!(r#"{{"items":[{dead}]}}"#);
    for (page, holds) in [
        (held.as_str(), true),
        (r#"{"items":[{"execution_id":"e2"}]}"#, false),
    ] {
        let server = serve(&[(200, dead), (200, page)]);
        let (_, out, err) = run_line(&server, "execution get e1");
        assert!(out.contains("a:1 (on failure: hold)"), "{out}{err}");
        assert_eq!(
            err.contains("`punctual execution replay e1`"),
            holds,
            "{err}"
        );
        assert!(server.request(1).0.ends_with("?page_size=1&sequence=a%3A1"));
    }
}
