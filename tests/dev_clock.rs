//! Tests the manual clock (`serve --dev --clock manual`), with which users fast-forward through a month of jobs.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

const DAILY: &str = "/v1/tenants/default/schedules/daily";
const EXECUTIONS: &str = "/v1/tenants/default/executions";

struct Node {
    listen: String,
    data: tempfile::TempDir,
}

impl Node {
    fn prepare() -> Self {
        Self {
            listen: free_address().to_string(),
            data: tempfile::tempdir().expect("a directory"),
        }
    }

    fn run(&self, words: &[&str]) -> Process {
        let mut command = punctual(words);
        command.env("PUNCTUAL_SERVER", format!("http://{}", self.listen));
        Process(command.spawn().expect("the binary starts"))
    }

    /// Starts the node, and waits until it is ready.
    fn start(&self) -> Process {
        let data = self.data.path().to_str().expect("a path");
        let place = ["--listen", &self.listen, "--data-dir", data];
        let words = [
            "serve",
            "--dev",
            "--clock",
            "manual",
            "--log-level",
            "error",
        ];
        let node = self.run(&[&words[..], &place].concat());
        let began = Instant::now();
        let get = |path| self.ask("GET", path, &Value::Null);
        // Reads succeed a moment before the leader accepts writes.
        let accepts_writes = || get("/v1/cluster").is_some_and(|it| it["in_office"] == true);
        while get("/readyz").is_none() || !accepts_writes() {
            assert!(began.elapsed() < TIMEOUT, "the node is not ready");
            std::thread::sleep(Duration::from_millis(20));
        }
        node
    }

    /// Sends a request, and returns the response body if it succeeded.
    fn ask(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let mut stream = TcpStream::connect(&self.listen).ok()?;
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all((head + &body).as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let is_good = head.starts_with("HTTP/1.1 2");
        is_good.then(|| serde_json::from_str(body).unwrap_or_default())
    }

    fn request_ok(&self, method: &str, path: &str, body: &Value) -> Value {
        self.ask(method, path, body).expect("a success")
    }

    /// Advances the clock, and returns the new time.
    fn advance(&self, body: &Value) -> String {
        let now = self.request_ok("POST", "/v1/dev/clock:advance", body);
        assert_eq!(now["left_ms"], 0);
        now["now"].as_str().expect("an instant").to_owned()
    }
}

#[test]
fn a_month_of_a_daily_job_runs_in_seconds() {
    let node = Node::prepare();
    let _server = node.start();
    let body = json!({"rule": {"cron": "0 9 * * *"}, "queue": "q"});
    node.request_ok("PUT", DAILY, &body);
    let _worker = node.run(&["worker", "--queue", "q", "--", "true"]);
    let began = Instant::now();
    let is_there = || {
        let workers = node.request_ok("GET", "/v1/workers", &Value::Null);
        let workers = workers["items"].as_array().expect("a list").clone();
        workers
            .iter()
            .any(|worker| worker["queues"] == json!(["q"]))
    };
    while !is_there() {
        assert!(began.elapsed() < TIMEOUT, "no worker");
        std::thread::sleep(Duration::from_millis(20));
    }
    node.advance(&json!({"by": "30d", "until_idle": true}));
    let totals = &node.request_ok("GET", DAILY, &Value::Null)["status"]["totals"];
    assert_eq!(
        (&totals["succeeded"], &totals["skipped"]),
        (&json!(30), &json!({}))
    );

    // Advancing in a single jump acts like an outage of that length.
    node.advance(&json!({"by": "30d"}));
    let totals = &node.request_ok("GET", DAILY, &Value::Null)["status"]["totals"];
    assert_eq!(totals["skipped"], json!({"misfire": 29}));
}

#[test]
fn due_work_is_processed_before_an_advance_returns() {
    let node = Node::prepare();
    let _server = node.start();
    let submit = |delay: &str| {
        let body = json!({"kind": "k", "queue": "q", "delay": delay});
        let made = node.request_ok("POST", EXECUTIONS, &body);
        format!(
            "{EXECUTIONS}/{}",
            made["execution_id"].as_str().expect("an id")
        )
    };
    let state = |path: &str| node.request_ok("GET", path, &Value::Null)["state"].clone();
    // A job becomes ready at its exact millisecond, whatever the clock's current time.
    for by in ["3ms", "1234ms", "6ms", "1h"] {
        let path = submit(by);
        assert_eq!(state(&path), "waiting");
        node.advance(&json!({"by": by}));
        assert_eq!(state(&path), "ready", "{by}");
    }
    let claim = json!({"worker_id": "w", "max": 1, "wait_ms": 0, "lease_ms": 30_000});
    let claimed = node.request_ok("POST", "/v1/queues/q/leases:claim", &claim);
    let id = claimed["leases"][0]["execution_id"]
        .as_str()
        .expect("a lease");
    node.advance(&json!({"by": "1h"}));
    assert_eq!(
        state(&format!("{EXECUTIONS}/{id}")),
        "backing_off",
        "its lease is over"
    );
    let done = &node.request_ok("POST", "/v1/queues/q/leases:claim", &claim)["leases"][0];
    let word = json!({"worker_id": "w", "leases": [{
        "execution_id": done["execution_id"], "attempt": done["attempt"], "fencing_token": done["fencing_token"],
    }]});
    node.request_ok("POST", "/v1/leases:complete", &word);
    let path = format!(
        "{EXECUTIONS}/{}",
        done["execution_id"].as_str().expect("an id")
    );
    assert_eq!(state(&path), "succeeded");
    node.advance(&json!({"by": "5d"}));
    assert_eq!(
        node.ask("GET", &path, &Value::Null),
        None,
        "history has gone"
    );
}

#[test]
fn advancing_until_idle_passes_a_lease_expiry_and_its_retry() {
    let node = Node::prepare();
    let _server = node.start();
    let made = node.request_ok("POST", EXECUTIONS, &json!({"kind": "k", "queue": "q"}));
    let claim = json!({"worker_id": "w", "wait_ms": 5_000, "lease_ms": 1_000});
    let claimed = node.request_ok("POST", "/v1/queues/q/leases:claim", &claim);
    assert_eq!(claimed["leases"][0]["attempt"], 1);
    node.advance(&json!({"by": "1h", "until_idle": true}));
    let path = format!(
        "{EXECUTIONS}/{}",
        made["execution_id"].as_str().expect("an id")
    );
    assert_eq!(
        node.request_ok("GET", &path, &Value::Null)["state"],
        "ready"
    );
}

/// After the crash, the Raft log contains a later time than the flushed state.
#[test]
fn the_clock_keeps_its_time_after_a_crash() {
    let node = Node::prepare();
    let server = node.start();
    let submit = || {
        let made = node.request_ok("POST", EXECUTIONS, &json!({"kind": "k"}));
        made["created_at"].as_str().expect("an instant").to_owned()
    };
    let before = node.advance(&json!({"by": "5h"}));
    assert_eq!(submit(), before);
    // Advancing the clock here makes no job due, and no other write follows before the crash.
    let before = node.advance(&json!({"by": "2s"}));
    drop(server);
    let _server = node.start();
    assert_eq!(submit(), before);
    let after = node.advance(&json!({"by": "1h"}));
    assert_eq!(submit(), after);
    let hour = |text: &str| text.get(11..13).and_then(|h| h.parse::<u32>().ok());
    let next = hour(&before).map(|hour| (hour + 1) % 24);
    assert_eq!((hour(&after), after.get(13..)), (next, before.get(13..)));
}

/// After a crash, the manual clock must resume where it was: both when the machine's time is ahead of it, and when the
/// flushed state is behind it.
#[test]
fn a_kill_moves_the_clock_neither_to_the_machines_time_nor_by_what_is_replayed() {
    let node = Node::prepare();
    let mut server = node.start();
    for by in ["1ms", "5h", "9s"] {
        let before = node.advance(&json!({"by": by}));
        drop(server);
        server = node.start();
        let made = node.request_ok("POST", EXECUTIONS, &json!({"kind": "k"}));
        assert_eq!(made["created_at"], before, "after {by}");
        node.request_ok("POST", "/v1/cluster:snapshot", &Value::Null);
    }
}
