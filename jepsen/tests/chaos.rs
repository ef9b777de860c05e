//! Tests the chaos tool as users run it: against an existing cluster, with their own fault commands.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::fs;
use std::process::Command;

use jepsen::cluster::{Cluster, TOKEN};

/// Runs the chaos tool, and returns its exit code and combined output.
fn chaos(words: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let output = command
        .args(words)
        .env("PUNCTUAL_TOKEN", TOKEN)
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chaos_checks_an_existing_cluster_and_detects_a_lost_run() {
    let cluster = Cluster::start(3, "").await.unwrap();
    let urls: Vec<_> = (0..3).map(|node| cluster.url(node)).collect();
    let pids: Vec<_> = (0..3)
        .map(|node| cluster.pid(node).unwrap().to_string())
        .collect();
    let signal = |name| {
        format!(
            "kill -{name} $(echo {} | cut -d' ' -f$NODE)",
            pids.join(" ")
        )
    };
    let out = cluster.dir().join("chaos");
    let dir = out.to_str().unwrap();
    let (servers, stop, go_on) = (urls.join(","), signal("STOP"), signal("CONT"));
    let (code, text) = chaos(&[
        "--servers",
        &servers,
        "--break",
        &stop,
        "--heal",
        &go_on,
        "--nemesis",
        "none",
        "--workload",
        "targets",
        "--time",
        "20s",
        "--out",
        dir,
    ]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("installed"), "{text}");
    let report = fs::read_to_string(out.join("report.html")).unwrap();
    assert!(report.contains("<svg") && report.contains("--workload targets"));

    let api = cluster.api().unwrap();
    let queues = api.get("/v1/queues").await.unwrap().success().unwrap();
    assert!(!queues.to_string().contains("chaos-"), "{queues}");

    let path = out.join("truth/targets-1.jsonl");
    let truth = fs::read_to_string(&path).unwrap();
    let run = truth
        .lines()
        .find(|line| line.contains(r#""accepted":true"#))
        .unwrap();
    fs::write(&path, truth.replace(&format!("{run}\n"), "")).unwrap();
    let (code, text) = chaos(&["check", dir]);
    assert_eq!(code, Some(1), "{text}");
}
