//! Tests `punctual worker` as a process: its signals, output, environment, warnings and systemd unit.

#![cfg(target_os = "linux")]
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::killed_worker::until;
use crate::processes::{Process, free_address, punctual};

mod finished;

struct Site {
    node: Process,
    url: String,
    dir: tempfile::TempDir,
}

fn spawn(command: &mut Command) -> Process {
    Process(command.spawn().expect("the binary starts"))
}

const WORKER: &str = "worker --host db1 --run-payload-commands --inherit-environment";
/// Also ends when a failed test removes its directory.
const WAIT: &str = "while [ -e job.json ] && [ ! -e go ]; do sleep 0.1; done";

fn signal(pid: &str, signal: Signal) {
    kill(Pid::from_raw(pid.parse().expect("a process id")), signal).expect("a signal");
}

fn is_running(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|it| !it.contains(") Z "))
}

fn wait_for_exit(pid: &str) {
    until("a process's exit", || (!is_running(pid)).then_some(()));
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let listen = free_address().to_string();
        let mut serve = punctual(&[
            "serve",
            "--dev",
            "--listen",
            &listen,
            "--log-level",
            "error",
        ]);
        let node = spawn(serve.arg("--data-dir").arg(dir.path().join("data")));
        Self {
            node,
            url: format!("http://{listen}"),
            dir,
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = punctual(&Vec::from_iter(line.split_whitespace()));
        command
            .env("PUNCTUAL_SERVER", &self.url)
            .env("STATE_DIRECTORY", self.dir.path().join("state"))
            .env("RUNTIME_DIRECTORY", self.dir.path())
            .current_dir(&self.dir);
        command
    }

    /// Repeats a command until it succeeds and prints `wanted`.
    fn shows(&self, line: &str, wanted: &str) -> String {
        until(wanted, || {
            let done = self.command(line).stdout(Stdio::piped()).output().ok()?;
            let text = String::from_utf8(done.stdout).ok()?;
            (done.status.success() && text.contains(wanted)).then_some(text)
        })
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("a file");
    }

    /// Waits until a file has a whole line.
    fn read(&self, name: &str) -> String {
        until(name, || {
            let text = std::fs::read_to_string(self.dir.path().join(name)).ok()?;
            Some(text.strip_suffix('\n')?.to_owned())
        })
    }

    fn submit(&self, id: &str, payload: &Value) {
        let job =
            json!({"execution_id": id, "kind": "command", "queue": "cron-db1", "payload": payload});
        std::fs::write(self.dir.path().join("job.json"), job.to_string()).expect("a file");
        self.shows("execution submit --file job.json", id);
    }
}

#[test]
fn ordinary_signals_and_unread_output_do_not_end_a_job() {
    let site = Site::start();
    let script = "head -c 200000 /dev/zero; head -c 200000 /dev/zero >&2; touch began; until [ -e go ]; do sleep 0.1; done";
    site.submit("job", &json!({"shell": "true"}));
    let mut command = site.command("worker --host db1 --pass-output --shell --");
    let mut worker = spawn(
        command
            .arg(script)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped()),
    );
    until("the job's start", || {
        site.dir.path().join("began").exists().then_some(())
    });
    for signal in [Signal::SIGUSR1, Signal::SIGQUIT, Signal::SIGHUP] {
        kill(Pid::from_raw(worker.0.id().cast_signed()), signal).expect("a signal");
    }
    std::fs::write(site.dir.path().join("go"), "").expect("a file");
    let shown = site.shows("execution get job", "succeeded");
    assert!(
        shown
            .lines()
            .any(|line| line.starts_with("warning") && line.ends_with("--run-payload-commands"))
    );
    drop((worker.0.stdout.take(), worker.0.stderr.take()));
    assert!(until("the worker's exit", || worker.0.try_wait().ok()?).success());
}

#[test]
fn commands_inherit_the_environment_without_secrets() {
    let site = Site::start();
    site.submit(
        "job",
        &json!({"shell": "env | grep -e COLOUR -e PUNCTUAL; ls"}),
    );
    // With `user`, these are as many labels as a worker can have.
    let labels = (0..31).map(|n| format!("--label=l{n}=x"));
    let mut command =
        site.command("worker --host db1 --run-payload-commands --inherit-environment");
    let _worker = spawn(
        command
            .args(labels)
            .env("COLOUR", "red")
            .env("PUNCTUAL_SECRET_KEY", "s3cret"),
    );
    let shown = site.shows("execution get job", "COLOUR=red");
    assert!(
        shown.contains("job.json") && !shown.contains("s3cret"),
        "{shown}"
    );
}

#[test]
fn the_packaged_worker_is_a_host_even_if_its_name_has_capitals() {
    let unit = include_str!("../config/package/punctual-cron.service");
    let setting = |start| {
        unit.lines()
            .find_map(|line| line.strip_prefix(start))
            .expect("a setting")
    };
    assert_eq!(setting("OOMPolicy="), "continue");
    let line = setting("ExecStart=/usr/bin/punctual")
        .replace("${QUEUE}", setting("Environment=QUEUE="))
        .replace("${USERS}", "*")
        .replace("%H", "DB1");
    let site = Site::start();
    for (options, host) in [("", "DB1"), ("--label host=primary", "primary")] {
        let _worker = spawn(&mut site.command(&line.replace("$OPTIONS", options)));
        let listed = site.shows("host list", host);
        assert!(
            listed.contains("cron-db1")
                && listed.contains("online")
                && listed.trim_end().ends_with(env!("CARGO_PKG_VERSION")),
            "{listed}"
        );
    }
}

#[test]
fn a_worker_whose_program_is_missing_warns_and_starts() {
    let url = format!("http://{}", free_address());
    let mut command = punctual(&["worker", "--server", &url, "-q", "q", "--", "./no-such"]);
    let mut worker = spawn(command.stderr(Stdio::piped()));
    let mut lines = BufReader::new(worker.0.stderr.take().expect("a pipe")).lines();
    for wanted in ["warning: the program \"./no-such\"", "serves q"] {
        let line = lines.next().expect("a line").expect("text");
        assert!(line.contains(wanted), "{line}");
    }
}

#[test]
fn a_background_step_can_write_after_its_job_and_its_worker_have_ended() {
    let site = Site::start();
    let step = format!(
        "printf '{{}}'; ({WAIT}; rm go; echo late; {WAIT}; head -c 200000 /dev/zero && echo > done) &"
    );
    site.submit("job", &json!({"shell": step}));
    let mut worker = spawn(
        site.command(WORKER)
            .arg("--pass-output")
            .stdout(Stdio::piped()),
    );
    site.shows("execution get job", "succeeded");
    site.write("go", "");
    let mut lines = BufReader::new(worker.0.stdout.take().expect("a pipe")).lines();
    for start in ["started", "{}", "ended", "late"] {
        let line = lines.next().expect("a line").expect("text");
        assert!(line.starts_with(start), "{line}");
    }
    signal(&worker.0.id().to_string(), Signal::SIGTERM);
    assert!(lines.next().is_none());
    site.write("go", "");
    site.read("done");
}

#[test]
fn a_stop_or_crash_reaches_commands_behind_su_but_not_detached_ones() {
    for how in [Signal::SIGTERM, Signal::SIGKILL] {
        let site = Site::start();
        // A shell under this name stands in for `su`, which needs root.
        std::os::unix::fs::symlink("/bin/sh", site.dir.path().join("su")).expect("a link");
        site.write("work", &format!("trap '' TERM; echo $$ > $1; {WAIT}"));
        let line = "setsid sh work detached & ./su -c 'setsid sh work switched; true'";
        site.submit("job", &json!({"shell": line}));
        let worker = spawn(
            site.command(WORKER)
                .args(["--drain-timeout=1ms", "--kill-after=100ms"]),
        );
        let (switched, detached) = (site.read("switched"), site.read("detached"));
        signal(&worker.0.id().to_string(), how);
        wait_for_exit(&switched);
        assert!(is_running(&detached));
    }
}

#[test]
fn a_stop_or_crash_reaches_the_background_steps_that_su_left_behind() {
    use std::os::unix::fs::PermissionsExt;
    // Only root can switch users, or signal their processes.
    if !nix::unistd::geteuid().is_root() {
        return crate::skip::skip("signalling the processes of another user, which needs root");
    }
    let steps = [
        ("su USER -c 'WORK &'", false),
        ("su USER -c 'timeout 900 WORK &'", false),
        ("su USER -c 'nohup WORK &' >/dev/null 2>&1", false),
        ("su - USER -c 'WORK &' >/dev/null 2>&1", false),
        ("su USER -c 'setsid WORK &'", true),
        ("su USER -c 'setsid -f WORK'", true),
        ("setsid sh -c 'WORK &'", true),
    ];
    let by_default = [("setsid -w su USER -c 'WORK &'", true), ("WORK &", false)];
    let of_any_job = steps[3].0;
    for (how, option, steps) in [
        (Signal::SIGTERM, Some("--stop-orphans"), &steps[..]),
        (Signal::SIGKILL, Some("--stop-orphans"), &steps[..]),
        (Signal::SIGTERM, None, &by_default[..]),
    ] {
        let site = Site::start();
        std::fs::set_permissions(&site.dir, PermissionsExt::from_mode(0o777)).expect("a mode");
        let dir = site.dir.path().display();
        let line = |step: &str, name: usize| {
            let work = format!(
                r#"sh -c "cd {dir}; echo \$\$ > {name}; while [ -e job.json ]; do sleep 1; done""#
            );
            step.replace("USER", "nobody -s /bin/sh")
                .replace("WORK", &work)
                + "\n"
        };
        let script: String = steps
            .iter()
            .enumerate()
            .map(|(at, it)| line(it.0, at))
            .collect();
        std::fs::write(site.dir.path().join("steps"), script).expect("a script");
        site.submit(
            "job",
            &json!({"shell": format!("sh steps; echo > ready; {WAIT}")}),
        );
        let worker = spawn(site.command(WORKER).args(option).args([
            "--slots=2",
            "--drain-timeout=1ms",
            "--kill-after=100ms",
        ]));
        site.read("ready");
        let pids = Vec::from_iter((0..steps.len()).map(|at| site.read(&at.to_string())));
        site.submit("other", &json!({"shell": line(of_any_job, 99)}));
        site.shows("execution get other", "succeeded");
        let of_other_job = site.read("99");
        signal(&worker.0.id().to_string(), how);
        for ((step, escapes), pid) in steps.iter().zip(&pids) {
            until(step, || (is_running(pid) == *escapes).then_some(()));
        }
        for ((step, escapes), pid) in steps.iter().zip(&pids) {
            assert_eq!(is_running(pid), *escapes, "{step}");
        }
        assert!(is_running(&of_other_job));
    }
}

#[test]
fn the_long_lease_of_a_killed_worker_ends_when_the_next_one_starts() {
    let site = Site::start();
    let start = || spawn(site.command(WORKER).arg("--survive-outage=30m"));
    site.submit(
        "job",
        &json!({"shell": format!("echo > attempt$PUNCTUAL_ATTEMPT; {WAIT}")}),
    );
    let first = start();
    site.read("attempt1");
    until("the lease file", || {
        let only_entry = |path| Some(std::fs::read_dir(path).ok()?.next()?.ok()?.path());
        let file = only_entry(only_entry(site.dir.path().join("state"))?)?;
        (file.metadata().ok()?.len() > 0).then_some(())
    });
    drop(first);
    let _second = start();
    site.read("attempt2");
    site.shows("execution get job", "lease_expired");
}

#[test]
fn a_replaced_worker_finishes_its_job_until_the_service_stops() {
    let unit = include_str!("../config/package/punctual-cron.service");
    let start = unit.lines().find_map(|it| it.strip_prefix("ExecStart="));
    assert!(unit.contains(&format!(
        " replace $MAINPID -- {}\n",
        start.expect("a setting")
    )));

    let site = Site::start();
    let socket = site.dir.path().join("notify");
    let systemd = std::os::unix::net::UnixDatagram::bind(&socket).expect("a socket");
    let line = format!(
        "{WORKER} --worker-id w --survive-outage 30m --drain-timeout 1ms --health-listen {}",
        free_address()
    );
    site.submit("long", &json!({"shell": format!("echo $$ > long; {WAIT}")}));
    let old = spawn(&mut site.command(&line));
    let long = site.read("long");
    let replace = |option: &str| {
        let mut command = site.command(&format!("worker replace {} --", old.0.id()));
        command
            .arg(env!("CARGO_BIN_EXE_punctual"))
            .args(line.split(' '))
            .arg(option);
        command
            .env("NOTIFY_SOCKET", &socket)
            .status()
            .expect("a status")
            .success()
    };
    assert!(!replace("--lease=1ms"));
    assert!(!replace(&format!("--server=http://{}", free_address())));
    assert!(replace("--quiet"));
    site.submit("next", &json!({"shell": "echo $PPID > next"}));
    let new = site.read("next");
    let has_survived = is_running(&long);
    signal(&new, Signal::SIGTERM);
    wait_for_exit(&new);
    assert!(has_survived && !is_running(&long) && !is_running(&old.0.id().to_string()));
    let mut message = [0; 64];
    let length = systemd.recv(&mut message).expect("a message");
    assert_eq!(&message[..length], format!("MAINPID={new}").as_bytes());
}

#[test]
fn a_command_worker_warns_if_its_token_serves_every_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let (listen, token) = (free_address().to_string(), dir.path().join("token"));
    std::fs::write(&token, format!("punctual_{}", "0123456789abcdef".repeat(4))).expect("a file");
    let mut serve = punctual(&["serve", "--listen", &listen]);
    serve.env("PUNCTUAL_DATA_DIR", "data");
    let site = Site {
        node: spawn(
            serve
                .env("PUNCTUAL_ADMIN_TOKEN_FILE", &token)
                .current_dir(&dir),
        ),
        url: format!("http://{listen}"),
        dir,
    };
    site.write(
        "wide",
        &site.shows(
            "--token-file token token create wide --role worker",
            "punctual_",
        ),
    );
    let log = site.dir.path().join("log");
    let file = std::fs::File::create(&log).expect("a file");
    let _worker = spawn(site.command(WORKER).arg("--token-file=wide").stderr(file));
    until("the warning", || {
        std::fs::read_to_string(&log)
            .ok()?
            .find("wide serves every tenant")
    });
}

#[test]
fn a_worker_can_be_replaced_while_its_own_server_is_down() {
    let url = format!("http://{}", free_address());
    let worker = ["worker", "-q", "q", "--", "true"];
    let old = spawn(punctual(&["--server", &url]).args(worker));
    let mut command = punctual(&["worker", "replace", &old.0.id().to_string(), "--"]);
    command
        .arg(env!("CARGO_BIN_EXE_punctual"))
        .args(worker)
        .env("PUNCTUAL_SERVER", &url);
    let mut replace = spawn(command.stderr(Stdio::piped()));
    let errors = BufReader::new(replace.0.stderr.take().expect("a pipe"));
    assert!(replace.0.wait().expect("a status").success());
    let new = errors
        .lines()
        .map_while(Result::ok)
        .find_map(|line| Some(line.split_once("process ")?.1.split_once(' ')?.0.to_owned()));
    signal(&new.expect("a process id"), Signal::SIGKILL);
}

#[test]
fn the_next_worker_reports_a_job_that_finished_during_an_outage() {
    let mut site = Site::start();
    site.submit(
        "job",
        &json!({"shell": format!("echo ran >> runs; {WAIT}; echo farewell")}),
    );
    let first = spawn(site.command(WORKER).arg("--survive-outage=30m"));
    site.read("runs");
    site.node.0.kill().expect("a signal");
    site.node.0.wait().expect("an exit");
    site.write("go", "");
    until("the recorded outcome", || {
        let only_entry = |path| Some(std::fs::read_dir(path).ok()?.next()?.ok()?.path());
        let file = only_entry(only_entry(site.dir.path().join("state"))?)?;
        let text = std::fs::read_to_string(file).ok()?;
        text.ends_with("]]").then_some(())
    });
    drop(first);
    let listen = site.url.trim_start_matches("http://");
    let mut serve = punctual(&["serve", "--dev", "--listen", listen, "--log-level=error"]);
    let _node = spawn(serve.arg("--data-dir").arg(site.dir.path().join("data")));
    let _second = spawn(site.command(WORKER).arg("--survive-outage=30m"));
    site.shows("execution get job", "succeeded");
    site.shows("execution logs job", "farewell");
    assert_eq!(site.read("runs"), "ran");
}
