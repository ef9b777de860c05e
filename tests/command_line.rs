//! Tests how the binary behaves in a shell: exit codes, output streams, colours and broken pipes.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::process::{Command, Output, Stdio};

fn punctual(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_punctual"));
    command
        .args(words)
        .env_remove("PUNCTUAL_SERVER")
        .env_remove("PUNCTUAL_TENANT")
        .stdin(Stdio::null());
    command
}

fn run(words: &[&str]) -> (Option<i32>, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = punctual(words).output().expect("the binary starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (status.code(), text(stdout), text(stderr))
}

#[test]
fn help_and_version_are_success_on_standard_output() {
    let (code, out, err) = run(&["--version"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(out.starts_with("punctual "), "{out}");
    for words in [&["schedule", "--version"][..], &["schedule", "list", "-V"]] {
        let (code, out, _) = run(words);
        assert_eq!(code, Some(0), "{words:?}");
        assert!(out.contains(env!("CARGO_PKG_VERSION")), "{out}");
    }
    let (code, out, _) = run(&["--help"]);
    assert_eq!(code, Some(0));
    assert!(
        out.contains("Exit codes:") && out.contains("schedule"),
        "{out}"
    );
    let (code, out, _) = run(&["schedule", "put", "--help"]);
    assert_eq!(code, Some(0));
    assert!(out.contains("--cron"), "{out}");
}

#[test]
fn the_short_help_fits_a_screen_whatever_the_environment_holds() {
    let (code, short, err) = run(&["-h"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(short.lines().count() <= 40, "{short}");
    assert!(short.lines().all(|line| line.len() <= 80), "{short}");
    for name in ["status", "schedule", "logs", "cron", "serve", "init"] {
        assert!(short.contains(&format!("\n  {name} ")), "{short}");
    }
    assert_eq!(run(&["--tenant", "a", "-h"]).1, short);
    assert!(!short.contains("tzdata") && run(&["--help"]).1.contains("tzdata"));

    let of_group = run(&["schedule", "-h"]).1;
    for variable in [
        ("NO_COLOR", "1"),
        ("PUNCTUAL_SERVER", "http://127.0.0.1:1"),
        ("PUNCTUAL_REQUEST_TIMEOUT", "soon"),
        ("PUNCTUAL_CA_FILE", ""),
    ] {
        for (words, help) in [(&[][..], &short), (&["schedule"], &of_group)] {
            let done = punctual(words).envs([variable]).output().expect("it runs");
            assert_eq!((done.status.code(), done.stdout.len()), (Some(2), 0));
            assert_eq!(&String::from_utf8_lossy(&done.stderr), help, "{variable:?}");
        }
    }
    let narrow = punctual(&["-h"]).env("COLUMNS", "20").output();
    assert_eq!(narrow.expect("it runs").stdout, short.as_bytes());
}

#[test]
fn a_wrong_command_line_is_exit_code_two_on_standard_error() {
    for words in [
        &["fly"][..],
        &["schedule", "get"],
        &["execution", "list", "--limit", "0"],
    ] {
        let (code, out, err) = run(words);
        assert_eq!((code, out.as_str()), (Some(2), ""), "{words:?}");
        assert!(err.contains("Usage") || err.contains("--help"), "{err}");
    }
}

#[test]
fn without_a_server_the_exit_code_says_so_and_nothing_is_coloured() {
    let words = [
        "cluster",
        "status",
        "--server",
        "http://127.0.0.1:1",
        "--timeout",
        "300ms",
    ];
    let (code, out, err) = run(&words);
    assert_eq!((code, out.as_str()), (Some(5), ""));
    assert!(err.starts_with("error: no server is available"), "{err}");
    assert!(!err.contains('\u{1b}'), "{err:?}");
    let (_, _, err) = run(&[&words[..], &["--color", "always"]].concat());
    assert!(err.contains('\u{1b}'), "{err:?}");
}

#[test]
fn every_shell_gets_a_completion_script() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, out, _) = run(&["completions", shell]);
        assert_eq!(code, Some(0));
        assert!(
            out.contains("punctual") && out.contains("crontab"),
            "{shell}"
        );
    }
}

#[test]
fn a_reader_that_goes_away_ends_the_output_without_a_panic() {
    let mut child = punctual(&["completions", "zsh"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    drop(child.stdout.take());
    let out = child.wait_with_output().expect("it ends");
    let err = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(!err.contains("panicked"), "{err}");
}

#[test]
fn a_wrong_configuration_names_every_place_and_starts_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    std::fs::write(&file, "node_id = 0\nlistn = \"x\"\n").expect("a file");
    let file = file.to_str().expect("a path");
    let (code, _, err) = run(&["serve", "--config", file]);
    assert_eq!(code, Some(2));
    assert!(err.contains("node.toml:1:11: node_id"), "{err}");
    assert!(
        err.contains("node.toml:2:1: listn: unknown key; did you mean `listen`?"),
        "{err}"
    );
    let (code, _, err) = run(&["serve"]);
    assert_eq!(code, Some(2));
    assert!(err.contains("--config"), "{err}");
    let (code, _, err) = run(&["serve", "--dev", "--listen", "0.0.0.0:1"]);
    assert_eq!(code, Some(2));
    assert!(err.contains("loopback"), "{err}");
}

#[test]
fn a_directory_without_a_store_is_not_verified_and_not_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, _, err) = run(&[
        "store",
        "verify",
        "--data-dir",
        dir.path().to_str().expect("a path"),
    ]);
    assert_eq!(code, Some(2));
    assert!(err.contains("not a Punctual data directory"), "{err}");
    assert_eq!(
        std::fs::read_dir(dir.path()).expect("a directory").count(),
        0
    );
}
