//! Tests changing settings and triggering schedules from the command line, against a real node that requires tokens.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

struct Node {
    _process: Process,
    _dir: tempfile::TempDir,
    url: String,
    token: String,
}

impl Node {
    fn start() -> Self {
        let (dir, listen) = (tempfile::tempdir().expect("a directory"), free_address());
        let token = format!("punctual_{}", "7".repeat(64));
        let config = format!(
            "node_id = 1\ndata_dir = \"data\"\nlisten = \"{listen}\"\nadmin_token_file = \"token\"\n"
        );
        fs::write(dir.path().join("node.toml"), config).expect("a file");
        fs::write(dir.path().join("token"), &token).expect("a file");
        let mut serve = punctual(&["serve", "--config", "node.toml"]);
        let child = serve.current_dir(&dir).stderr(Stdio::null()).spawn();
        let node = Self {
            _process: Process(child.expect("the binary starts")),
            _dir: dir,
            url: format!("http://{listen}"),
            token,
        };
        let began = std::time::Instant::now();
        while node.run("queue list").0 != Some(0) {
            assert!(began.elapsed() < TIMEOUT, "the node does not start");
        }
        node
    }

    fn command(&self, line: &str) -> Command {
        let mut command = punctual(&line.split(' ').collect::<Vec<_>>());
        command
            .env("PUNCTUAL_SERVER", &self.url)
            .env("PUNCTUAL_TOKEN", &self.token)
            .env_remove("PUNCTUAL_TENANT");
        command
    }

    /// Runs a CLI command. Returns its exit code, and its stdout followed by its stderr.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let output = self.command(line).stdout(Stdio::piped()).output();
        let output = output.expect("the binary starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code(), text.expect("text"))
    }

    fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line);
        assert_eq!(code, Some(0), "{line}\n{text}");
        text
    }

    fn json(&self, line: &str) -> Value {
        let output = self
            .command(line)
            .args(["-o", "json"])
            .stdout(Stdio::piped())
            .output();
        serde_json::from_slice(&output.expect("the binary starts").stdout).expect("JSON")
    }
}

#[test]
fn set_keeps_other_settings_and_put_prints_what_it_resets() {
    let node = Node::start();
    node.ok("queue put pay --allowed-tenants billing --max-leased 5");
    let dry = node.ok("queue put pay --ageing 1m --dry-run");
    let expected = "updated pay (dry run: nothing was changed)\n  ageing: none → 1m\n  \
                    allowed_tenants: [\"billing\"] → none\n  max_leased: 5 → none\n";
    assert_eq!(dry, expected);
    let set = node.ok("queue set pay --ageing 2m --unset max_leased");
    assert_eq!(
        set,
        "updated pay\n  ageing: none → 2m\n  max_leased: 5 → none\n"
    );
    assert_eq!(
        node.json("queue get pay")["allowed_tenants"],
        json!(["billing"])
    );

    node.ok("tenant put acme --weight 3 --max-leased 5");
    assert!(
        node.ok("tenant put acme --dry-run")
            .contains("weight: 3 → 1")
    );
    let set = node.ok("tenant set acme --keep-succeeded 14d");
    assert_eq!(set, "updated acme\n  retention.succeeded: none → 14d\n");

    for object in ["key put db", "throttle put queue pay"] {
        node.ok(&format!("{object} --max-leased 2"));
        let dry = node.ok(&format!("{object} --rate 1/1s --dry-run"));
        assert!(dry.contains("max_leased: 2 → none"), "{dry}");
        assert!(
            node.ok(&format!("{object} --max-leased 3"))
                .contains("max_leased: 2 → 3")
        );
    }
    node.ok("calendar put bank --description holidays");
    let dry = node.ok("calendar put bank --dry-run");
    assert!(dry.contains("description: holidays → "), "{dry}");
    node.ok("circuit-breaker put queue pay --max-failed 80");
    assert!(
        node.ok("brake put queue pay --dry-run")
            .contains("max_failed: 80 → ")
    );

    for (line, code, words) in [
        ("queue set pay", 2, "nothing to change"),
        ("queue set pay --unset max_lesed", 2, "no such setting"),
        ("queue set absent --max-leased 1", 3, "queue_not_found"),
        (
            "tenant set acme --weight 2 --if-revision 1.0",
            4,
            "revision",
        ),
    ] {
        let (exit, text) = node.run(line);
        assert!(
            exit == Some(code) && text.contains(words),
            "{line}: {exit:?} {text}"
        );
    }
}

#[test]
fn concurrent_sets_lose_no_change() {
    let node = Node::start();
    node.ok("queue put shared");
    let start = |n| {
        node.command(&format!("queue set shared --weight t{n}={n}"))
            .spawn()
    };
    let writers: Vec<_> = (1..=8).map(start).collect();
    for writer in writers {
        assert!(
            writer
                .expect("the binary starts")
                .wait()
                .expect("it ends")
                .success()
        );
    }
    let weights = &node.json("queue get shared")["weights"];
    assert!((1..=8).all(|n| weights[format!("t{n}")] == n), "{weights}");
}

#[test]
fn a_token_with_one_tenant_selects_it_and_cannot_rewrite_a_shared_queue() {
    let mut node = Node::start();
    node.ok("tenant put billing");
    node.ok("queue put pay --allowed-tenants billing,default");
    node.ok("schedule put invoices --every 1d --tenant billing");
    let created = node.json("token create team --role operator --for-tenant bill*");
    node.token = created["secret"].as_str().expect("a secret").to_owned();
    assert!(node.ok("schedule list").contains("invoices"));
    assert_eq!(node.run("schedule list --tenant default").0, Some(3));
    // This token sees only its own tenant in `allowed_tenants`, so writing the queue back would drop the others.
    assert_ne!(node.run("queue set pay --max-leased 1").0, Some(0));
}

#[test]
fn trigger_waits_and_everyday_words_select_states_and_times() {
    let node = Node::start();
    node.ok("schedule put broken --every 1d --queue work --max-attempts 1");
    let mut worker = node.command("worker run --queue work -- false");
    let _worker = Process(worker.stderr(Stdio::null()).spawn().expect("a worker"));
    let (code, text) = node.run("schedule trigger broken --wait");
    assert!(code != Some(0) && text.contains("dead_lettered"), "{text}");
    assert!(node.ok("execution list --state failed").contains("broken"));
    assert!(!node.ok("execution list --state running").contains("broken"));
    assert!(
        node.ok("execution retry --state failed --dry-run")
            .contains('1')
    );
    let paused = node.json("schedule pause broken --until 2h");
    assert!(paused["status"]["paused"]["until"].is_string(), "{paused}");
}

#[test]
fn every_command_that_reads_manifests_shows_the_warnings_about_their_rules() {
    let (node, dir) = (Node::start(), tempfile::tempdir().expect("a directory"));
    let mut hours = 0..;
    for verb in ["validate", "diff -c ops", "plan -c ops", "apply -c ops"] {
        for form in ["", "-o json", "--format md"] {
            if (verb, form) == ("validate", "--format md") {
                continue;
            }
            // Use a new hour each time, because a plan warns only about what it changes. The last
            // schedule has a rare warning, which follows many about a missing time zone.
            let hour = hours.next().expect("an hour");
            let manifests = (0..=120).map(|n| {
                let cron = format!("0 {hour} {}", if n == 120 { "1-7 * MON" } else { "* * *" });
                json!({"kind": "Schedule", "name": format!("default/s{n}"), "spec": {"rule": {"cron": cron}}})
            });
            let file = dir.path().join("jobs.json");
            fs::write(file, Value::from_iter(manifests).to_string()).expect("a file");
            let line = format!("{verb} {form} --server {}", node.url);
            let mut command = punctual(&Vec::from_iter(line.split_whitespace()));
            let ended = command
                .arg(dir.path())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .env("PUNCTUAL_TOKEN", &node.token)
                .output()
                .expect("the binary runs");
            let shown = String::from_utf8_lossy(if form.is_empty() {
                &ended.stderr
            } else {
                &ended.stdout
            });
            for part in ["default/s120: ", "day_match", "and 115 more"] {
                assert!(shown.contains(part), "{line}: {ended:?}");
            }
        }
    }
}

#[test]
fn external_jobs_and_stored_plans_show_the_warnings_about_their_rules() {
    let (node, dir) = (Node::start(), tempfile::tempdir().expect("a directory"));
    let run = |line: &str| -> Value {
        let line = format!("{line} -o json --server {}", node.url);
        let ended = punctual(&Vec::from_iter(line.split_whitespace()))
            .current_dir(dir.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .env("PUNCTUAL_TOKEN", &node.token)
            .output()
            .expect("the binary runs");
        serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
    };
    let cron = "0 9 1-7 * MON";
    let manifests = json!([
        {"kind": "Provider", "name": "host", "spec": {"type": "crontab"}},
        {"kind": "Schedule", "name": "default/here", "spec": {"rule": {"cron": cron, "time_zone": "UTC"}}},
        {"kind": "Schedule", "name": "default/there", "provider": "host",
         "spec": {"cron": cron, "user": "root", "command": "true"}},
    ]);
    fs::write(dir.path().join("jobs.json"), manifests.to_string()).expect("a file");
    let plan = run("plan . -c ops");
    let hash = plan["plan_hash"].as_str().expect("a hash");
    let applied = run(&format!("apply --plan {hash} --wait 0s"));
    for shown in [run("validate ."), plan, applied] {
        let warnings = shown["warnings"].to_string();
        for part in [
            "default/here: both day",
            "default/there: both day",
            "provider `native`",
        ] {
            assert!(warnings.contains(part), "{shown}");
        }
        assert!(!warnings.contains("time_zone"), "{shown}");
    }
}
