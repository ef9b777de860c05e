//! Tests `export` on a cluster that was set up by hand: every setting reaches another cluster, and nothing surprising
//! reaches git without a warning.

#![allow(clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::collections::BTreeSet;

use crate::manifests::run;
use jepsen::cluster::Cluster;
use reqwest::Method;
use serde_json::{Value, json};

/// The `PUT` routes that no manifest covers, by the end of their paths, with the reason.
const OUTSIDE: [(&str, &str); 3] = [
    ("/throttle", "a temporary limit for an incident"),
    (
        "/v1/feed",
        "a switch of the whole cluster, which `export` names",
    ),
    ("/v1/tzdata", "data that follows the time zone database"),
];

/// The fields that only report a state, although their schemas do not say so: an index's progress and a key's pause.
const REPORTED: [&str; 2] = ["building", "paused"];

/// The schemas that a manifest holds as they are, so that a new field needs no further work.
const HELD_WHOLE: [&str; 6] = [
    "Tenant", "Queue", "Calendar", "Channel", "Schedule", "Notify",
];

/// For each other `PUT` route: its path, and a body without default values.
fn settings() -> Vec<(&'static str, Value)> {
    let notify = json!({"channels": ["chat"]});
    let brake = json!({"mode": "manual", "max_failed": 10, "window": 7, "probe_every": "1m", "ramp": "5m",
        "notify": {"queue": "alerts", "http": {"url": "https://example.com/hook"}}});
    let rate = json!({"count": 5, "per": "1m", "burst": 2});
    vec![
        (
            "/v1/tenants/{tenant}",
            json!({"weight": 3, "schedules_max": 9}),
        ),
        ("/v1/queues/{queue}", json!({"max_leased": 2})),
        (
            "/v1/tenants/{tenant}/calendars/{calendar}",
            json!({"exclude_dates": ["2099-12-25"]}),
        ),
        (
            "/v1/tenants/{tenant}/channels/{channel}",
            json!({"type": "slack", "url": "${chat}"}),
        ),
        (
            "/v1/tenants/{tenant}/schedules/{schedule}",
            json!({"rule": {"cron": "0 3 1 1 *"}, "queue": "q"}),
        ),
        ("/v1/tenants/{tenant}/notify", notify.clone()),
        ("/v1/queues/{queue}/notify", notify),
        (
            "/v1/tenants/{tenant}/indexed-labels",
            json!({"labels": ["order"]}),
        ),
        (
            "/v1/tenants/{tenant}/keys/{key}",
            json!({"key": ".db/../main é", "max_leased": 2, "rate": rate}),
        ),
        ("/v1/tenants/{tenant}/keys/{key}/brake", brake.clone()),
        ("/v1/kinds/{kind}/brake", brake.clone()),
        ("/v1/queues/{queue}/brake", brake),
        ("/v1/queues/{queue}/dead-letter-limit", json!({"max": 5})),
        ("/v1/queues/{queue}/log-limit", json!({"max_bytes": 0})),
    ]
}

fn filled(pattern: &str) -> String {
    let names = [
        ("{tenant}", "t"),
        ("{queue}", "q"),
        ("{calendar}", "closed"),
        ("{channel}", "chat"),
        ("{schedule}", "s"),
        ("{key}", ".db%2F..%2Fmain%20%C3%A9"),
        ("{kind}", "Mail:send%2Fv2"),
    ];
    let fill = |path: String, (name, value): (&str, &str)| path.replace(name, value);
    names.into_iter().fold(pattern.to_owned(), fill)
}

async fn ask(cluster: &Cluster, method: Method, path: &str, body: Option<&Value>) -> Value {
    let api = cluster.api().expect("a client");
    let answer = api.at(0, method, path, body).await.expect("a response");
    assert!(answer.status.is_success(), "{path}: {}", answer.body);
    answer.body
}

/// Reads a setting, without the fields that differ between clusters.
async fn read(cluster: &Cluster, pattern: &str) -> Value {
    if pattern.ends_with("/dead-letter-limit") {
        let mut stats = ask(cluster, Method::GET, "/v1/queues/q/stats", None).await;
        return stats["dead_letters"]["max"].take();
    }
    let mut value = ask(cluster, Method::GET, &filled(pattern), None).await;
    let fields = value.as_object_mut().expect("an object");
    for name in [
        "status",
        "revision",
        "incarnation",
        "building",
        "created_at",
        "updated_at",
    ] {
        fields.remove(name);
    }
    value
}

/// Fails for a `PUT` route, or a field of its body, that the round trip does not cover.
fn check_coverage(document: &Value) {
    let settings = settings();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        if methods["put"].is_null() || OUTSIDE.iter().any(|(end, _)| path.ends_with(end)) {
            continue;
        }
        let sample = settings.iter().find(|(pattern, _)| pattern == path);
        let advice = "give it a manifest field and a row in `settings`, or a reason in `OUTSIDE`";
        let (_, body) = sample.unwrap_or_else(|| panic!("PUT {path} is new: {advice}"));
        let schema = &methods["put"]["requestBody"]["content"]["application/json"]["schema"];
        let name = schema["$ref"].as_str().and_then(|it| it.rsplit('/').next());
        let name = name.expect("a named schema");
        let fields = document["components"]["schemas"][name]["properties"].as_object();
        let missing: BTreeSet<_> = (fields.expect("fields").iter())
            .filter(|(field, schema)| schema["readOnly"] != true && body[field.as_str()].is_null())
            .map(|(field, _)| field)
            .filter(|field| !REPORTED.contains(&field.as_str()))
            .collect();
        assert!(
            missing.is_empty() || HELD_WHOLE.contains(&name),
            "PUT {path} has the new fields {missing:?}: export them, and set them in `settings`"
        );
    }
}

#[tokio::test]
async fn every_setting_reaches_an_empty_cluster_or_has_a_reason() {
    let (source, target) = tokio::join!(Cluster::start(1, ""), Cluster::start(1, ""));
    let (source, target) = (source.expect("a node"), target.expect("a node"));
    check_coverage(&ask(&source, Method::GET, "/openapi.json", None).await);
    for (pattern, body) in settings() {
        ask(&source, Method::PUT, &filled(pattern), Some(&body)).await;
    }
    let said = run(
        &source,
        "punctual export plain 2>&1; punctual export all --all-settings 2>&1",
    );
    for text in [
        "`brake` of Queue/q, ConcurrencyKey/t/.db/../main é, JobKind/Mail:send/v2;",
        "`dead_letter_limit` of Queue/q;",
        "`log_limit` of Queue/q;",
        "`indexed_labels` of Tenant/t;",
        "`max_leased` of ConcurrencyKey/t/",
        "the circuit breaker of Queue/q has `mode: manual`",
        "Queue/q (and 2 more) contains the URL or headers of `notify.http`",
    ] {
        assert!(said.contains(text), "{text}\nis not in\n{said}");
    }
    let files = source.dir().join("all").canonicalize().expect("the files");
    run(
        &target,
        &format!("punctual apply '{}' -c c", files.display()),
    );
    for (pattern, _) in settings() {
        assert_eq!(
            read(&source, pattern).await,
            read(&target, pattern).await,
            "{pattern}"
        );
    }
    // A collection that was adopted without the settings gains them later, and no object changes.
    run(
        &source,
        r#"punctual adopt plain -c c
           punctual export rest --all-settings 2>&1 | grep 'Queue/q; to include it, export with -c c --all-settings'
           punctual export later -c c --all-settings
           cp -r rest/. later
           diff -r all later
           punctual adopt later -c c -o json > plan 2> notes
           test $(grep -c warning: notes) = 0
           test $(grep -c '"path"' plan) = 0"#,
    );
}

#[tokio::test]
async fn declared_schedules_and_credentials_are_named_or_left_out() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    run(
        &cluster,
        r#"punctual schedule put own --cron @yearly
           punctual schedule put report --cron @yearly --label punctual.app=shop
           punctual channel put chat --type slack --url https://example.com/LIVESECRET
           punctual export plain 2> notes
           grep 'warning: the app "shop" declares the schedule default/report' notes
           grep 'warning: .* channel default/chat contains a credential (url)' notes
           punctual plan plain -c c --adopt 2> notes # exit code 2
           grep 'warning: the app "shop" declares default/report,' notes
           punctual export clean --skip-declared --hide-credentials
           test "$(ls clean/schedule/default)" = own.yaml
           grep -F 'url: "${chat_url}"' clean/channel/default/chat.yaml
           punctual plan clean -c c --adopt --format md > comment 2> notes # exit code 2
           grep LIVESECRET comment
           grep 'warning: the plan shows a credential of Channel/default/chat' notes
           punctual plan clean -c c --adopt --format md --hide-credentials > comment 2>&1 # exit code 2
           test $(grep -c 'LIVESECRET\|shows a credential' comment) = 0
           grep -F '"(hidden)" -> "${chat_url}"' comment
           grep 'warning: Channel/default/chat: .*chat_url' comment
           echo '{kind: Queue, name: q, spec: {brake: {notify: {http: {url: "https://example.com/LIVESECRET"}}}}}' > q.yaml
           punctual plan q.yaml -c q --format md > comment 2> notes # exit code 2
           grep 'warning: the plan shows a credential of Queue/q' notes
           punctual plan q.yaml -c q --format md --hide-credentials > comment # exit code 2
           grep -F 'spec.brake.notify.http.url: "(hidden)"' comment"#,
    );
}

#[tokio::test]
async fn a_plan_counts_the_declared_schedules_and_channels_that_it_does_not_name() {
    let cluster = Cluster::start(1, "").await.expect("a node");
    run(
        &cluster,
        r#"for n in $(seq 23); do echo "@yearly echo $n"; done > crontab
           punctual import crontab crontab --queue q --apply
           punctual export plain
           punctual plan plain -c c --adopt --format md > comment # exit code 2
           test $(grep -c 'declares .*--skip-declared`$' comment) = 20
           grep 'the same applies to 3 more' comment
           $(grep -o 'punctual export [^`]*json' comment) | grep '"declared"'
           channels() { for n in $(seq $1); do printf -- '---\n{kind: Channel, name: default/c%s, spec: {type: slack, url: "${absent}"}}\n' $n; done; }
           channels 100 > few.yaml; channels 102 > many.yaml
           punctual plan few.yaml -c c 2> notes # exit code 2
           test $(grep -c warning: notes) = 100
           punctual plan many.yaml -c c 2> notes # exit code 2
           grep 'also store the secrets of the other 2$' notes"#,
    );
}
