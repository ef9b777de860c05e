//! Tests the Rust client against three real nodes: batched submissions are neither lost nor duplicated when the leader
//! is killed.

#![cfg(target_os = "linux")]
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use punctual::client::task::Task;
use punctual::client::{ApiToken, Client, ExecutionFilter, Options};

/// Generous because the machine may be loaded. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(180);
const COUNT: Task<u64> = Task::new("count");

/// Three nodes on loopback, killed when dropped.
struct Cluster {
    directory: tempfile::TempDir,
    base: u16,
}

impl Cluster {
    fn new() -> Self {
        // Check the ports that `scripts/dev-cluster` uses. They lie above other tests' reserved ports, which are
        // unbound while a node restarts, and below the ephemeral range.
        let is_free = |base: &u16| {
            let offsets = [1, 2, 3, 101, 102, 103];
            offsets
                .iter()
                .all(|offset| TcpListener::bind(("127.0.0.1", base + offset)).is_ok())
        };
        Self {
            directory: tempfile::tempdir().expect("a directory"),
            base: (31_000..32_600)
                .step_by(200)
                .find(is_free)
                .expect("free ports"),
        }
    }

    fn script(&self, words: &[&str]) -> Command {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/dev-cluster"));
        command
            .args(words)
            .args(["--base-port", &self.base.to_string(), "--dir"])
            .arg(self.directory.path().join("cluster"))
            .env("PUNCTUAL_BIN", env!("CARGO_BIN_EXE_punctual"))
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        command
    }

    async fn run(&self, words: &[&str]) {
        let status = tokio::process::Command::from(self.script(words))
            .status()
            .await;
        assert!(status.expect("the script starts").success(), "{words:?}");
    }

    fn client(&self) -> Client {
        let token = std::fs::read_to_string(self.directory.path().join("cluster/admin-token"));
        let options = Options {
            token: Some(ApiToken::read(&token.expect("a token file")).expect("a token")),
            deadline: TIMEOUT,
            ..Options::default()
        };
        let servers = [1, 2, 3].map(|node| format!("127.0.0.1:{}", self.base + node));
        Client::connect(&servers.join(","), options).expect("a client")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _stopped = self.script(&["stop", "--signal", "KILL"]).status();
    }
}

/// The payload of each execution, by id.
async fn stored(client: &Client) -> BTreeMap<String, String> {
    let (mut stored, mut filter) = (BTreeMap::new(), ExecutionFilter::default());
    (filter.list.full, filter.list.page_size) = (true, Some(1_000));
    loop {
        let page = client.list_executions(&filter).await.expect("a page").value;
        for execution in page.items {
            let payload = execution.payload.expect("a payload");
            stored.insert(execution.execution_id, payload.text().to_owned());
        }
        filter.list.cursor = page.next_cursor;
        if filter.list.cursor.is_none() {
            return stored;
        }
    }
}

#[tokio::test]
async fn batched_submissions_survive_leader_kills_exactly_once() {
    let cluster = Cluster::new();
    cluster.run(&["start"]).await;
    let client = cluster.client();
    let (sent, is_over) = (Cell::new(0), Cell::new(false));
    let accepted = RefCell::new(BTreeMap::new());
    let caller = || async {
        while !is_over.get() {
            let number = sent.replace(sent.get() + 1);
            let job = COUNT.enqueue(&client, &number).await.expect("a submission");
            accepted
                .borrow_mut()
                .insert(job.id().to_owned(), number.to_string());
            // Keeps the number of executions small.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let progress = || async {
        let wanted = sent.get() + 100;
        while sent.get() < wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let kills = async {
        for _ in 0..2 {
            progress().await;
            let view = client.cluster().await.expect("the cluster").value;
            let leader = view.leader.unwrap_or(view.node).to_string();
            cluster.run(&["stop", &leader, "--signal", "KILL"]).await;
            progress().await;
            cluster.run(&["start", &leader]).await;
        }
        is_over.set(true);
    };
    tokio::join!(futures::future::join_all((0..16).map(|_| caller())), kills);
    let accepted = accepted.into_inner();
    assert_eq!(u64::try_from(accepted.len()), Ok(sent.get()));
    assert_eq!(stored(&client).await, accepted);
}
