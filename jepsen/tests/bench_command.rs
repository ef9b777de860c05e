//! Tests how the load generator fails, stops and continues.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::future::ready;
use std::path::Path;

use jepsen::cluster::binary;
use jepsen::wait::{self, TIMEOUT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;

fn bench(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command
        .args(arguments.split(' '))
        .current_dir(dir)
        .env("TMPDIR", dir)
        .env("PUNCTUAL_BIN", binary());
    command
}

async fn expect(dir: &Path, arguments: &str, code: i32, message: &str) {
    let output = bench(dir, arguments).output().await.expect("it starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && errors.contains(message),
        "{arguments}: {errors}"
    );
}

#[tokio::test]
async fn bad_options_fail_with_their_cause() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, message) in [
        ("--nodes 0", "1 or 3"),
        ("--only mission --nodes 2", "1 or 3"),
        ("--only w7 --rounds 0", "at least 1"),
        ("--only top-of-hour --nodes 2", "1 or 3"),
        ("--only failover --rounds 0", "at least 1"),
        ("--settings x=1", "its process has exited"),
    ] {
        expect(dir.path(), arguments, 1, message).await;
    }
}

#[tokio::test]
async fn a_terminated_load_continues_and_reused_results_are_marked() {
    let dir = tempfile::tempdir().unwrap();
    let load = "--only mission --quick --report-only --resting 5000 --burst 100 --age-days 0 --rounds 0 --keep kept";
    let mut first = bench(dir.path(), &load.replace("--rounds 0", "--rounds 100"))
        .spawn()
        .unwrap();
    let has_data = || ready(dir.path().join("kept/data").exists().then_some(()));
    wait::until("the node's data", TIMEOUT, has_data)
        .await
        .unwrap();
    kill(
        Pid::from_raw(first.id().unwrap().try_into().unwrap()),
        Signal::SIGTERM,
    )
    .unwrap();
    assert_eq!(first.wait().await.unwrap().code(), Some(1));
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    expect(dir.path(), load, 0, "").await;
    expect(dir.path(), load, 0, "100% of the load").await;
}
