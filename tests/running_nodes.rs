//! Tests operator tasks on running nodes: reloading secrets, and replacing a node that lost its disk.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

mod managed_schedules;
mod reloaded_settings;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::processes::{Process, TIMEOUT, free_address, punctual};

const SECRET_FILE: &str = "peer_secret_file = \"secret\"";

struct Node {
    id: u64,
    dir: tempfile::TempDir,
    api: String,
    peer: SocketAddr,
    process: Option<Process>,
}

impl Node {
    /// Starts a node. Node 1 forms a one-node cluster, and the others wait to be added.
    fn start(id: u64, protection: &str, secret: char) -> Self {
        let (dir, listen, peer) = (tempfile::tempdir(), free_address(), free_address());
        let config = format!(
            "node_id = {id}\ndata_dir = \"data\"\nlisten = \"{listen}\"\npeer_listen = \"{peer}\"\n\
             insecure_no_auth = true\njoin = {}\n{protection}\n",
            id > 1
        );
        let mut node = Self {
            id,
            dir: dir.expect("a directory"),
            api: format!("http://{listen}"),
            peer,
            process: None,
        };
        node.write("node.toml", &config);
        node.write("secret", &secret.to_string().repeat(32));
        node.serve();
        node
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).expect("a file");
    }

    fn serve(&mut self) {
        self.spawn();
        self.wait_for_log("serving");
    }

    fn spawn(&mut self) {
        self.spawn_with(&[]);
    }

    fn spawn_with(&mut self, environment: &[(&str, &str)]) {
        let log = File::create(self.dir.path().join("log")).expect("a log");
        let mut serve = punctual(&["serve", "--config", "node.toml"]);
        serve.envs(environment.iter().copied());
        let child = serve.current_dir(&self.dir).stderr(log).spawn();
        self.process = Some(Process(child.expect("the binary starts")));
    }

    fn wipe_and_restart(&mut self) {
        self.process = None;
        fs::remove_dir_all(self.dir.path().join("data")).expect("a data directory");
        self.serve();
    }

    fn hang_up(&self) {
        self.signal(Signal::SIGHUP);
    }

    fn signal(&self, signal: Signal) {
        let pid = self.process.as_ref().expect("a process").0.id();
        let pid = Pid::from_raw(pid.try_into().expect("a pid"));
        kill(pid, signal).expect("a signal");
    }

    fn wait_for_log(&self, words: &str) {
        eventually(|| {
            let log = fs::read_to_string(self.dir.path().join("log")).expect("a log");
            log.contains(words).then_some(()).ok_or(log)
        });
    }

    /// Runs a CLI command against this node. Returns stdout on success, and stderr on failure.
    fn run(&self, line: &str) -> Result<String, String> {
        let words: Vec<_> = line.split(' ').chain(["--server", &self.api]).collect();
        let output = punctual(&words).stdout(Stdio::piped()).output();
        let output = output.expect("the binary starts");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        match output.status.success() {
            true => Ok(text(output.stdout)),
            false => Err(text(output.stderr)),
        }
    }

    fn add(&self, new: &Self) -> Result<String, String> {
        let Self { id, peer, api, .. } = new;
        self.run(&format!(
            "cluster add-member --node {id} --peer {peer} --api {api}"
        ))
    }
}

fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(why) => assert!(began.elapsed() < 2 * TIMEOUT, "{why}"),
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn three_nodes(protection: &str) -> [Node; 3] {
    let nodes = [1, 2, 3].map(|id| Node::start(id, protection, 'a'));
    for new in &nodes[1..] {
        eventually(|| nodes[0].add(new));
    }
    nodes
}

#[test]
#[cfg(target_env = "gnu")]
fn an_orderly_stop_runs_no_destructors_of_libraries() {
    let mut node = Node::start(1, SECRET_FILE, 'a');
    node.process = None;
    // With this variable, glibc logs when it runs the constructors and destructors of a library.
    node.spawn_with(&[("LD_DEBUG", "libs")]);
    node.wait_for_log("calling init");
    node.wait_for_log("serving");
    node.signal(Signal::SIGTERM);
    let process = &mut node.process.as_mut().expect("a process").0;
    assert!(process.wait().expect("a status").success());
    let log = fs::read_to_string(node.dir.path().join("log")).expect("a log");
    let own = format!("{}:\t", process.id());
    let is_destructor = |line: &str| line.contains(&own) && line.contains("calling fini");
    assert!(!log.lines().any(is_destructor), "{log}");
}

#[test]
fn sighup_reloads_the_peer_secret_and_keeps_it_if_the_file_is_invalid() {
    let first = Node::start(1, SECRET_FILE, 'a');
    let second = Node::start(2, SECRET_FILE, 'b');
    eventually(|| first.run("queue list"));
    let error = first.add(&second).expect_err("the secrets differ");
    assert!(error.contains("cannot be added"), "{error}");
    second.write("secret", &"a".repeat(32));
    second.hang_up();
    second.wait_for_log("use the new peer secret");
    second.write("secret", "short");
    second.hang_up();
    second.wait_for_log("keeping the previous peer secret");
    assert_eq!(eventually(|| first.add(&second)), "node 2 is a voter\n");
}

#[test]
fn a_joined_node_that_lost_its_disk_is_replaced_automatically_and_exits_once_removed() {
    let [first, second, mut third] = three_nodes(SECRET_FILE);
    eventually(|| first.run("queue put mail --max-leased 7"));
    third.wipe_and_restart();
    third.wait_for_log("this node is now a voter");
    eventually(|| {
        let text = third.run("cluster status -o json")?;
        let status: Value = serde_json::from_str(&text).expect("JSON");
        let members = status["members"].as_array().expect("members");
        let is_new = |m: &Value| m["name"] == 3 && m["node"] != 3 && m["voter"] == true;
        let is_done = members.len() == 3 && members.iter().any(is_new);
        is_done.then_some(()).ok_or(text)
    });
    assert!(eventually(|| third.run("queue get mail -o json")).contains("\"max_leased\":7"));

    // The replacement node's stored state lists no members yet, but the node must still find out when it is removed.
    let status = eventually(|| third.run("cluster status -o json"));
    let status: Value = serde_json::from_str(&status).expect("JSON");
    for node in [&first, &second] {
        eventually(|| {
            let known = fs::read_to_string(node.dir.path().join("data/births")).expect("a file");
            known
                .contains(&status["node"].to_string())
                .then_some(())
                .ok_or(known)
        });
    }
    third.process = None;
    eventually(|| first.run(&format!("cluster remove-member {}", status["node"])));
    third.spawn();
    third.wait_for_log("this node is stopping: it was removed");
    let mut process = third.process.take().expect("a process");
    assert!(!process.0.wait().expect("an exit").success());
}

#[test]
fn adding_a_member_that_lost_its_disk_fails_and_names_the_steps() {
    let [first, second, mut third] = three_nodes("peer_port_unprotected = true");
    third.wipe_and_restart();
    let error = first.add(&third).expect_err("the node is still empty");
    assert!(error.contains("remove-member 3"), "{error}");
    assert_eq!(eventually(|| first.add(&second)), "node 2 is a voter\n");
}

#[test]
fn membership_changes_are_audited_once_with_their_actor() {
    let [first, second, mut third] = [1, 2, 3].map(|id| Node::start(id, SECRET_FILE, 'a'));
    let json = |node: &Node, line: &str| -> Result<Value, String> {
        Ok(serde_json::from_str(&node.run(&format!("{line} -o json"))?).expect("JSON"))
    };
    eventually(|| {
        let status = json(&first, "cluster status")?;
        (status["feature_level"].as_u64() >= Some(3))
            .then_some(())
            .ok_or(status.to_string())
    });
    // A replacement's random id is shown as "new".
    let wait_for = |wanted: &[&str]| {
        eventually(|| {
            let records = json(&second, "audit list --object member")?;
            let line = |record: &Value| {
                let text = |field: &str| record[field].as_str().expect("text").to_owned();
                let id = Some(text("id"))
                    .filter(|id| id.len() == 1)
                    .unwrap_or("new".into());
                format!("{} {} {id}", text("actor"), text("action"))
            };
            let mut lines: Vec<_> = records["items"]
                .as_array()
                .expect("items")
                .iter()
                .map(line)
                .collect();
            let mut wanted = wanted.to_vec();
            lines.sort();
            wanted.sort_unstable();
            (lines == wanted).then_some(()).ok_or(format!("{lines:?}"))
        });
    };
    eventually(|| first.add(&second));
    eventually(|| first.add(&third));
    let mut wanted = vec![
        "anonymous member.add 2",
        "anonymous member.promote 2",
        "anonymous member.add 3",
        "anonymous member.promote 3",
    ];
    wait_for(&wanted);
    third.wipe_and_restart();
    wanted.extend([
        "leader member.add new",
        "leader member.promote new",
        "leader member.remove 3",
    ]);
    wait_for(&wanted);
    eventually(|| second.run("cluster remove-member 1"));
    wanted.push("anonymous member.remove 1");
    wait_for(&wanted);
}

#[test]
fn the_last_node_reports_the_lost_majority_and_can_be_restored() {
    let [mut first, second, third] = three_nodes(SECRET_FILE);
    eventually(|| first.run("queue put precious"));
    eventually(|| first.run("queue get precious"));
    drop((second, third));
    eventually(|| {
        let curl = std::process::Command::new("curl")
            .args(["-s", &format!("{}/metrics", first.api)])
            .output();
        let text = String::from_utf8(curl.expect("curl starts").stdout).expect("text");
        text.contains("\npunctual_raft_has_leader 0")
            .then_some(())
            .ok_or(text)
    });
    let dir = first.dir.path().display().to_string();
    first
        .run(&format!("backup create {dir}/rescue --stale"))
        .expect("a backup");
    let error = first
        .run(&format!("backup verify {dir}/data"))
        .expect_err("the node runs");
    assert!(error.contains("stop it first"), "{error}");

    // After a crash, the new queue exists only in the Raft log, not in the flushed state.
    first.process = None;
    fs::rename(format!("{dir}/data"), format!("{dir}/old")).expect("a data directory");
    let restore = format!("backup restore {dir}/old --dev --data-dir {dir}/data");
    first.run(&restore).expect("a restore");
    first.serve();
    eventually(|| first.run("queue get precious"));
}
