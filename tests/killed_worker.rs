//! Tests that a killed worker's child processes end before the job's next attempt starts.

#![cfg(target_os = "linux")]
#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

fn start(url: &str, words: &[&str]) -> Process {
    let started = punctual(words).env("PUNCTUAL_SERVER", url).spawn();
    Process(started.expect("the binary starts"))
}

pub(crate) fn until<T>(what: &str, mut seen: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = seen() {
            return value;
        }
        assert!(began.elapsed() < TIMEOUT, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Submits the execution described in `file`. Returns `None` if the submission fails.
fn submit(url: &str, file: &str) -> Option<()> {
    let submit = ["execution", "submit", "--server", url, "--file", file];
    let status = punctual(&submit).stderr(Stdio::null()).status();
    status.expect("the binary starts").success().then_some(())
}

/// Lists the running processes in a session, excluding zombies.
fn living(group: &str) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    processes
        .filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok())
        .filter(|stat| {
            // The fields after the parenthesised name are the state, the parent's id, the process group and the session.
            let fields = stat.rsplit_once(')').map(|(_, rest)| rest);
            let fields: Vec<_> = fields.unwrap_or_default().split_whitespace().collect();
            fields.get(3) == Some(&group) && !matches!(fields.first(), Some(&"Z" | &"X"))
        })
        .collect()
}

/// Reads the process group ids that the attempts have written to `file`.
fn groups(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn the_command_of_a_killed_worker_is_gone_before_the_next_attempt() {
    let dir = tempfile::tempdir().expect("a directory");
    let listen = free_address().to_string();
    let url = format!("http://{listen}");
    let data = dir.path().join("data");
    let data = data.to_str().expect("a path");
    let serve = ["serve", "--dev", "--listen", &listen, "--data-dir", data];
    let _node = start(&url, &[&serve[..], &["--log-level", "error"]].concat());
    let work = dir.path().join("work.json");
    // The second attempt follows the first without delay.
    let text = r#"{"kind": "k", "queue": "q", "retry": {"initial_backoff": "0s"}}"#;
    std::fs::write(&work, text).expect("a file");
    let work = work.to_str().expect("a path");
    until("a node that takes work", || submit(&url, work));

    let file = dir.path().join("groups");
    // The job has a pipeline, a second process group, and a child that ignores SIGTERM.
    let script = format!(
        "echo $$ >> {}; (trap '' TERM; sleep 1000) & timeout 1000 sleep 1000 | cat",
        file.display()
    );
    let worker = [
        "worker", "--queue", "q", "--lease", "2s", "--shell", "--", &script,
    ];
    let mut first = start(&url, &worker);
    let group = until("the first attempt", || groups(&file).first().cloned());
    until("all of its processes", || {
        (living(&group).len() >= 5).then_some(())
    });
    first.0.kill().expect("SIGKILL");

    let _second = start(&url, &worker);
    until("the second attempt", || groups(&file).get(1).cloned());
    assert_eq!(
        living(&group),
        Vec::<String>::new(),
        "the first one runs beside it"
    );
}

#[test]
fn a_worker_that_inherits_orphans_reaps_them_and_keeps_the_exit_codes_of_its_jobs() {
    // With PR_SET_CHILD_SUBREAPER, a process inherits orphans as PID 1 does.
    const AS_INIT: &str = "import ctypes, os, sys; ctypes.CDLL(None).prctl(36, 1, 0, 0, 0); os.execv(sys.argv[1], sys.argv[1:])";
    const JOBS: usize = 5;
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let listen = free_address().to_string();
    let url = format!("http://{listen}");
    let _node = start(
        &url,
        &[
            "serve",
            "--dev",
            "--listen",
            &listen,
            "--data-dir",
            &path("data"),
        ],
    );
    let job = r#"{"kind": "k", "queue": "q", "retry": {"max_attempts": 1}}"#;
    std::fs::write(path("job.json"), job).expect("a file");
    for _ in 0..JOBS {
        until("a submission", || submit(&url, &path("job.json")));
    }
    let worker = std::process::Command::new("python3")
        .args(["-c", AS_INIT, env!("CARGO_BIN_EXE_punctual")])
        .args([
            "worker", "--server", &url, "--queue", "q", "--slots", "5", "--quiet",
        ])
        .args(["--shell", "--", "sleep 0.1 & echo $! >> orphans"])
        .current_dir(&dir)
        .spawn();
    let _worker = Process(worker.expect("python3 starts"));
    until("every job succeeds", || {
        let mut list = punctual(&[
            "execution",
            "list",
            "--server",
            &url,
            "--state",
            "succeeded",
            "-o",
            "json",
        ]);
        let listed = list.stdout(Stdio::piped()).output().ok()?.stdout;
        let listed: serde_json::Value = serde_json::from_slice(&listed).ok()?;
        (listed["items"].as_array()?.len() == JOBS).then_some(())
    });
    for orphan in std::fs::read_to_string(path("orphans"))
        .expect("a file")
        .lines()
    {
        until("no zombie", || {
            (!Path::new("/proc").join(orphan).exists()).then_some(())
        });
    }
}
