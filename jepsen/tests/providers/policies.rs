//! Tests the starter policy, rollouts in waves, bulk repairs and a team's token through the command line.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::crontab::config;
use super::fixture::{ProviderFixture, job, provider, until, with};

const JOBS: usize = 8;

/// Runs a command, as the admin if `token` is empty, and returns its output.
fn run(fixture: &ProviderFixture, token: &str, words: &str, code: i32) -> String {
    let mut command = fixture.punctual(words);
    if !token.is_empty() {
        command.env("PUNCTUAL_TOKEN", token);
    }
    let output = command.output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert_eq!(output.status.code(), Some(code), "{words}\n{out}{err}");
    out.into_owned()
}

fn hash(output: &str) -> &str {
    let mut lines = output.lines();
    lines.find_map(|line| line.strip_prefix("plan ")).unwrap()
}

fn write_jobs(fixture: &ProviderFixture, count: usize, provider: &str, user: &str) {
    let spec = json!({"cron": "0 2 * * *", "user": user, "command": "date"});
    let one = |i| {
        with(
            job(provider, &format!("j{i}"), spec.clone()),
            json!({"drift": "approval"}),
        )
    };
    let manifests: Value = (0..count).map(one).collect();
    fs::write(
        fixture.cluster.dir().join("jobs.json"),
        manifests.to_string(),
    )
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_starter_policy_and_waves_govern_the_changes_of_a_team() {
    let files = tempfile::tempdir().unwrap();
    let providers = ["host", "other"].map(|name| provider(name, "crontab", json!({})));
    let fixture = ProviderFixture::start(&config(files.path()), &providers).await;
    let directory = fixture.cluster.dir().join("policies");
    fs::create_dir(&directory).unwrap();
    fs::copy(
        "../config/starter-policy.yaml",
        directory.join("starter.yaml"),
    )
    .unwrap();
    let waves =
        "{kind: Policy, name: waves, spec: {scope: {operations: [apply]}, rules: {waves: {}}}}";
    fs::write(directory.join("waves.yaml"), waves).unwrap();
    run(&fixture, "", "apply policies -c policies --wait 0s", 0);
    let create = "token create team --role operator --payloads --for-tenant default --for-collection jobs --for-provider host --for-provider other";
    let team = run(&fixture, "", create, 0);
    let team = team.trim();
    let me = Command::new("id").arg("-un").output().unwrap().stdout;
    let me = std::str::from_utf8(&me).unwrap().trim();

    write_jobs(&fixture, JOBS, "host", me);
    run(&fixture, team, "apply jobs.json -c jobs", 0);
    run(&fixture, team, "apply jobs.json -c elsewhere", 1);
    write_jobs(&fixture, JOBS - 1, "host", me);
    run(&fixture, team, "apply jobs.json -c jobs --prune", 3);
    write_jobs(&fixture, 1, "other", me);
    run(&fixture, team, "apply jobs.json -c jobs", 3);

    let paths = || (0..JOBS).map(|i| files.path().join(format!("j{i}")));
    for path in paths() {
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace("date", "uptime")).unwrap();
    }
    run(&fixture, team, "resource reconcile -c jobs", 0);
    let drifted = async || fixture.items("/v1/drift?sync=drifted").await.len();
    until("every edit is found", JOBS, drifted).await;
    let plan = run(&fixture, team, "drift fix --provider host", 3);
    run(&fixture, "", &format!("approve {}", hash(&plan)), 0);
    run(&fixture, team, "drift fix -c jobs", 0);
    assert!(paths().all(|path| fs::read_to_string(path).unwrap().contains("date")));
    let evidence = run(&fixture, team, "resource evidence Schedule/default/j0", 0);
    assert!(
        evidence.contains(r#"spec.command: "uptime" -> "date""#),
        "{evidence}"
    );

    write_jobs(&fixture, JOBS, "host", "no-such-user");
    run(&fixture, team, "apply jobs.json -c jobs", 4);
    assert_eq!(fixture.items("/v1/drift?sync=failed").await.len(), 1);
}
