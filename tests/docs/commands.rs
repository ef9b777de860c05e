//! Runs the commands of the README and the tutorials in order, in one shell for each page.
//!
//! - A `sh` or `bash` block is run. Each command must succeed, unless its line says `# exit code N`.
//! - A command marked `# stop it with Ctrl-C` gets that signal when it has printed its greeting.
//! - A `python` block that starts with `# NAME.py` is saved under that name.
//! - The lines of a `text` block must appear in the output, up to a `…`.
//! - The README runs on a pseudo-terminal, and may print only those lines and the ones in `README_LOG`.
//!
//! `jepsen/tests/cluster_tutorial.rs` runs the three-node tutorial.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{read, root};
use crate::port::Port;

/// The lines that the README's commands print besides those that it shows.
const README_LOG: &[&str] = &[
    "…this is an unoptimised build, …",
    "console and API at http://…; the admin token is in …",
    // This line appears only on a very busy machine.
    "warning: waiting for the server: …",
    "started  …",
    "ended    …  exit status 0  …",
    // The crontab's other jobs print these, if the test happens to run at their times.
    "Filesystem …",
    "…% /…",
    "Nightly report",
    "draining: finishing the current jobs; a second signal stops them",
    "… INFO punctual: worker … started; its queues are email",
];

/// The language and content of each code block.
fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.split_once('\n'))
}

fn script(page: &str) -> String {
    let mut script = String::new();
    for (language, code) in blocks(page) {
        match language {
            "sh" | "bash" => script.extend(code.lines().map(checked)),
            "python" => {
                if let Some(name) = code.lines().next().and_then(|line| line.strip_prefix("# ")) {
                    script += &format!("cat > {name} <<'END_OF_FILE'\n{code}END_OF_FILE\n");
                }
            }
            _ => {}
        }
    }
    script
}

fn checked(line: &str) -> String {
    if let Some(command) = line.strip_suffix("# stop it with Ctrl-C") {
        let wait = "until grep -q ^Hello output; do kill -0 $!; sleep 0.1; done";
        return format!("XDG_STATE_HOME=$PWD {command} &\n{wait}; kill -INT $!; wait $!\n");
    }
    match line.split_once("# exit code ") {
        Some((command, rest)) => {
            let code = rest.split(':').next().unwrap_or(rest);
            format!("code=0; {command} || code=$?; test $code = {code}\n")
        }
        None => format!("{line}\n"),
    }
}

fn executable(path: &Path, body: &str) {
    fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
    fs::write(path, format!("#!/usr/bin/env bash\n{body}\n")).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("permissions");
}

/// Makes `dir` look like the repository after a build.
fn checkout(dir: &Path, port: &Port) {
    let (binary, address) = (env!("CARGO_BIN_EXE_punctual"), port.address);
    // Nodes get a free port, and requests get more time for a busy machine.
    executable(
        &dir.join("target/quick/punctual"),
        &format!(
            "[[ $1 != cron ]] || unset PUNCTUAL_SERVER\n\
             [[ $1 != serve && $1 != cron ]] || exec '{binary}' \"$@\" --listen {address}\n\
             exec '{binary}' --timeout 60s \"$@\""
        ),
    );
    // These scripts would build Punctual and rerun this test, so their stubs only check that they exist.
    for name in ["scripts/build", "scripts/demo", "scripts/test"] {
        let real = root().join(name);
        executable(&dir.join(name), &format!("test -x '{}'", real.display()));
    }
    symlink(root().join("config"), dir.join("config")).expect("a link");
    symlink(root().join("clients"), dir.join("clients")).expect("a link");
}

/// Runs the commands on a documentation page, and returns their output.
fn run(path: &str) -> String {
    run_page(path, &read(path))
}

pub(super) fn run_page(path: &str, page: &str) -> String {
    let (dir, port) = (
        tempfile::tempdir().expect("a directory"),
        Port::reserve().expect("a port"),
    );
    checkout(dir.path(), &port);
    let log = dir.path().join("output");
    let output = File::options()
        .create(true)
        .append(true)
        .open(&log)
        .expect("a file");
    let script = format!("PATH=$PWD/target/quick:$PATH\n{}", script(page));
    let script = script.replace("127.0.0.1:7070", &port.address.to_string());
    let mut shell = Command::new("timeout");
    shell.arg("300");
    if path == "README.md" {
        shell
            .arg("python3")
            .arg(root().join("tests/terminal/run.py"));
    }
    let mut shell = shell
        .args(["bash", "-eu", "-c", &script])
        .current_dir(&dir)
        .env("TMPDIR", dir.path())
        .env("PUNCTUAL_SERVER", format!("http://{}", port.address))
        .env("LC_ALL", "C")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env_remove("PUNCTUAL_TOKEN")
        .env_remove("PUNCTUAL_TOKEN_FILE")
        .stdin(Stdio::null())
        .stdout(output.try_clone().expect("a file"))
        .stderr(output)
        .process_group(0)
        .spawn()
        .expect("a shell");
    let status = shell.wait().expect("an exit status");
    // Ends the nodes and workers that the page started. The group is empty if they have stopped already.
    let _killed = Command::new("kill")
        .args(["-KILL", "--", &format!("-{}", shell.id())])
        .output();

    let output = fs::read_to_string(log).expect("text");
    assert!(
        status.success(),
        "{path}: {status} after this output:\n{output}"
    );
    for line in shown_lines(page) {
        let line = line.split('…').next().unwrap_or(line);
        assert!(
            output.contains(line),
            "{path} shows {line:?}, but printed:\n{output}"
        );
    }
    output
}

fn shown_lines(page: &str) -> impl Iterator<Item = &str> {
    let shown = blocks(page).filter(|(language, _)| *language == "text");
    shown.flat_map(|(_, text)| text.lines())
}

/// Whether `line` equals `pattern`, in which `…` stands for any text.
fn fits(line: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else {
        return line == pattern;
    };
    line.strip_prefix(start).is_some_and(|line| {
        (0..=line.len()).any(|at| line.get(at..).is_some_and(|end| fits(end, rest)))
    })
}

#[test]
fn the_readme_works_on_a_terminal_without_a_stray_line() {
    let (page, output) = (read("README.md"), run("README.md"));
    let known = Vec::from_iter(shown_lines(&page).chain(README_LOG.iter().copied()));
    let is_stray = |line: &&str| !known.iter().any(|pattern| fits(line, pattern));
    assert_eq!(Vec::from_iter(output.lines().filter(is_stray)), [""; 0]);
    for pattern in shown_lines(&page) {
        let is_printed = output.lines().any(|line| fits(line, pattern));
        assert!(is_printed, "{pattern} is missing from:\n{output}");
    }
}

/// A node answers 503 until it has elected itself. Without `--fail`, curl prints that body before it retries.
#[test]
fn the_readme_retries_its_first_request_silently() {
    let page = read("README.md");
    let first = page.lines().find(|line| line.starts_with("curl "));
    assert!(first.is_some_and(|line| line.contains("--fail --retry")));
}

#[test]
fn the_first_schedule_tutorial_works() {
    let output = run("docs/tutorials/first-schedule.md");
    assert!(output.contains("report.txt"), "{output}");
}

#[test]
fn the_application_tutorial_works() {
    let output = run("docs/tutorials/application-jobs.md");
    for state in ["succeeded", "waiting", "dead_lettered"] {
        assert!(output.contains(state), "{output}");
    }
}

#[test]
fn the_guide_to_schedules_for_users_works() {
    let output = run("docs/guides/user-schedules.md");
    assert!(output.contains("user:10 active"), "{output}");
}

#[test]
fn the_git_tutorial_works_from_its_first_step() {
    let output = run("docs/tutorials/schedules-in-git.md");
    assert!(output.contains("pruned"), "{output}");
}

#[test]
fn the_curl_tutorial_works() {
    let output = run("docs/tutorials/curl.md");
    assert!(output.contains("30 5 * * *"), "{output}");
}
