//! Runs the commands of docs/tutorials/three-nodes.md as a reader would, from an empty directory to an upgraded
//! cluster.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use jepsen::cluster::binary;
use serde_json::Value;
use tokio::time::Instant;

/// The marker that the shell prints after each step.
const DONE: &str = "---- done";

/// Each heading of the tutorial, with the shell commands under it.
fn steps() -> Vec<(String, String)> {
    let page = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/tutorials/three-nodes.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let step = |text: &str| {
        let blocks = text.split("```sh\n").skip(1);
        let blocks = blocks.filter_map(|block| block.split_once("```"));
        let code: String = blocks.map(|(code, _)| code).collect();
        let title = text.lines().next().unwrap_or_default().to_owned();
        (title, code)
    };
    page.split("\n## ").skip(1).map(step).collect()
}

/// Finds replacements for the tutorial's port prefixes 707 and 717. Appending 1, 2 or 3 to either gives a free port.
fn free_port_prefixes() -> [String; 2] {
    let is_free =
        |tens: &u16| (1..=3).all(|n| TcpListener::bind(("127.0.0.1", tens * 10 + n)).is_ok());
    // Stay below the ephemeral port range.
    let begin = u16::try_from(std::process::id() % 1_000).expect("small") + 2_000;
    // Skip 2717, because the later replacement of "717" would corrupt it.
    let mut free = (begin..3_200).filter(|tens| *tens != 2_717).filter(is_free);
    [(); 2].map(|()| free.next().expect("free ports").to_string())
}

/// The shell that runs the whole tutorial. Dropping it kills every process that it started.
struct Shell {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    dir: tempfile::TempDir,
}

impl Shell {
    fn open() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut child = Command::new("bash")
            .args(["-eu", "-o", "pipefail"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("a shell");
        let words = child.stdin.take().expect("its input");
        let said = BufReader::new(child.stdout.take().expect("its output"));
        let mut shell = Self {
            child,
            stdin: words,
            stdout: said,
            dir,
        };
        let path = binary().canonicalize().expect("the binary");
        let place = path.parent().expect("its directory").display();
        shell.run(&format!("PATH='{place}':$PATH"));
        shell
    }

    /// Runs commands and returns their output. Panics if one fails, because the shell then exits.
    fn run(&mut self, code: &str) -> String {
        let step = format!("{code}\necho '{DONE}'\n");
        self.stdin.write_all(step.as_bytes()).expect("it listens");
        let mut said = String::new();
        loop {
            let mut line = String::new();
            let read = self.stdout.read_line(&mut line).expect("text");
            assert!(read > 0, "a command failed, after this:\n{said}\n{code}");
            if line.trim_end() == DONE {
                return said;
            }
            said.push_str(&line);
        }
    }

    fn home(&self) -> PathBuf {
        self.dir.path().join("punctual-cluster")
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for n in 1..=3 {
                let log = std::fs::read_to_string(self.home().join(format!("node-{n}.log")));
                let log = log.unwrap_or_default();
                let from = log.len().saturating_sub(2_000);
                eprintln!("---- node {n}\n{}", log.get(from..).unwrap_or(&log));
            }
        }
        // The nodes and the worker are in the shell's process group.
        let group = format!("-{}", self.child.id());
        let _gone = Command::new("kill").args(["-KILL", "--", &group]).status();
        let _reaped = self.child.wait();
    }
}

/// Submits jobs until `stop` is set, as an application would. Returns the number submitted, and the first error if any.
fn submit_on(home: &Path, servers: &str, stop: &AtomicBool) -> (usize, Option<String>) {
    let mut count = 0;
    while !stop.load(Ordering::SeqCst) {
        let out = Command::new(binary())
            .current_dir(home)
            .args(["--server", servers, "--ca-file", "node-1/ca.pem"])
            .args(["--token-file", "billing.token", "--tenant", "billing"])
            .args([
                "execution",
                "submit",
                "--kind",
                "k",
                "--queue",
                "billing-jobs",
            ])
            .output()
            .expect("a command");
        if !out.status.success() {
            let errors = String::from_utf8_lossy(&out.stderr).into_owned();
            return (count, Some(errors));
        }
        count += 1;
    }
    (count, None)
}

/// Asserts that the occurrence history has at least `least` executions, one per second without gaps.
fn assert_each_second(occurrences: &str, least: usize) {
    let occurrences: Value = serde_json::from_str(occurrences).expect("JSON");
    let items = occurrences["items"].as_array().expect("items");
    let second = |item: &Value| {
        assert!(item["execution_id"].is_string(), "skipped: {item}");
        let at = item["nominal_at"].as_str().expect("a time");
        let part = |from: usize| at[from..from + 2].parse::<i64>().expect("a number");
        (part(11) * 60 + part(14)) * 60 + part(17)
    };
    let mut seconds: Vec<i64> = items.iter().map(second).collect();
    seconds.sort_unstable();
    assert!(seconds.len() >= least, "{} of {least}", seconds.len());
    let is_next = |pair: &[i64]| pair[1] - pair[0] == 1 || pair[1] - pair[0] > 80_000;
    assert!(seconds.windows(2).all(is_next), "{seconds:?}");
}

#[test]
fn the_page_leads_from_nothing_to_an_upgraded_cluster() {
    let [api, peers] = free_port_prefixes();
    let steps = steps();
    assert_eq!(steps.len(), 7);
    let mut shell = Shell::open();
    for (title, code) in &steps {
        let code = code.replace("707", &api).replace("717", &peers);
        if !title.contains("upgrade") {
            let said = shell.run(&code);
            eprintln!("{title}\n{said}");
            match title.get(..1) {
                Some("3") => assert!(said.contains("no such tenant"), "{said}"),
                Some("5") => assert!(said.contains("invoices"), "{said}"),
                _ => {}
            }
            continue;
        }
        // The same binary imitates the next release.
        let serve = "punctual serve --config";
        let next = format!(
            "{serve} node-$1/punctual.toml --rehearse-upgrade after >> node-$1.log 2>&1 & echo $! > node-$1.pid"
        );
        shell.run(&format!("start() {{ {next}; }}"));
        let stop = Arc::new(AtomicBool::new(false));
        let (home, told) = (shell.home(), Arc::clone(&stop));
        let servers =
            format!("https://localhost:{api}1,https://localhost:{api}2,https://localhost:{api}3");
        let working = std::thread::spawn(move || submit_on(&home, &servers, &told));
        let before = Instant::now();
        let said = shell.run(&code);
        let took = before.elapsed().as_secs();
        stop.store(true, Ordering::SeqCst);
        let (count, failed) = working.join().expect("no panic");
        eprintln!("{title}\n{said}\n{count} submissions in the {took} s of the upgrade");
        assert!(count > 0 && failed.is_none(), "after {count}: {failed:?}");
        let limit = usize::try_from(took).expect("a short time");
        let occurrences = format!("billing -o json schedule occurrences invoices --limit {limit}");
        assert_each_second(&shell.run(&occurrences), limit.saturating_sub(2));
    }
}
