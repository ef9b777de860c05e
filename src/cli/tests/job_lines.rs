//! Tests what `--lines` says when it ignores a flag or stops early. `tests/cli_workflows/job_files.rs` uses a real node.

use serde_json::json;

use super::*;

const CREATED: (u16, &str) = (200, r#"{"items":[{"result":{"status":201}}]}"#);

fn submit(server: &ScriptedServer, flags: &str, text: &str) -> (u8, String, String) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap();
    let mut words = vec!["execution", "submit", "--lines", path];
    words.extend(flags.split(' '));
    punctual(&server.url, &words)
}

#[test]
fn each_flag_that_a_line_overrides_is_named_and_the_job_is_unchanged() {
    let line = json!({"kind": "k", "retry": {"initial_backoff": "5s"}, "labels": {"order": "7"},
        "sequence": {"key": "a"}, "priority": 1, "a_newer_field": true});
    let server = serve(&[CREATED]);
    let flags = "--kind k --queue q --max-attempts 1 --label a=1 --label b=2 --sequence a --on-failure continue --priority 2";
    let (code, _, err) = submit(&server, flags, &format!("\n{line}"));
    let warnings = err.lines().filter(|it| it.contains("ignored for line 2,"));
    let named = Vec::from_iter(warnings.filter_map(|it| it.split(' ').nth(1)));
    assert_eq!(code, 0, "{err}");
    assert_eq!(
        named,
        ["--label", "--max-attempts", "--on-failure", "--priority"]
    );
    let mut expected = line;
    expected["queue"] = json!("q");
    assert_eq!(server.request(0).1["items"], json!([expected]));
}

#[test]
fn an_unknown_outcome_names_the_key_that_repeats_the_same_request() {
    let failed = (500, r#"{"status":500,"code":"internal","detail":"no"}"#);
    let server = serve(&[failed, CREATED, CREATED]);
    let (code, _, err) = submit(&server, "--kind k", r#"{"payload": 1, "queue": "q"}"#);
    assert!(code == 1 && err.contains("from line 1 on"), "{err}");
    let (_, rest) = err.split_once("--idempotency-key ").unwrap();
    let key = rest.split(' ').next().unwrap();
    let reformatted = "\r\n{\"queue\":\"q\",\"payload\":1}\r\n";
    submit(
        &server,
        &format!("--kind k --idempotency-key {key}"),
        reformatted,
    );
    submit(&server, "--kind k", reformatted);
    let keys = [0, 1, 2].map(|at| server.request(at).1["idempotency_keys"].clone());
    assert!(keys[0] == keys[1] && keys[0] != keys[2], "{keys:?}");
}
