//! Tests the crontab provider with a `cron.d` directory that Debian's cron reads.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::fixture::{Process, ProviderFixture, SECOND, SHORT_LEASE, job, provider, until, with};
use super::moves::{RunTracker, native};

const CRON: &str = "* * * * *";

pub(super) fn config(directory: &Path) -> String {
    format!(
        "[host]\ntype = 'crontab'\ndirectory = '{}'\n",
        directory.display()
    )
}

/// Returns a cron command that appends the current minute to the file `name`.
fn noting(dir: &Path, name: &str) -> String {
    format!(
        "echo $(($(date +\\%s) / 60 * 60)) >> {}/{name}",
        dir.display()
    )
}

fn runs(dir: &Path, name: &str) -> Vec<i64> {
    fs::read_to_string(dir.join(name))
        .unwrap_or_default()
        .lines()
        .map(|due| due.parse().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn what_the_daemon_silently_ignores_is_drift_and_runs_again_after_a_repair() {
    let home = tempfile::tempdir().unwrap();
    let (dir, files) = (home.path(), home.path().join("cron.d"));
    fs::create_dir(&files).unwrap();
    let fixture = ProviderFixture::start(
        &config(&files),
        &[provider("host", "crontab", json!({"scan_every": "2s"}))],
    )
    .await;
    let names = ["sound", "dotted", "unended", "writable"];
    let spec = |name| json!({"cron": CRON, "user": "root", "command": noting(dir, "$NAME"), "env": {"NAME": name}});
    fixture
        .apply(&names.map(|name| with(job("host", name, spec(name)), json!({"drift": "approval"}))))
        .await;
    fixture.settled().await;
    fs::rename(files.join("dotted"), files.join("dotted.old")).unwrap();
    fs::write(
        files.join("unended"),
        fs::read_to_string(files.join("unended")).unwrap() + "A=1",
    )
    .unwrap();
    fs::set_permissions(files.join("writable"), Permissions::from_mode(0o664)).unwrap();
    let Some(_cron) = Process::real("cron", dir, None).await else {
        return;
    };
    let ran = async || names.map(|name| !runs(dir, name).is_empty());
    until("cron runs", true, async || ran().await[0]).await;
    tokio::time::sleep(SECOND * 3).await;
    assert_eq!(ran().await, [true, false, false, false]);
    for name in &names[1..] {
        fixture.shows(name, "/drift/kind", "ineffective").await;
        fixture.steer(name, "repair").await;
    }
    fixture.settled().await;
    until("all run", [true; 4], ran).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_line_is_adopted_and_moved_here_and_its_neighbour_runs_on() {
    let home = tempfile::tempdir().unwrap();
    let (dir, files) = (home.path(), home.path().join("cron.d"));
    let Some(_cron) = Process::real("cron", dir, None).await else {
        return;
    };
    let [moved, kept] =
        ["moved", "kept"].map(|name| format!("{CRON} root {}\n", noting(dir, name)));
    fs::write(files.join("old"), moved + &kept).unwrap();
    fs::set_permissions(files.join("old"), Permissions::from_mode(0o644)).unwrap();
    let fixture = ProviderFixture::start(
        &config(&files),
        &[provider("host", "crontab", json!({"soak": "70s"}))],
    )
    .await;
    let occurrences = RunTracker::new(&fixture, 60, || runs(dir, "moved"));
    until("a scan", 2, async || {
        fixture.provider().await["unmanaged"].take()
    })
    .await;
    let unmanaged = fixture.items("/v1/providers/host/unmanaged?").await;
    let found = unmanaged
        .iter()
        .find(|job| job["spec"].to_string().contains("/moved"))
        .unwrap();
    fixture
        .apply_with(
            &[with(
                job("host", "tick", found["spec"].clone()),
                json!({"external_name": found["name"]}),
            )],
            json!({"adopt": true}),
        )
        .await;
    fixture.settled().await;
    occurrences.check_next_run(&fixture, false).await;
    fixture.apply(&[native(CRON)]).await;
    fixture.settled().await;
    occurrences.check_next_run(&fixture, true).await;
    assert_eq!(fs::read_to_string(files.join("old")).unwrap(), kept);
    assert!(runs(dir, "kept").len() > runs(dir, "moved").len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn an_agent_that_dies_before_its_rename_leaves_the_old_file() {
    const SHIM: &str = "#include <fcntl.h>\n#include <signal.h>\n#include <stdio.h>\n#include <string.h>\n\
        int rename(const char *from, const char *to) { return strstr(to, \".punctual\") ? renameat(AT_FDCWD, from, AT_FDCWD, to) : raise(SIGKILL); }";
    let files = tempfile::tempdir().unwrap();
    let version = |command| {
        job(
            "host",
            "a",
            json!({"cron": CRON, "user": "root", "command": command}),
        )
    };
    let text = |name| fs::read_to_string(files.path().join(name)).unwrap();
    let mut fixture = ProviderFixture::start(
        &(config(files.path()) + SHORT_LEASE),
        &[provider("host", "crontab", Value::Null), version("first")],
    )
    .await;
    fixture.settled().await;
    let old = text("a");
    fs::write(fixture.cluster.dir().join("shim.c"), SHIM).unwrap();
    assert!(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-o", "shim.so", "shim.c"])
            .current_dir(fixture.cluster.dir())
            .status()
            .unwrap()
            .success()
    );
    fixture.run_worker(
        fixture
            .punctual("provider run --config providers.toml")
            .env("LD_PRELOAD", "./shim.so"),
    );
    fixture.apply(&[version("second")]).await;
    fixture.shows("a", "/sync", "unknown").await;
    assert!(text("a") == old && text(".punctual/.new").contains("second"));
    fixture.start_worker();
    fixture.settled().await;
    assert!(text("a").contains("second"));
}
