//! Tests `punctual cron` with real processes. Most jobs are due in a distant year, and the tests trigger them.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::processes::{Process, TIMEOUT, free_address, punctual};

struct Machine {
    directory: tempfile::TempDir,
    listen: String,
    disk_reserve: Option<&'static str>,
}

fn job(name: &str, command: &str) -> String {
    format!("# punctual: name={name}\n0 0 0 1 1 * 2099 {command}\n")
}

fn terminate(process: &Process) {
    kill(Pid::from_raw(process.0.id().cast_signed()), Signal::SIGTERM).expect("a signal");
}

impl Machine {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().expect("a directory"),
            listen: free_address().to_string(),
            disk_reserve: None,
        }
    }

    fn write(&self, file: &str, text: &str) {
        let draft = self.directory.path().join("draft");
        fs::write(&draft, text).expect("a file");
        fs::rename(draft, self.directory.path().join(file)).expect("a rename");
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = punctual(&line.split(' ').collect::<Vec<_>>());
        command
            .args(["--timeout", "60s"])
            .current_dir(&self.directory)
            .env("PUNCTUAL_SERVER", format!("http://{}", self.listen))
            .env("PUNCTUAL_TOKEN", self.read("data/admin-token"));
        command
    }

    /// Starts `punctual cron`, and waits until it has printed `ready`. All processes write to the file `log`.
    fn cron(&self, arguments: &str, ready: &str) -> Process {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.directory.path().join("log"))
            .expect("a file");
        let mut command = self.command(&format!("cron {arguments}"));
        command
            .envs([
                ("INHERITED", "yes"),
                ("SHELL", "/bin/false"),
                ("TZ", "UTC"),
                ("PUNCTUAL_INSECURE_NO_AUTH", "true"),
            ])
            .envs(self.disk_reserve.map(|it| ("PUNCTUAL_DISK_RESERVE", it)))
            .stdout(log.try_clone().expect("a file"))
            .stderr(log);
        self.printing(ready, || {
            Process(command.spawn().expect("the binary starts"))
        })
    }

    fn embedded(&self, flags: &str) -> Process {
        self.cron(
            &format!("tab --data-dir data --listen {}{flags}", self.listen),
            "loaded",
        )
    }

    fn ask(&self, line: &str) -> Value {
        let done = self
            .command(line)
            .args(["-o", "json"])
            .stdout(Stdio::piped())
            .output();
        let text = done.expect("the binary starts").stdout;
        let values = serde_json::Deserializer::from_slice(&text).into_iter();
        values.map_while(Result::ok).last().unwrap_or_default()
    }

    fn until(&self, what: &str, mut is_done: impl FnMut() -> bool) {
        let began = Instant::now();
        while !is_done() {
            assert!(
                began.elapsed() < TIMEOUT,
                "no {what} in:\n{}",
                self.read("log")
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Runs `action`, and waits until the log has `text` once more.
    fn printing<T>(&self, text: &str, action: impl FnOnce() -> T) -> T {
        let count = || self.read("log").matches(text).count();
        let before = count();
        let result = action();
        self.until(text, || count() > before);
        result
    }

    fn names(&self) -> Vec<Value> {
        let page = self.ask("schedule list");
        let items = page["items"].as_array().expect("a list").iter();
        items.map(|it| it["schedule_id"].clone()).collect()
    }
}

#[test]
fn only_the_file_decides_what_runs_and_a_broken_file_changes_nothing() {
    let machine = Machine::new();
    machine.write(
        "tab",
        &(job("a", "echo $INHERITED $LATE $(ls tab) 5%") + "LATE=private\n"),
    );
    let _cron = machine.embedded("");
    machine.printing("yes private tab 5%", || {
        machine.ask("schedule trigger a --wait")
    });
    assert!(
        !machine
            .ask("schedule get a")
            .to_string()
            .contains("private")
    );
    let anonymous = machine
        .command("schedule list")
        .env_remove("PUNCTUAL_TOKEN")
        .output();
    assert!(String::from_utf8_lossy(&anonymous.expect("output").stderr).contains("401"));
    assert!(!machine.read("log").contains("#token="));
    for request in [
        "schedule trigger a",
        "execution submit --queue crontab --kind command",
    ] {
        let run = machine.ask(&format!(
            r#"{request} --wait --payload {{"shell":"id>other"}}"#
        ));
        assert!(run.to_string().contains("NotInCrontab"), "{run}");
    }
    assert_eq!(machine.read("other"), "");

    machine.ask("schedule set a --attempt-timeout 1h");
    machine.printing("tab line 3: minute", || {
        machine.write("tab", &(job("b", "true") + "61 * * * * x\n"))
    });
    machine.printing("is empty", || machine.write("tab", ""));
    machine.ask("schedule set a --directory /elsewhere");
    assert_eq!(machine.names(), ["a"]);
    machine.printing("yes private", || machine.ask("schedule trigger a --wait"));
    machine.printing("loaded", || machine.write("tab", &job("a", "echo edited")));
    machine.printing("edited", || machine.ask("schedule trigger a --wait"));
    assert_eq!(machine.ask("schedule get a")["timeouts"]["attempt"], "1h");
    machine.printing("loaded", || machine.ask("schedule delete a"));
    assert_eq!(machine.names(), ["a"]);
}

#[test]
fn a_job_that_fails_during_the_drain_is_recorded_and_reported() {
    let machine = Machine::new();
    let hook = TcpListener::bind("127.0.0.1:0").expect("a port");
    let notify = format!(
        " --notify http://{}/",
        hook.local_addr().expect("an address")
    );
    let receiver =
        std::thread::spawn(move || crate::http_jobs::serve_request(&hook.accept().ok()?.0));
    machine.write(
        "tab",
        &job(
            "a",
            "until [ -e go ]; do sleep 0.1; done; echo disk full; exit 3",
        ),
    );
    let mut cron = machine.embedded(&notify);
    machine.printing("started", || machine.ask("schedule trigger a"));
    machine.printing("draining", || terminate(&cron));
    machine.write("go", "");
    machine.until("exit", || cron.0.try_wait().expect("a status").is_some());
    assert!(cron.0.wait().expect("a status").success());

    let _again = machine.embedded(" --overlapping");
    machine.until("notification", || receiver.is_finished());
    let (_, body) = receiver.join().expect("no panic").expect("a request");
    assert!(body.contains("disk full"), "{body}");
    let schedule = machine.ask("schedule get a");
    assert_eq!(schedule["status"]["totals"]["dead_lettered"], 1);
    assert_eq!(schedule["overlap"]["policy"], "allow");
    assert!(schedule["notify"]["on"].is_null(), "{schedule}");
}

#[test]
fn replicas_share_runs_and_an_old_one_restores_no_old_lines() {
    let machine = Machine::new();
    machine.write("tab", "");
    let _cluster = machine.embedded("");
    let token = machine
        .ask("token create shop --role producer --role worker --payloads --for-tenant default --for-queue crontab-shop");
    machine.write("token", token["secret"].as_str().expect("a token"));
    let tick =
        "# punctual: name=tick\n* * * * * * * echo $PUNCTUAL_NOMINAL_AT $PUNCTUAL_TOKEN >> ticks\n";
    machine.write("old", &(job("gone", "true") + tick));
    machine.write("new", &(job("added", "echo only new") + tick));
    let replica =
        |file, ready| machine.cron(&format!("{file} --name shop --token-file token"), ready);
    let _replicas = [
        replica("old", "loaded"),
        replica("new", "loaded"),
        replica("old", "a newer version"),
    ];
    assert_eq!(machine.names(), ["added", "tick"]);
    machine.printing("only new", || machine.ask("schedule trigger added"));
    let before = machine.read("ticks").lines().count();
    machine.until("ticks", || {
        machine.read("ticks").lines().count() >= before + 2
    });
    let ticks = machine.read("ticks");
    assert!(
        ticks.lines().is_sorted_by(|a, b| a < b) && !ticks.contains("punctual_"),
        "{ticks}"
    );
}

#[test]
fn a_signal_while_the_node_starts_is_a_clean_exit() {
    let machine = Machine::new();
    machine.write("tab", "");
    let line = format!(
        "cron tab --time-zone UTC --data-dir data --listen {}",
        machine.listen
    );
    let mut cron = Process(machine.command(&line).spawn().expect("the binary starts"));
    machine.until("lock file", || !machine.read("data/LOCK").is_empty());
    terminate(&cron);
    assert!(cron.0.wait().expect("a status").success());
}

#[test]
fn only_jobs_without_cron_tz_need_the_machines_zone() {
    let machine = Machine::new();
    for (first_line, is_valid) in [("CRON_TZ=Asia/Tokyo", true), ("", false)] {
        machine.write("tab", &format!("{first_line}\n0 2 * * * true\n"));
        let mut command = machine.command("cron tab --test");
        command.env("TZ", "CST-8").stderr(Stdio::piped());
        let done = command.output().expect("the binary starts");
        let errors = String::from_utf8_lossy(&done.stderr);
        assert_eq!(done.status.success(), is_valid, "{errors}");
        assert_eq!(errors.contains("TZ=CST-8"), !is_valid, "{errors}");
    }
}

impl Machine {
    fn is_ready(&self) -> bool {
        use std::io::{Read, Write};
        let mut stream = std::net::TcpStream::connect(&self.listen).expect("a connection");
        let request = b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request).expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response.starts_with("HTTP/1.1 200")
    }
}

#[test]
fn reboot_jobs_run_once_per_start_and_a_killed_run_blocks_nothing() {
    let machine = Machine::new();
    let tab =
        "# punctual: name=boot\n@reboot echo x >> boots; until [ -e go ]; do sleep 0.1; done\n";
    machine.write("tab", tab);
    let mut killed = machine.embedded("");
    machine.until("first run", || machine.read("boots") == "x\n");
    killed.0.kill().expect("a signal");
    let _cron = machine.printing("boot (line 2) failed", || machine.embedded(""));
    machine.until("second run", || machine.read("boots") == "x\nx\n");
    machine.printing("ended ", || machine.write("go", ""));
    let edited = format!("{tab}@reboot echo y >> boots\n{}", job("a", "true"));
    machine.printing("loaded 3", || machine.write("tab", &edited));
    machine.ask("schedule trigger a --wait");
    assert_eq!(machine.read("boots"), "x\nx\n");
    let replica = machine
        .command("cron tab --test --time-zone UTC --name shop")
        .output();
    assert_eq!(replica.expect("the binary starts").status.code(), Some(2));
}

#[test]
fn a_quiet_runner_reports_skips_failures_a_rejected_file_and_its_shutdown() {
    let machine = Machine::new();
    let hook = TcpListener::bind("127.0.0.1:0").expect("a port");
    let flags = format!(
        " --quiet --notify-problems --notify http://{}/",
        hook.local_addr().expect("an address")
    );
    let receiver = std::thread::spawn(move || {
        let mut requests = hook
            .incoming()
            .filter_map(|it| crate::http_jobs::serve_request(&it.ok()?));
        requests.find(|(_, body)| body.contains("tab line 1: minute"))
    });
    machine.write("tab", "# punctual: name=a\n* * * * * * * echo > began; until [ -e go ]; do sleep 0.1; done; exit 3\n");
    let cron = machine.embedded(&flags);
    machine.write("tab", "61 * * * * x\n");
    machine.until("alert", || receiver.is_finished());
    machine.until("skip", || {
        machine.read("log").contains("a (line 2) skipped")
    });
    machine.until("readiness", || {
        machine.is_ready() && !machine.read("began").is_empty()
    });
    assert!(machine.ask("problem list").to_string().contains("rejected"));
    assert!(
        machine
            .ask("tenant notify default")
            .to_string()
            .contains("recommended")
    );
    let edited = machine.ask("schedule set a --concurrency-key db");
    assert!(
        edited.to_string().contains("short_start_timeout"),
        "{edited}"
    );
    machine.printing("the shutdown waits for 1 job", || terminate(&cron));
    machine.until("failed readiness", || !machine.is_ready());
    machine.printing("a (line 2) failed: exit status 3", || {
        machine.write("go", "")
    });
}

#[test]
fn a_suggested_command_reaches_the_embedded_node() {
    let machine = Machine::new();
    machine.write("tab", "# punctual: name=a\n* * * * * * * true\n");
    let _cron = machine.embedded("");
    machine.ask("key put db --max-leased 0");
    machine.ask("schedule set a --concurrency-key db --start-timeout 1s");
    let suggested = || {
        let log = machine.read("log");
        let (_, rest) = log.split_once("wait longer, run `punctual ")?;
        Some(rest.split_once('`')?.0.replace("DURATION", "7h"))
    };
    machine.until("suggestion", || suggested().is_some());
    let line = suggested().expect("a command");
    let mut command = punctual(&Vec::from_iter(line.split(' ')));
    command.envs([
        ("PUNCTUAL_SERVER", "unset://"),
        ("PUNCTUAL_TENANT", "other"),
    ]);
    assert!(command.status().expect("it starts").success(), "{line}");
    assert_eq!(machine.ask("schedule get a")["timeouts"]["start"], "7h");
}

#[test]
fn the_test_flag_warns_about_rules_and_user_columns() {
    let machine = Machine::new();
    machine.write("tab", "* 2 * * * root backup\n");
    let mut command = machine.command("cron tab --test --time-zone UTC");
    let done = command
        .stderr(Stdio::piped())
        .output()
        .expect("the binary starts");
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{errors}");
    assert_eq!(errors.matches("tab line 1: warning").count(), 2, "{errors}");
}

#[test]
fn an_edited_command_runs_on_a_low_disk() {
    let mut machine = Machine::new();
    machine.write("tab", "* * * * * * * true\n0 0 1 1 * false\n0 0 2 1 * id\n");
    let mut first = machine.embedded("");
    terminate(&first);
    first.0.wait().expect("an exit");
    machine.disk_reserve = Some("1024GiB");
    machine.write(
        "tab",
        "* * * * * * * echo >> edited\n0 0 3 1 * id\n0 0 4 1 * id\n",
    );
    let _second = machine.embedded("");
    machine.until("run", || !machine.read("edited").is_empty());
    assert_eq!(machine.names().len(), 2);
    let log = machine.read("log");
    for text in [
        "line 1 (runs at the times of true-",
        "times of id-",
        "(does not run)",
    ] {
        assert!(log.contains(text), "{log}");
    }
}

#[test]
fn on_a_low_disk_only_new_replicas_run_an_edited_command() {
    let mut machine = Machine::new();
    let line = |word| format!("* * * * * * * echo {word} >> runs\n");
    machine.write("tab", "");
    machine.write("old", &line("old"));
    let mut cluster = machine.embedded("");
    let _old = machine.cron("old --name shop", "loaded");
    terminate(&cluster);
    cluster.0.wait().expect("an exit");
    machine.disk_reserve = Some("1024GiB");
    let _cluster = machine.embedded("");
    machine.write("new", &line("new"));
    let _new = machine.cron("new --name shop", "loaded");
    let _restarted = machine.cron("old --name shop", "a newer version");
    machine.until("new runs", || {
        machine.read("runs").ends_with("new\nnew\nnew\n")
    });
    let requires = || machine.ask("schedule list")["items"][0]["requires"].clone();
    assert!(requires()["crontab-version"].is_string());
    machine.printing("job(s) from new", || machine.write("new", &line("old")));
    assert!(requires()["crontab-version"].is_null());
}

#[test]
#[cfg(target_os = "linux")]
fn a_run_that_finished_before_a_crash_counts_as_succeeded() {
    let machine = Machine::new();
    machine.write(
        "tab",
        &job(
            "a",
            "echo x >> runs; until [ -e go ]; do sleep 0.1; done; echo farewell",
        ),
    );
    let mut killed = machine.embedded("");
    let run = machine.ask("schedule trigger a")["execution_id"].clone();
    machine.until("run", || machine.read("runs") == "x\n");
    let marker = format!("embedded-node\0--\0{}\0", machine.listen);
    let node = fs::read_dir("/proc")
        .expect("a directory")
        .flatten()
        .find_map(|it| {
            fs::read_to_string(it.path().join("cmdline"))
                .ok()?
                .find(&marker)?;
            it.file_name().to_str()?.parse().ok()
        });
    let node = Pid::from_raw(node.expect("the node's process"));
    kill(node, Signal::SIGSTOP).expect("a signal");
    machine.write("go", "");
    machine.until("saved outcome", || {
        let files = fs::read_dir(machine.directory.path().join("data/leases"));
        let mut files = files.into_iter().flatten().flatten();
        files.any(|it| fs::read_to_string(it.path()).is_ok_and(|text| text.contains("exit_code")))
    });
    killed.0.kill().expect("a signal");
    killed.0.wait().expect("an exit");
    kill(node, Signal::SIGKILL).expect("a signal");
    let _cron = machine.embedded("");
    let get = format!("execution get {}", run.as_str().expect("an id"));
    machine.until("end", || !machine.ask(&get)["finished_at"].is_null());
    assert_eq!(machine.ask(&get)["state"], "succeeded");
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn jobs_run_when_the_dynamic_loader_starts_the_program() {
    let maps = fs::read_to_string("/proc/self/maps").expect("a file");
    let loader = maps.split_whitespace().find(|it| it.contains("/ld-"));
    let machine = Machine::new();
    let program = machine.directory.path().join("punctual");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_punctual"), program).expect("a link");
    // As root, the worker starts this program once more to switch to the job's user.
    let user = match nix::unistd::geteuid().is_root() {
        true => "nobody".to_owned(),
        false => {
            nix::unistd::User::from_uid(nix::unistd::geteuid())
                .ok()
                .flatten()
                .expect("a user")
                .name
        }
    };
    machine.write(
        "tab",
        &format!("* * * * * * * {user} cd / && echo ran as $(id -un)\n"),
    );
    let log = File::create(machine.directory.path().join("log")).expect("a file");
    let mut command = Command::new(loader.expect("a loader"));
    command
        .args("--library-path lib ./punctual cron tab --user-column yes --time-zone UTC --data-dir data --listen".split(' '))
        .arg(&machine.listen)
        .current_dir(&machine.directory)
        .stdout(log.try_clone().expect("a file"))
        .stderr(log);
    let _cron = Process(command.spawn().expect("the loader starts"));
    machine.until("run", || {
        machine.read("log").contains(&format!("ran as {user}"))
    });
}

#[test]
fn a_manifest_keeps_its_schedules_and_the_other_lines_still_follow_the_file() {
    let machine = Machine::new();
    let unnamed = "0 0 0 1 1 * 2099 echo ran unnamed\n";
    let kept = job("edited", "echo one") + &job("removed", "true");
    machine.write("tab", &(kept + unnamed));
    let flags = " --notify http://127.0.0.1:1/hook";
    let mut cron = machine.embedded(flags);
    let before = machine.names();
    machine.ask("export jobs");
    assert_eq!(machine.ask("adopt jobs -c ops")["status"], "succeeded");
    terminate(&cron);
    cron.0.wait().expect("an exit");

    let edited = job("edited", "echo two") + &job("new", "echo ran new");
    machine.write("tab", &format!("{edited}# punctual: name=named\n{unnamed}"));
    let _cron = machine.embedded(flags);
    let mut after = machine.names();
    after.retain(|name| !before.contains(name));
    assert_eq!(after, ["new"]);
    let log = machine.read("log");
    assert!(log.contains("a manifest manages the channel"), "{log}");
    for name in before.iter().filter_map(Value::as_str) {
        let warning = format!("a manifest manages the schedule {name},");
        assert_eq!(log.matches(&warning).count(), 1, "{name}: {log}");
        if !["edited", "removed"].contains(&name) {
            machine.printing("ran unnamed", || {
                machine.ask(&format!("schedule trigger {name}"))
            });
        }
    }
    machine.printing("ran new", || machine.ask("schedule trigger new"));
}
