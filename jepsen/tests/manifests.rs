//! Tests manifests through the command line: the tutorial, file errors, exit codes, applying a plan while leaders
//! crash, and speed.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::process::{Command, Stdio};
use std::time::Duration;

use jepsen::cluster::{Cluster, TOKEN, binary};
use jepsen::fault_server::{FaultConfig, FaultServer};
use jepsen::wait::TIMEOUT;
use reqwest::Method;
use serde_json::Value;
use tokio::time::Instant;

/// Builds a shell command that runs `lines`. Each line must succeed, unless a comment such as `# exit code 3` says
/// otherwise.
fn shell(cluster: &Cluster, lines: &str) -> Command {
    let path = binary().canonicalize().expect("the binary");
    let mut script = format!(
        "punctual() {{ '{}' --timeout 180s \"$@\"; }}\n",
        path.display()
    );
    for line in lines.lines() {
        script += &match line.split_once("# exit code ") {
            Some((command, code)) => format!(
                "code=0; {command} || code=$?; test $code = {}\n",
                &code[..1]
            ),
            None => format!("{line}\n"),
        };
    }
    let urls: Vec<_> = (0..cluster.size()).map(|node| cluster.url(node)).collect();
    let mut shell = Command::new("bash");
    shell
        .args(["-eux", "-c", &script])
        .current_dir(cluster.dir());
    shell
        .env("PUNCTUAL_TOKEN", TOKEN)
        .env("PUNCTUAL_SERVER", urls.join(","));
    shell
}

pub(crate) fn run(cluster: &Cluster, lines: &str) -> String {
    let out = shell(cluster, lines).output().expect("a shell");
    let said = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(
        out.status.success(),
        "{said}\n{}",
        String::from_utf8_lossy(&out.stderr)
    );
    said
}

fn write(cluster: &Cluster, file: &str, text: &str) {
    std::fs::write(cluster.dir().join(file), text).expect("a file");
}

fn blocks<'a>(page: &'a str, fence: &'a str) -> impl Iterator<Item = &'a str> {
    page.split(fence)
        .skip(1)
        .filter_map(|block| block.split("```").next())
}

/// Writes `count` schedules to the file `name`.
fn many(cluster: &Cluster, name: &str, count: usize) {
    let one = |i| {
        format!(
            "- {{kind: Schedule, name: default/{name}-{i}, spec: {{rule: {{cron: '{} 3 1 1 *'}}, payload: {{shell: 'run {i}'}}}}}}\n",
            i % 60
        )
    };
    write(cluster, name, &(0..count).map(one).collect::<String>());
}

#[tokio::test]
async fn the_tutorial_works_as_it_is_written() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    let page = include_str!("../../docs/tutorials/schedules-in-git.md");
    let said = run(&cluster, &blocks(page, "```sh\n").collect::<String>());
    let shown = blocks(page, "```text\n").flat_map(|text| text.split('…'));
    for text in shown.chain([
        "pruned; the deletion becomes final at",
        "changed with --force-managed by",
        "spec.priority: 9 -> (not set)",
    ]) {
        assert!(said.contains(text), "{text}\nis not in\n{said}");
    }
    write(
        &cluster,
        "policy.yaml",
        &blocks(include_str!("../../docs/guides/approvals.md"), "```yaml\n").collect::<String>(),
    );
    run(&cluster, "punctual apply policy.yaml -c policies");
}

#[tokio::test]
async fn errors_have_a_location_and_never_look_like_changes() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    for (file, text, place) in [
        (
            "a.yaml",
            "kind: Queue\nname: q\nspec:\n  max_lesed: 1\n",
            "4:3: spec.max_lesed",
        ),
        (
            "b.yaml",
            "kind: Queue\nname: q\n---\n- {kind: Queue, nme: r}\n",
            "4:17: nme",
        ),
        ("c.yaml", "kind: Queue\nname: a: b\n", "2:8: is neither"),
        (
            "d.json",
            "{\"kind\": \"Tenant\", \"name\": \"t\",\n \"spec\": {\"weight\": 0}}",
            "2:11: spec.weight",
        ),
        (
            "e.toml",
            "[[manifests]]\nkind = 'Schedule'\nname = 'default/s'\nspec.rule = { cron = '61 * * * *' }\n",
            "4:15: spec.rule.cron",
        ),
    ] {
        write(&cluster, file, text);
        let said = run(
            &cluster,
            &format!(
                "punctual validate {file} 2>&1 # exit code 2\npunctual plan {file} -c c 2>&1 # exit code 1"
            ),
        );
        assert_eq!(
            said.matches(&format!("{file}:{place}")).count(),
            2,
            "{said}"
        );
    }
    many(&cluster, "two", 2);
    run(
        &cluster,
        "punctual plan two -c c --prnue # exit code 1
         punctual plan missing -c c --prune # exit code 1
         mkdir empty
         punctual plan empty -c c --prune # exit code 4
         ln -s nowhere empty/a.yaml
         punctual plan empty -c c # exit code 1
         hash=$(punctual plan two -c c | sed -n 's/^plan //p')
         sed -i s/run/walk/ two
         punctual apply two -c c --plan $hash # exit code 5
         applied=$(punctual apply two -c c | sed -n 's/^plan //p')
         punctual apply --plan $hash # exit code 5
         punctual apply two -c c --plan $applied
         sed -i s/walk/run/ two
         punctual apply two -c c --plan $applied # exit code 5",
    );
}

#[tokio::test]
async fn what_is_exported_is_adopted_without_a_difference() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    let said = run(
        &cluster,
        r#"{ punctual tenant put t --weight 3
           echo '{kind: Calendar, name: t/off, orphan: true, spec: {exclude_rules: [25 DEC *]}}' > off
           punctual apply off -c old; : > off; punctual apply off -c old --prune --allow-mass-prune
           punctual queue put q --max-leased 2
           punctual schedule put a --tenant t --every 90m --payload '{"no": "on", "1": [null, 1.5, {}], "x": {"z": null}, "t": "a\n\"é😀: #"}'
           punctual schedule put b --cron @daily --post https://example.com/ --notify-post 'https://example.com/${hook}' --notify-secret hook
           punctual export out; } >&2
           grep -rh -A1 secrets out | grep -q '[^{]hook'
           punctual adopt out -c c -o json
           punctual export out -c c # exit code 2
           punctual export again -c c >&2
           diff -r out again"#,
    );
    let plan: Value = serde_json::from_str(&said).expect("a plan");
    assert_eq!(
        (
            plan["applied_count"].as_u64(),
            said.matches(r#""fields":[]"#).count()
        ),
        (Some(5), 5),
        "{said}"
    );
}

#[tokio::test]
async fn a_plan_shows_the_defaults_of_a_queue_and_an_export_keeps_its_meaning() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    run(
        &cluster,
        r#"punctual schedule put old --cron @daily --queue q
           echo '- {kind: Queue, name: q, spec: {defaults: {priority: 7, retry: {max_attempts: 2}}}}' > a
           echo '- {kind: Schedule, name: default/a, spec: {queue: q, rule: {every: 1h}, retry: {}}}' | tee b >> a
           sed -i s,/a,/b, b
           punctual adopt a -c a | grep 'spec.priority: 7'
           punctual apply b -c b | grep 'spec.priority: 7'
           punctual schedule get a -o json | grep '"priority":7' | grep -v '"max_attempts":2,'
           punctual diff a -c a
           punctual export out
           punctual adopt out -c old -o json | grep -F '"fields":[]'
           punctual export again -c a
           punctual diff again -c a
           sed -i s/7/8/ a
           punctual apply a -c a | grep 'spec.priority: 7 -> 8'"#,
    );
}

/// A script that exports, adopts, repairs and moves a job. `$A` and `$B` are the URLs of HTTP providers.
const LIFE_OF_A_JOB: &str = r#"
    set -o pipefail
    edit() { curl -fsS $A/jobs/Old | sed "$1" | curl -fsS -X PUT -H "idempotency-key: $1" -H content-type:application/json -d @- $A/jobs/Old; }
    becomes() { for _ in $(seq 600); do punctual drift show $R | grep "^sync  *$1" && return; sleep 0.2; done; false; }
    advised() { eval "$(punctual drift show $R | grep -o "punctual $1[^\`]*")"; }
    R=Schedule/default/a.old F=jobs/schedule/default/a.old.yaml
    curl -fsS -X PUT $A/jobs/Old -H idempotency-key:0 -H content-type:application/json -d '{"spec": {"task": "one"}, "enabled": true, "fence": 1, "version": 1}'
    printf -- '- {kind: Provider, name: %s, spec: {type: http, settle: 0s}}\n' a b > platform
    echo '- {kind: Schedule, name: default/new, provider: b, spec: {task: new}}' >> platform
    punctual apply platform -c platform --wait 100ms # exit code 2
    punctual apply platform -c platform --wait 100ms # exit code 2
    test -z "$(punctual export own)"
    printf '%s = {type = "http", url = "%s"}\n' a $A b $B > providers.toml
    "$BIN" provider run --config providers.toml >&2 &
    trap "kill -KILL $!" EXIT
    punctual apply platform -c platform
    punctual provider pause a
    punctual export jobs --provider a # exit code 1
    punctual provider resume a
    punctual export jobs --provider a
    echo 'drift: quarantine' >> $F
    punctual adopt jobs -c c
    edit s/one/two/; punctual provider scan a; becomes quarantined
    punctual drift show $R | grep 'spec.task: "one" -> "two"'
    punctual quarantine list | grep $R
    advised 'quarantine resolve'; becomes in_sync
    sed -i s/quarantine/approval/ $F; punctual apply jobs -c c
    edit s/one/six/; punctual resource reconcile $R; becomes drifted
    advised 'drift accept' | grep 'spec.task: "one" -> "six"'
    punctual diff jobs -c c # exit code 2
    sed -i s/one/six/ $F
    punctual move $F --to native # exit code 1
    punctual move $F --to b --dry-run # exit code 2
    punctual diff jobs -c c
    punctual move $F --to b 2>&1 | grep 'step 5 of 6.*cutover at'
    punctual diff jobs -c c
    punctual resource undo $R; becomes in_sync
    punctual apply jobs -c c # exit code 4
    punctual resource evidence $R | grep move.undo
    curl -fsS -X PUT $B/jobs/theirs -H idempotency-key:1 -H content-type:application/json -d '{"spec": {}, "enabled": true, "fence": 1, "version": 1}'
    echo '{kind: Schedule, name: default/mine, provider: b, external_name: theirs, spec: {}}' > mine
    punctual apply mine -c mine # exit code 1"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_exported_adopted_repaired_and_moved_and_apply_says_how_it_ended() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    let quiet = || {
        FaultServer::start(
            0,
            FaultConfig {
                percent: 0,
                ..FaultConfig::default()
            },
        )
    };
    let (a, b) = (
        quiet().await.expect("a port"),
        quiet().await.expect("a port"),
    );
    let bin = binary().canonicalize().expect("the binary");
    run(
        &cluster,
        &format!(
            "A={} B={} BIN='{}'{LIFE_OF_A_JOB}",
            a.url(),
            b.url(),
            bin.display()
        ),
    );
    let job = &a.jobs()["Old"];
    assert!(
        job["spec"]["task"] == "six" && job["enabled"] == true && b.jobs().len() == 2,
        "{job}"
    );
}

#[tokio::test]
async fn an_approved_plan_is_applied_once_although_leaders_die() {
    const COUNT: usize = 2_000;
    let mut cluster = Cluster::start(3, "").await.expect("a cluster");
    let api = cluster.api().expect("a client");
    many(&cluster, "jobs", COUNT);
    write(
        &cluster,
        "policy",
        "{kind: Policy, name: p, spec: {rules: {approvers: {allow_author: true}}}}",
    );
    let comment = run(
        &cluster,
        "punctual apply policy -c p >&2\npunctual plan jobs -c c --format md # exit code 3",
    );
    assert!(
        (50_000..60_000).contains(&comment.len())
            && comment.starts_with("### c: 2000 to create, in 2 child plans")
    );
    let hash = comment.split('`').nth(1).expect("the hash");
    run(&cluster, &format!("punctual approve {hash}"));
    let mut apply = shell(&cluster, &format!("punctual apply --plan {hash}"))
        .stdout(Stdio::null())
        .spawn()
        .expect("a shell");
    for after in [100, 1_000] {
        let (leader, began, mut applied) = (
            cluster.leader(TIMEOUT).await.expect("a leader"),
            Instant::now(),
            0,
        );
        while applied < after {
            assert!(began.elapsed() < TIMEOUT * 6, "it stands at {applied}");
            tokio::time::sleep(Duration::from_millis(5)).await;
            let plan = api
                .at(leader, Method::GET, &format!("/v1/plans/{hash}"), None)
                .await;
            applied = plan
                .ok()
                .and_then(|plan| plan.body["applied_count"].as_u64())
                .unwrap_or(0);
        }
        cluster.kill(leader);
        eprintln!("killed the leader at {applied} of {COUNT}");
        cluster.spawn(leader).expect("it starts again");
    }
    assert!(apply.wait().expect("it ends").success());
    let said = run(
        &cluster,
        "punctual diff jobs -c c --prune\npunctual resource list -c c --all -o json\npunctual schedule list --all -o json",
    );
    assert_eq!(
        [r#""version":1,"#, r#""generation":1,"#].map(|once| said.matches(once).count()),
        [COUNT; 2]
    );
}

#[tokio::test]
#[ignore = "takes times, so it wants a quiet machine: scripts/acceptance manifests"]
async fn three_hundred_are_planned_in_a_second_and_ten_thousand_applied_in_ten() {
    let cluster = Cluster::start(3, "").await.expect("a cluster");
    many(&cluster, "few", 300);
    many(&cluster, "many", 10_000);
    let commands = [
        "plan few -c few # exit code 2",
        "apply many -c many",
        "plan many -c many",
    ];
    let [planned, applied, empty] = commands.map(|command| {
        let began = Instant::now();
        run(&cluster, &format!("punctual {command}"));
        began.elapsed()
    });
    eprintln!(
        "300 planned: {planned:.2?}; 10,000 planned and applied: {applied:.2?}; planned again, no changes: {empty:.2?}"
    );
    assert!(planned < Duration::from_secs(1) && applied < Duration::from_secs(10));
}
