//! Tests the CLI against the responses of a newer server. `scripts/checks/next-server` does so for every command.

use serde_json::{Value, json};

use super::{punctual, serve};

#[test]
fn with_json_output_a_warning_is_part_of_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("queue.json");
    std::fs::write(&file, r#"{"kind": "Queue", "name": "mail"}"#).unwrap();
    let warnings = json!([{"code": "later", "detail": "advice"}, {"code": "short_history", "detail": "common"}]);
    let plan = json!({"plan_hash": "new", "status": "approved", "warnings": warnings}).to_string();
    let run = |output| {
        let server = serve(&[
            (200, &plan),
            (200, r#"{"plan_hash": "old", "status": "later"}"#),
        ]);
        punctual(
            &server.url,
            &[
                "apply",
                file.to_str().unwrap(),
                "-c",
                "jobs",
                "--plan",
                "old",
                "-o",
                output,
            ],
        )
    };
    let (code, out, err) = run("json");
    let error: Value = serde_json::from_str(&err).unwrap_or_else(|_| panic!("{err}"));
    assert_eq!(
        (code, out.as_str(), &error["exit_code"]),
        (5, "", &json!(5)),
        "{err}"
    );
    let shown = error["warnings"].as_array().unwrap();
    assert_eq!(shown[..2], warnings.as_array().unwrap()[..]);
    assert_eq!(shown[2]["code"], "unknown_value");
    assert!(
        run("table")
            .2
            .starts_with("warning: advice\nwarning: common\n")
    );
}
