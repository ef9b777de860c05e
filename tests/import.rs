//! Tests importing other schedulers' jobs into a real node, and running them with a real worker.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::processes::{Process, TIMEOUT, free_address, punctual};
use crate::skip;

struct Node {
    _server: Option<Process>,
    listen: String,
    directory: tempfile::TempDir,
}

impl Node {
    /// Starts a node with a manual clock, so that nothing fires or expires by itself.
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
            assert!(began.elapsed() < TIMEOUT, "{line}: {answer}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path().join(file), text).expect("a file");
    }

    fn import(&self, source: &str, file: &str, text: &str) -> Value {
        self.write(file, text);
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
fn every_source_is_imported_once_and_pruned_but_not_after_a_failed_export() {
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
fn cronjobs_can_be_imported_by_name_and_again_after_they_are_suspended() {
    let node = Node::start();
    let text = include_str!("fixtures/import/chart.yaml");
    let suspended = text.replace("suspend: false", "suspend: true");
    let first = node.import("kubernetes", "file", text);
    let get = format!(
        "schedule get {}",
        of_jobs(&first, "/schedule/schedule_id")[0]
    );
    let copied = node.ask(&get);

    let by_name = "kubernetes --by-name --keep-active";
    for outcome in ["updated", "unchanged"] {
        let done = node.import(by_name, "file", &suspended);
        assert_eq!(of_jobs(&done, "/outcome"), [outcome]);
    }
    let named = node.ask(&get);
    assert_eq!(named["status"]["state"], "active");
    assert_eq!(
        named["payload"],
        json!({"namespace": "billing", "cronjob": "invoices"})
    );
    assert_eq!(named["retry"]["max_attempts"], 100);
    assert_eq!(named["retry"]["max_lease_losses"], 100);
    assert_eq!(named["timeouts"]["total"], Value::Null);

    node.import("kubernetes", "file", text);
    let again = node.ask(&get);
    for field in ["payload", "retry", "timeouts"] {
        assert_eq!(again[field], copied[field]);
    }

    let exported = include_str!("fixtures/import/kubectl-get.yaml");
    let done = node.import(by_name, "file", exported);
    let left_out = done["files"][0]["left_out"].to_string();
    assert!(left_out.starts_with('[') && !left_out.contains("no effect"));

    // A CronJob that was suspended from the start must not begin to run.
    let unused = suspended.replace("name: invoices", "name: unused");
    for _ in 0..2 {
        let done = node.import(by_name, "file", &unused);
        let id = of_jobs(&done, "/schedule/schedule_id")[0];
        assert_eq!(
            node.ask(&format!("schedule get {id}"))["status"]["state"],
            "paused"
        );
    }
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

#[test]
fn a_crontab_takes_over_the_schedules_of_an_import_without_origins() {
    let node = Node::start();
    for (id, queue, shell) in [
        ("old-backup", "default", "/bin/backup"),
        ("of-another-file", "default", "/bin/other"),
        ("of-another-machine", "web2", "/bin/report"),
    ] {
        let old = json!({"kind": "command", "queue": queue, "labels": {"source": "crontab"},
            "payload": {"shell": shell, "env": {}}, "rule": {"cron": "0 3 * * *", "time_zone": "UTC"}});
        node.write("old.json", &old.to_string());
        node.ask(&format!("schedule put {id} --file old.json"));
    }
    let crontab = "0 3 * * * /bin/backup\n0 3 * * * /bin/report\n";
    let import = || node.import("crontab --time-zone UTC --user ann", "tab", crontab);
    let first = import();
    assert_eq!(of_jobs(&first, "/outcome"), ["updated", "created"]);
    assert!(
        first["jobs"][1]["notes"]
            .to_string()
            .contains("of-another-machine")
    );
    let second = import();
    assert_eq!(of_jobs(&second, "/outcome"), ["unchanged", "unchanged"]);
    assert_eq!(of_jobs(&second, "/schedule/schedule_id")[0], "old-backup");
    assert_eq!(
        node.ask("schedule list")["items"]
            .as_array()
            .expect("items")
            .len(),
        4
    );
}

#[test]
fn an_exported_payload_is_adopted_unchanged() {
    let node = Node::start();
    let long = "k".repeat(1_500);
    let deep = (0..63).fold(json!(1), |inner, _| json!({"a": inner}));
    let payload = json!({
        "<<": {"a": 1}, &long: {&long: 1}, "list": [{&long: 1, "<<": 2}], "deep": deep,
        "text": "\u{7f}\u{85}\u{2028}\u{feff}\u{ffff}", "": null,
    });
    node.write("payload.json", &format!("\u{feff}{payload}\r\n"));
    node.ask("schedule put a --cron @daily --payload-file payload.json");
    for line in ["export out", "adopt out -c all"] {
        let status = node.command(line).status().expect("the binary starts");
        assert!(status.success(), "{line}");
    }
    assert_eq!(node.ask("schedule get a")["payload"], payload);
}

#[test]
fn keys_are_exported_without_a_token_and_never_share_a_file() {
    let node = Node::start();
    for key in ["db", "DB"] {
        node.ask(&format!("key put {key} --max-leased 1"));
    }
    let files = node.ask("export out --all-settings")["files"].take();
    assert_eq!(files[0], "out/concurrencykey/default/DB.yaml");
    let second = files[1].as_str().expect("a second file");
    assert!(second.contains("/db.key-"), "{second}");
    assert_eq!(node.ask("adopt out -c all")["change_count"], 2);
}

#[test]
fn holiday_files_and_audit_exports_are_read_as_windows_saves_them() {
    let node = Node::start();
    let save =
        |file, text: &str| node.write(file, &format!("\u{feff}{text}\n\n").replace('\n', "\r\n"));
    save(
        "days.ics",
        "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20321224\nEND:VEVENT\nEND:VCALENDAR",
    );
    let calendar = node.ask("calendar put days --file days.ics --exclude 2032-12-31");
    assert_eq!(
        calendar["exclude_dates"],
        json!(["2032-12-24", "2032-12-31"])
    );
    let export = node.command("audit export").stdout(Stdio::piped()).output();
    save(
        "audit.jsonl",
        &String::from_utf8_lossy(&export.expect("the binary starts").stdout),
    );
    let report = node.ask("audit verify --file audit.jsonl");
    assert!(
        report["problems"] == json!([]) && report["records"] != 0,
        "{report}"
    );
}

#[test]
fn importing_again_keeps_the_settings_that_the_file_cannot_express() {
    let node = Node::start();
    for (source, text) in [
        ("crontab --time-zone UTC", "0 2 * * * /bin/backup\n"),
        (
            "systemd --time-zone UTC",
            include_str!("fixtures/import/systemctl-cat.txt"),
        ),
        ("kubernetes", include_str!("fixtures/import/chart.yaml")),
        (
            "eventbridge",
            include_str!("fixtures/import/get-schedule.json"),
        ),
    ] {
        let first = node.import(source, "file", text);
        let id = of_jobs(&first, "/schedule/schedule_id")[0];
        let edited = node.ask(&format!(
            "schedule set {id} --attempt-timeout 1m --priority 8 --label team=db --notify-on failed --notify-queue alerts"
        ));
        assert_eq!(edited["priority"], 8, "{source}");
        let second = node.import(source, "file", text);
        assert_eq!(of_jobs(&second, "/outcome")[0], "unchanged", "{second}");
    }
}

#[test]
fn a_named_line_keeps_its_settings_and_never_takes_another_schedule() {
    let node = Node::start();
    let import = |text: &str| {
        node.write("tab", text);
        node.ask("import crontab tab --time-zone UTC --apply")
    };
    let first = import("RANDOM_DELAY=5\n0 2 * * * /bin/backup\n");
    let id = of_jobs(&first, "/schedule/schedule_id")[0];
    let mut payload = first["jobs"][0]["schedule"]["payload"].clone();
    payload["directory"] = json!("/srv");
    payload["secrets"] = json!({"PASSWORD": "db"});
    let requires = json!({"command-directory": "yes", "command-secrets": "yes"});
    let edit = json!({"payload": payload, "requires": requires, "overlap": {"policy": "skip"},
        "timeouts": {"start": "20h"}, "description": "0 2 * * * /bin/backup"});
    node.write("edit.json", &edit.to_string());
    node.ask(&format!("schedule set {id} --file edit.json"));
    node.ask(&format!("schedule pause {id}"));
    for (line, outcome) in [
        ("0 2 * * * /bin/backup", "renamed"),
        ("0 3 * * * /bin/dump", "updated"),
    ] {
        let done = import(&format!("# punctual: name=backup\n{line}\n"));
        assert_eq!(of_jobs(&done, "/outcome"), [outcome], "{done}");
    }
    assert!(node.ask(&format!("schedule get {id}")).is_null());
    let named = node.ask("schedule get backup");
    (payload["shell"], payload["env"]) = (json!("/bin/dump"), json!({}));
    assert_eq!(
        (&named["payload"], &named["requires"]),
        (&payload, &requires)
    );
    assert_eq!(named["overlap"]["policy"], "skip");
    assert_eq!(named["timeouts"]["start"], "20h");
    assert_eq!(named["status"]["state"], "paused");
    assert_ne!(named["rule"]["jitter"], "5m");
    assert_eq!(named["description"].as_str().unwrap_or_default(), "");

    node.ask("schedule put mine --every 1h");
    assert!(import("# punctual: name=mine\n0 4 * * * /bin/x\n").is_null());
    assert_eq!(node.ask("schedule get mine")["rule"]["every"], "1h");
}

#[test]
fn an_import_reports_managed_schedules_and_syncs_the_others() {
    let node = Node::start();
    let named =
        |name: &str, hour: u8| format!("# punctual: name={name}\n0 {hour} * * * /bin/{name}\n");
    let import = |text: String| node.import("crontab --time-zone UTC", "tab", &text);
    let managed = named("edited", 1) + "0 1 * * * /bin/renamed\n";
    import(managed.clone());
    node.ask("export jobs");
    assert_eq!(node.ask("adopt jobs -c ops")["status"], "succeeded");
    import(managed + &named("gone", 5));
    assert!(node.ask("schedule get gone").is_object());

    let done = import(named("edited", 2) + &named("renamed", 1) + &named("new", 3));
    let managed = "managed_by_manifest";
    assert_eq!(of_jobs(&done, "/problem/code"), [managed, managed, ""]);
    let exists = |name| node.ask(&format!("schedule get {name}")).is_object();
    assert_eq!(["new", "renamed", "gone"].map(exists), [true, false, false]);
    let mut again = node.command("import crontab tab --time-zone UTC --origin o --apply");
    assert!(!again.output().expect("the binary starts").status.success());
}

#[test]
fn the_file_past_the_limit_rejects_the_import() {
    let directory = tempfile::tempdir().expect("a directory");
    for number in 0..=10_000 {
        std::fs::write(directory.path().join(format!("f{number}")), "").expect("a file");
    }
    let mut import = punctual(&["import", "crontab", ".", "--time-zone", "UTC"]);
    let done = import.current_dir(&directory).output().expect("it starts");
    let error = String::from_utf8_lossy(&done.stderr);
    assert!(
        !done.status.success() && error.contains("more than 10000 files"),
        "{error}"
    );
}
