//! Runs the commands of `config/ci/github-actions.yml` against a node, as a pull request and its merge would.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::fs;
use std::process::Command;

use jepsen::cluster::{Cluster, TOKEN, binary};

const WORKFLOW: &str = include_str!("../../config/ci/github-actions.yml");
/// A script that builds a fake release archive. It includes a fake `gh`, which saves the comment instead of posting it.
const PACK: &str = r#"
mkdir release jobs temp
printf '#!/bin/sh\nexec "%s" --timeout 60s "$@"\n' "$BINARY" > release/punctual
printf '#!/bin/sh\ncat "$5" > "comment-$3"\n' > release/gh
chmod +x release/*
tar -czf release.tar.gz release
sha256sum release.tar.gz | cut -d' ' -f1 > checksum
"#;

/// The `run` block of the step with this name.
fn step(name: &str) -> String {
    let (_, step) = WORKFLOW
        .split_once(&format!("- name: {name}\n"))
        .expect(name);
    let (_, block) = step.split_once("run: |\n").expect("a script");
    let lines = block.lines().map_while(|it| it.strip_prefix("          "));
    lines.collect::<Vec<_>>().join("\n")
}

struct WorkflowRunner(Cluster);

impl WorkflowRunner {
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.dir().join(file)).unwrap_or_default()
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.dir().join(file), text).expect("a file");
    }

    /// Runs a script as GitHub does, and checks its exit code.
    fn run(&self, script: &str, code: i32) {
        let dir = self.0.dir().canonicalize().expect("a directory");
        let installed = self.read("path").trim().to_owned();
        let ended = Command::new("bash")
            .args(["-e", "-c", &format!("PATH={installed}:$PATH\n{script}")])
            .current_dir(&dir)
            .env("BINARY", binary().canonicalize().expect("the binary"))
            .envs([("MANIFESTS", "jobs"), ("COLLECTION", "ops")])
            .envs([("GITHUB_SHA", "c0ffee"), ("PULL_REQUEST", "7")])
            .env("GITHUB_PATH", dir.join("path"))
            .env("GITHUB_STEP_SUMMARY", dir.join("summary"))
            .env("RUNNER_TEMP", dir.join("temp"))
            .env(
                "ARCHIVE_URL",
                format!("file://{}/release.tar.gz", dir.display()),
            )
            .env("ARCHIVE_SHA256", self.read("checksum").trim())
            .env("PUNCTUAL_SERVER", self.0.url(0))
            .env("PUNCTUAL_TOKEN", TOKEN)
            .output()
            .expect("a shell");
        assert_eq!(ended.status.code(), Some(code), "{script}\n{ended:?}");
    }

    /// Runs the workflow's pull request steps, and returns the comment that they post.
    fn pull_request(&self, cron: &str, code: i32) -> String {
        let manifest =
            format!("{{kind: Schedule, name: default/a, spec: {{rule: {{cron: '{cron}'}}}}}}");
        self.write("jobs/a.yaml", &manifest);
        self.run(&step("Plan"), code);
        self.run(&step("Comment"), 0);
        self.read("comment-7")
    }
}

#[tokio::test]
async fn a_pull_request_is_planned_and_its_merge_is_applied() {
    let runner = WorkflowRunner(Cluster::start(1, "").await.expect("a node"));
    runner.run(PACK, 0);
    runner.run(&step("Install Punctual"), 0);

    let comment = runner.pull_request("0 3 1 1 *", 0);
    assert!(comment.contains("ops: 1 to create"), "{comment}");
    assert_eq!(runner.read("summary"), comment);
    runner.run("punctual schedule get a", 3);
    runner.run(&step("Apply"), 0);
    runner.run("punctual diff jobs -c ops", 0);

    let rules = "{min_interval: 5m, approvers: {allow_author: true}}";
    let policy = format!("{{kind: Policy, name: review, spec: {{rules: {rules}}}}}");
    runner.write("policy.yaml", &policy);
    runner.run("punctual apply policy.yaml -c policies", 0);
    assert!(runner.pull_request("* * * * *", 4).contains("denied"));

    let comment = runner.pull_request("0 4 1 1 *", 0);
    runner.run(&step("Apply"), 3);
    let hash = comment.split('`').nth(1).expect("the plan's hash");
    runner.run(&format!("punctual approve {hash}"), 0);
    runner.run(&step("Apply"), 0);
    runner.run("punctual diff jobs -c ops", 0);
}
