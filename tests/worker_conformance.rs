//! Tests the conformance suite `punctual worker test`: this repository's workers pass every case, and a program that
//! does nothing passes none. The Rust library also passes the suite that all client libraries share.

#![cfg(target_os = "linux")]
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::process::{Command, Stdio};

mod library;

const BINARY: &str = env!("CARGO_BIN_EXE_punctual");

/// A job script that sleeps for the payload's `work_ms`, and then fails if the payload's `fail` is true.
const COMMAND: &str = r#"
read -r payload
ms=${payload#*\"work_ms\":}
sleep "${ms%%[!0-9]*}e-3"
case $payload in *'"fail":true'*) exit 1 ;; esac
"#;

/// Runs the conformance suite on `command`. Returns the exit code and each case's result.
fn run_suite(options: &[&str], command: &[&str]) -> (Option<i32>, Vec<serde_json::Value>) {
    let words = [&["worker", "test", "-o", "json"], options, &["--"], command].concat();
    let run = Command::new(BINARY)
        .args(words)
        .stderr(Stdio::null())
        .output();
    let run = run.expect("the binary runs");
    let text = String::from_utf8(run.stdout).expect("text");
    let verdicts = text.lines().map(serde_json::from_str);
    let verdicts = verdicts.collect::<Result<_, _>>();
    (
        run.status.code(),
        verdicts.expect("a line of JSON for each case"),
    )
}

fn assert_passes(options: &[&str], command: &[&str]) {
    let (code, verdicts) = run_suite(options, command);
    let failed: Vec<_> = verdicts.iter().filter(|v| v["passed"] != true).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert_eq!(code, Some(0));
    assert!(verdicts.len() > 25, "{}", verdicts.len());
}

#[test]
fn the_worker_of_this_repository_passes_every_case() {
    let (_, all) = run_suite(&["--strict"], &["true"]);
    let names = all.iter().filter_map(|verdict| verdict["case"].as_str());
    // Skip the cases that do not apply to `punctual worker`: a shell command cannot report progress, and the CLI always
    // rejects a missing token file.
    let names = names.filter(|name| !name.ends_with("progress") && *name != "no-token-file");
    let options: Vec<_> = names.flat_map(|name| ["--case", name]).collect();
    assert_passes(
        &options,
        &[
            BINARY, "worker", "--quiet", "-q", "q", "--", "sh", "-c", COMMAND,
        ],
    );
}

/// The test binary re-executes itself as the worker under test, which saves linking another binary.
#[test]
#[allow(
    clippy::disallowed_methods,
    reason = "the variable tells the two roles apart"
)]
fn the_rust_library_passes_every_case_and_the_shared_suite() {
    if std::env::var("IS_LIBRARY_PROGRAM").is_ok() {
        return library::main();
    }
    with_library_program(|program| {
        assert_passes(&["--strict"], program);
        assert_passes_shared("test_rules.py", program);
    });
}

#[test]
#[ignore = "waits for failovers; the extended run includes it"]
fn the_rust_library_and_the_cli_fail_over() {
    with_library_program(|program| assert_passes_shared("test_failover.py", program));
    assert_passes_shared("test_failover.py", &[BINARY]);
}

fn with_library_program(run: impl FnOnce(&[&str])) {
    let this = std::env::current_exe().expect("a path");
    let name = "worker_conformance::the_rust_library_passes_every_case_and_the_shared_suite";
    let program = [
        "env",
        "IS_LIBRARY_PROGRAM=1",
        // Resolving a failed job's backtrace in this large program takes seconds of the case's time limit.
        "RUST_BACKTRACE=0",
        this.to_str().expect("text"),
        "--exact",
        name,
        "--nocapture",
    ];
    run(&program);
}

fn assert_passes_shared(suite: &str, program: &[&str]) {
    let suite = Command::new("python3")
        .arg(format!(
            "{}/clients/tests/{suite}",
            env!("CARGO_MANIFEST_DIR")
        ))
        .arg("--")
        .args(program)
        .env("PUNCTUAL_BIN", BINARY)
        .output()
        .expect("python3 runs");
    assert!(
        suite.status.success(),
        "{}",
        String::from_utf8_lossy(&suite.stderr)
    );
}

#[test]
fn a_program_that_is_no_worker_passes_none_and_newer_cases_only_warn() {
    for (options, required) in [(&[][..], 19), (&["--strict"], 35)] {
        let (code, verdicts) = run_suite(options, &["true"]);
        assert!(
            verdicts.iter().all(|v| v["passed"] == false),
            "{verdicts:#?}"
        );
        assert_eq!(
            verdicts.iter().filter(|v| v["required"] == true).count(),
            required
        );
        assert_eq!(verdicts.len(), required, "warnings are not results");
        assert_eq!(code, Some(1));
    }
}
