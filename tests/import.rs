//! Imports into a real node, and their commands under a real worker.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

mod processes;
#[path = "../jepsen/src/skip.rs"]
mod skip;

use processes::{PATIENCE, Process, free_address, punctual};

struct Node {
    _server: Option<Process>,
    listen: String,
    directory: tempfile::TempDir,
}

impl Node {
    /// Its clock stands still, so nothing fires or expires unasked.
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut node = Self {
            _server: None,
            listen: free_address().to_string(),
            directory,
        };
        node._server = Some(node.spawn(&format!(
            "serve --dev --clock manual --log-level error --data-dir data --listen {}",
            node.listen
        )));
        node.until("schedule list", |page| page["items"].is_array());
        node
    }

    fn command(&self, line: &str) -> Command {
        let mut command = punctual(&line.split(' ').collect::<Vec<_>>());
        command
            .current_dir(&self.directory)
            .env("PUNCTUAL_SERVER", format!("http://{}", self.listen));
        command
    }

    fn spawn(&self, line: &str) -> Process {
        Process(self.command(line).spawn().expect("the binary starts"))
    }

    fn ask(&self, line: &str) -> Value {
        let done = self
            .command(line)
            .args(["-o", "json"])
            .stdout(Stdio::piped())
            .output();
        serde_json::from_slice(&done.expect("the binary starts").stdout).unwrap_or_default()
    }

    fn until(&self, line: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            let answer = self.ask(line);
            if holds(&answer) {
                return answer;
            }
            assert!(began.elapsed() < PATIENCE, "{line}: {answer}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn import(&self, source: &str, file: &str, text: &str) -> Value {
        std::fs::write(self.directory.path().join(file), text).expect("a file");
        self.ask(&format!(
            "import {source} {file} --origin o --apply --prune"
        ))
    }
}

fn of_jobs<'a>(import: &'a Value, pointer: &str) -> Vec<&'a str> {
    let jobs = import["jobs"].as_array().expect("jobs").iter();
    jobs.map(|job| {
        job.pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    })
    .collect()
}

#[test]
fn every_source_is_written_once_and_taken_back_but_not_by_a_failed_export() {
    let node = Node::start();
    for (source, text, count) in [
        (
            "systemd --time-zone UTC",
            include_str!("fixtures/import/systemctl-cat.txt"),
            3,
        ),
        ("kubernetes", include_str!("fixtures/import/chart.yaml"), 1),
        (
            "eventbridge",
            include_str!("fixtures/import/get-schedule.json"),
            3,
        ),
    ] {
        for outcome in ["created", "unchanged"] {
            let done = node.import(source, "file", text);
            assert_eq!(
                of_jobs(&done, "/outcome"),
                [outcome].repeat(count),
                "{done}"
            );
        }
        let left = || {
            node.ask("schedule list")["items"]
                .as_array()
                .expect("a list")
                .len()
        };
        node.import(source, "file", "");
        assert_eq!(left(), count);
        node.import(source, "/dev/null", "");
        assert_eq!(left(), 0);
    }
}

#[test]
fn an_import_ends_its_own_pause_and_nobody_elses() {
    let node = Node::start();
    let text = include_str!("fixtures/import/kubectl-get.yaml");
    let first = node.import("kubernetes", "file", text);
    let ids = of_jobs(&first, "/schedule/schedule_id");
    let states =
        || [0, 1].map(|n| node.ask(&format!("schedule get {}", ids[n]))["status"]["state"].clone());
    assert_eq!(states(), ["paused", "active"]);
    node.ask(&format!("schedule pause {}", ids[1]));
    let second = node.import(
        "kubernetes",
        "file",
        &text.replace("suspend: true", "suspend: false"),
    );
    assert_eq!(of_jobs(&second, "/outcome"), ["resumed", "unchanged"]);
    assert_eq!(states(), ["active", "paused"]);
}

#[test]
fn a_timer_is_not_taken_without_its_drop_ins() {
    let node = Node::start();
    std::fs::create_dir(node.directory.path().join("a.timer.d")).expect("a directory");
    let done = node.import(
        "systemd --time-zone UTC",
        "a.timer",
        include_str!("fixtures/import/backup.timer"),
    );
    assert!(
        of_jobs(&done, "/outcome").is_empty() && done["skipped"][0]["in_doubt"] == true,
        "{done}"
    );
}

#[test]
fn a_command_waits_for_a_worker_that_can_become_its_user() {
    if !nix::unistd::geteuid().is_root() {
        return skip::skip("running a command as another user, which needs root");
    }
    let node = Node::start();
    let tell = "[ \"$(id)\" = \"$(id $LOGNAME)\" ] && echo $USER $PWD $A $PUNCTUAL_SERVER";
    let lines = ["daemon", "no-such-user", "root"].map(|user| format!("@yearly {user} {tell}\n"));
    let done = node.import(
        "crontab --user-column yes --time-zone UTC",
        "file",
        &format!("A=b\nHOME=/usr\n{}", lines.concat()),
    );
    let gets = [0, 1, 2].map(|n| {
        let run = node.ask(&format!(
            "schedule trigger {}",
            of_jobs(&done, "/schedule/schedule_id")[n]
        ));
        format!(
            "execution get {}",
            run["execution_id"].as_str().expect("an execution")
        )
    });
    let ended = |n: usize, state: &str| node.until(&gets[n], |e| e["state"] == state).to_string();
    let _of_two = node.spawn("worker -q default --run-payload-commands --users nobody,root");
    assert!(ended(2, "succeeded").contains("root /usr b\\n"));
    assert_eq!(node.ask(&gets[0])["state"], "ready");
    let _of_all = node.spawn("worker -q default --run-payload-commands");
    assert!(ended(0, "succeeded").contains("daemon /usr b\\n"));
    assert!(ended(1, "dead_lettered").contains("this machine has no user"));
}
