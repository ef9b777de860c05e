//! Tests scheduled backups on a real node with a manual clock.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

struct Node {
    process: Option<Process>,
    dir: tempfile::TempDir,
    address: SocketAddr,
}

impl Node {
    fn start(settings: &str) -> Self {
        let (dir, address) = (tempfile::tempdir().expect("a directory"), free_address());
        let config = format!(
            "dev = true\nclock = \"manual\"\ndata_dir = \"data\"\nlisten = \"{address}\"\ndisk_reserve = \"1MiB\"\n\
             [backup]\nschedule = \"0 3 * * *\"\ndirectory = \"backups\"\n{settings}\n"
        );
        fs::write(dir.path().join("node.toml"), config).expect("a file");
        let mut node = Self {
            process: None,
            dir,
            address,
        };
        node.serve();
        node
    }

    fn serve(&mut self) {
        self.process = None;
        let mut serve = punctual(&["serve", "--config", "node.toml"]);
        let child = serve.current_dir(&self.dir).stderr(Stdio::null()).spawn();
        self.process = Some(Process(child.expect("the binary starts")));
    }

    /// Runs a CLI command, and returns its stdout followed by its stderr.
    fn run(&self, line: &str) -> String {
        let mut command = punctual(&line.split(' ').collect::<Vec<_>>());
        command.env("PUNCTUAL_SERVER", format!("http://{}", self.address));
        let output = command
            .current_dir(&self.dir)
            .stdout(Stdio::piped())
            .output();
        let output = output.expect("the binary starts");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    fn http(&self, request_line: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(self.address).expect("a connection");
        let head = format!(
            "Host: localhost\r\nConnection: close\r\nContent-Length: {}",
            body.len()
        );
        write!(stream, "{request_line} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    }

    fn advance(&self, by: &str) {
        let response = self.http(
            "POST /v1/dev/clock:advance",
            &format!(r#"{{"by": "{by}"}}"#),
        );
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }

    fn wait_for_status(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let began = Instant::now();
        loop {
            let status = self.run("status");
            if is_wanted(&status) {
                return status;
            }
            assert!(began.elapsed() < 2 * TIMEOUT, "{status}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits for a successful backup other than `before`, and returns its name.
    fn next_backup(&self, before: &str) -> String {
        let name =
            |status: &str| Some(status.split_once(" ago (")?.1.split_once(',')?.0.to_owned());
        name(&self.wait_for_status(|status| name(status).is_some_and(|name| name != before)))
            .expect("a name")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn files(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).expect("a directory");
        let mut names: Vec<_> = entries
            .map(|entry| {
                entry
                    .expect("an entry")
                    .file_name()
                    .to_string_lossy()
                    .into_owned()
            })
            .collect();
        names.sort();
        names
    }
}

#[test]
fn backups_follow_the_schedule_and_only_the_newest_are_kept() {
    let node = Node::start("keep = 2");
    let mut names = vec![node.next_backup("")];
    fs::create_dir(node.path("backups/notes")).expect("a directory");
    for day in 0..2 {
        node.advance("1d");
        names.push(node.next_backup(&names[day]));
    }
    let mut kept = vec![names[1].clone(), names[2].clone(), "notes".to_owned()];
    kept.sort();
    assert_eq!(node.files("backups"), kept);
    let metrics = node.http("GET /metrics", "");
    assert!(
        metrics.contains("\npunctual_backup_age_seconds 0")
            && metrics.contains("\npunctual_backup_failing 0"),
        "{metrics}"
    );
}

#[test]
fn a_failed_upload_is_reported_and_retried_and_the_upload_verifies() {
    let mut node = Node::start(
        r#"keep = 0
        command = ["sh", "-c", "cat > remote/{name}.tar"]"#,
    );
    let failed = node.wait_for_status(|status| status.contains("backup.command failed"));
    assert!(
        failed.contains("remote/") && failed.contains("last good backup: none yet"),
        "{failed}"
    );
    assert!(
        node.http("GET /metrics", "")
            .contains("\npunctual_backup_failing 1")
    );
    node.run("queue put mail");
    fs::create_dir(node.path("remote")).expect("a directory");
    node.advance("5m");
    let name = node.next_backup("");
    assert!(!node.run("status").contains("backup.command"));
    assert!(node.files("backups").is_empty());

    fs::create_dir(node.path("unpacked")).expect("a directory");
    let mut tar = Command::new("tar");
    tar.args(["-C", "unpacked", "-xf", &format!("remote/{name}.tar")]);
    assert!(tar.current_dir(&node.dir).status().expect("tar").success());
    node.process = None;
    let verified = node.run("backup verify unpacked");
    assert!(verified.contains("ok at index"), "{verified}");
}

#[test]
fn a_backup_on_request_tests_the_upload_and_uploads_that_cease_are_reported() {
    let command = r#"command = ["sh", "-c", "cat > remote/{name}.tar"]"#;
    let mut node = Node::start(command);
    node.wait_for_status(|status| status.contains("backup.command failed"));
    assert!(
        node.run("backup now")
            .contains("the backup failed on node 1")
    );
    fs::create_dir(node.path("remote")).expect("a directory");
    let done = node.run("backup now");
    assert!(done.contains("on node 1), uploaded"), "{done}");
    let name = node.next_backup("");
    assert_eq!(node.files("remote"), [format!("{name}.tar")]);
    let page = node.http("GET /cluster", "");
    for shown in [
        &name,
        "backups</code> on node 1",
        "<dd>uploaded",
        "next backup",
        "Back up now",
    ] {
        assert!(page.contains(shown), "{shown}: {page}");
    }

    let settings = fs::read_to_string(node.path("node.toml")).expect("a file");
    fs::write(node.path("node.toml"), settings.replace(command, "")).expect("a file");
    node.serve();
    node.wait_for_status(|status| status.contains("no longer uploaded"));
    assert!(node.run("backup now").contains("on node 1), not uploaded"));
    assert!(node.run("status").contains("no longer uploaded"));
    node.run("backup confirm-off --uploads");
    node.wait_for_status(|status| status.contains("nothing needs attention"));
}

#[test]
fn a_held_cluster_takes_uploads_and_prunes_no_backup() {
    let mut node = Node::start(
        "keep = 1\ncommand = [\"sh\", \"-c\", \"cat > /dev/null; echo {name} >> uploads\"]",
    );
    let name = node.next_backup("");
    node.process = None;
    fs::remove_dir_all(node.path("data")).expect("a directory");
    node.run(&format!(
        "backup restore backups/{name} --config node.toml --hold"
    ));
    node.serve();
    node.wait_for_status(|status| status.contains("held"));
    // The backup task checks once a second, so without the hold, each of these days would get a
    // backup.
    for _ in 0..3 {
        node.advance("1d");
        std::thread::sleep(Duration::from_secs(1));
    }
    assert!(node.run("backup now").contains("takes no backup"));
    assert!(!node.run("status").contains("overdue"));
    let uploads = || fs::read_to_string(node.path("uploads")).expect("a file");
    assert_eq!(
        (node.files("backups"), uploads()),
        (vec![name.clone()], format!("{name}\n"))
    );
    node.run("restore continue --skip");
    let next = node.next_backup(&name);
    assert_eq!(uploads(), format!("{name}\n{next}\n"));
}

#[test]
fn a_command_that_hangs_runs_out_of_time() {
    let node = Node::start("timeout = \"2s\"\ncommand = [\"sleep\", \"60\"]");
    node.wait_for_status(|status| status.contains("longer than backup.timeout"));
}

#[test]
fn a_cluster_that_is_restored_from_its_first_backup_expects_more() {
    let mut node = Node::start("");
    let name = node.next_backup("");
    let scheduled = fs::read_to_string(node.path("node.toml")).expect("a file");
    let (unscheduled, _) = scheduled.split_once("[backup]").expect("the table");
    fs::write(node.path("node.toml"), unscheduled).expect("a file");
    node.process = None;
    fs::remove_dir_all(node.path("data")).expect("a directory");
    node.run(&format!("backup restore backups/{name} --config node.toml"));
    node.serve();
    node.wait_for_status(|status| status.contains("punctual backup confirm-off"));
    node.run("backup confirm-off");
    node.wait_for_status(|status| status.contains("nothing needs attention"));

    fs::write(node.path("node.toml"), &scheduled).expect("a file");
    node.serve();
    node.next_backup("");
    let status = node.http("GET /v1/cluster/backup/status", "");
    assert!(status.contains(r#""expected":true"#), "{status}");
}
