//! Tests that a past clock correction changes no time in any response.
//!
//! Three nodes get the same requests at the same calendar times. The clocks of two were corrected before, one in each
//! direction. A time that is not converted, or is converted twice, then differs from that of the third node.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;

use serde_json::Value;

use super::{TENANT, set_clock};
use crate::testing::user::{ask, created};
use crate::testing::{START, TestNode, TestResponse, request};
use crate::tests::dry_run_responses::WRITES;
use crate::tests::{invitations, sso};
use punctual_api::access::{AuthMode, Permission};
use punctual_api::routes::RouteMatch;
use punctual_base::time::corrections::Corrections;
use punctual_base::time::{Millis, duration};
use punctual_leader::testing::FakeCluster;
use punctual_model::access::Role;
use punctual_model::cluster::BackupAttempt;
use punctual_model::command::Envelope;
use punctual_model::command::admin::RecordBackup;

const SCENARIO: &str = include_str!("scenario.txt");
const CORRECTION: i64 = 10 * 24 * super::HOUR;
/// The dates on which the three nodes start. Times from before a correction are shown as the wrong
/// clock read them, so these dates differ between the nodes.
const FIRST_DAYS: [&str; 3] = ["2026-02-19", "2026-03-01", "2026-03-11"];

/// The values of each parameter in a path. A value in braces stands for the latest generated id.
const NAMES: &[(&str, &str)] = &[
    ("batch", "{batch}"),
    ("calendar", "c"),
    ("channel", "c"),
    (
        "execution",
        "running done dead retrying released later dependent cancelled ready",
    ),
    ("key", "k"),
    ("kind", "k"),
    ("operation", "{operation}"),
    ("plan", "{plan}"),
    ("provider", "pg"),
    ("queue", "q unserved"),
    (
        "resource",
        "Schedule%2Fdefault%2Fmanaged Schedule%2Fdefault%2Fexternal",
    ),
    ("schedule", "once often expiring child paused"),
    ("tenant", "default"),
];

/// The routes that can return timestamps, but that this test cannot check. Each has its reason.
const UNSEEN: &[&str] = &[
    // Its jobs never have times, because a scan does not store them.
    "listUnmanagedJobs",
    // Its times are not converted: see `Run::record`.
    "listAuditChain",
    // These have times only on a node with a backup schedule, and then the same as the backup status.
    "confirmBackupsOff",
    "confirmUploadsOff",
    "requestBackup",
    // It has only scheduled times, which a correction does not move.
    "rerunProblem",
    // They have times only after a restore: see `restore_hold`.
    "getRestore",
    "continueRestore",
    "acknowledgeRestore",
];

/// The times in one response, each with its JSON pointer.
struct Observation {
    route: &'static str,
    request: String,
    status: u16,
    times: Vec<String>,
}

struct Run {
    node: TestNode,
    token: String,
    /// The latest generated ids, by their placeholder.
    ids: BTreeMap<&'static str, String>,
    seen: Vec<Observation>,
}

impl Run {
    async fn after_correction(by: i64) -> Self {
        let cluster = FakeCluster::with_manual_clock(START.shifted(-by));
        let node = TestNode::over(cluster, AuthMode::Required);
        invitations::add_authority(&node);
        let root = node.first_token().await;
        // Create a schedule first, because an empty cluster adopts a new time without recording a
        // correction.
        let (path, yearly) = (
            format!("{TENANT}/schedules/first"),
            r#"{"rule":{"cron":"0 0 1 1 *"}}"#,
        );
        ask(&node, &root, "PUT", &path, yearly).await.must(201);
        set_clock(&node, by).await;
        node.wait(Millis::days(2));
        let admin = r#"{"token":"admin","roles":["admin"],"payloads":true}"#;
        let token = created(&node, &root, admin).await;
        let mut run = Self {
            node,
            token,
            ids: BTreeMap::new(),
            seen: Vec::new(),
        };
        let lines = SCENARIO.lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            run.step(line).await;
        }
        for (method, target, body) in WRITES {
            run.send(method, target, body).await;
        }
        run.read_all().await;
        run
    }

    async fn step(&mut self, line: &str) {
        let request = line.trim_start_matches("! ");
        let mut words = request.splitn(3, ' ');
        let [verb, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        match verb {
            "read" => self.read_all().await,
            "wait" => self.node.wait(duration::parse(target).unwrap()),
            "backup" => self.record_backup().await,
            "sign-in" => self.sign_in(target).await,
            "failover" => {
                self.node.cluster.depose();
                self.node.settled().await;
                self.node.cluster.elect(0);
            }
            method => {
                let response = self.send(method, target, body).await;
                let must_succeed = request == line;
                assert_eq!(
                    response.status < 300,
                    must_succeed,
                    "{line}: {}",
                    response.body
                );
            }
        }
    }

    async fn record_backup(&self) {
        let api = &self.node.api;
        let attempt = BackupAttempt {
            started_at: api.leader.now(),
            node: api.config.node,
            name: "backup".to_owned(),
            error: None,
            is_uploaded: None,
            directory: None,
        };
        let record = Envelope::leader(RecordBackup { attempt }.into());
        api.leader.submit(vec![record]).await.unwrap();
    }

    /// Calls a single sign-on route, but skips the identity check, which would need an identity
    /// provider.
    async fn sign_in(&mut self, path: &str) {
        let (sent, grant) = (request("POST", path, b"{}", &[]), sso::grant(Role::Viewer));
        // This call bypasses the dispatcher, so it must install the clock corrections itself.
        let response = {
            let corrections = self.node.api.leader.corrections();
            let mut session = pin!(sso::sign_in(&self.node, sent, grant, Vec::new(), 1));
            poll_fn(|context| {
                Corrections::during(corrections.as_ref(), || session.as_mut().poll(context))
            })
            .await
        };
        self.record("POST", path, format!("sign-in {path}"), &response);
    }

    /// Calls every route that only reads and needs no body, with every value of its parameters.
    async fn read_all(&mut self) {
        // The leader records hosts in the background.
        self.node.cluster.pass(1_000).await;
        let api = self.node.api.clone();
        for route in api.routes().iter() {
            let only_reads = route.method == "GET" || route.right() == Permission::Read;
            if !only_reads || route.body.is_some() {
                continue;
            }
            let mut targets = vec![route.pattern.to_owned()];
            for name in route.path_names() {
                let found = NAMES.iter().find(|(of, _)| *of == name);
                let (_, values) = found.unwrap_or_else(|| panic!("add {name} to NAMES"));
                let place = format!("{{{name}}}");
                let filled = values.split(' ').flat_map(|value| {
                    Vec::from_iter(targets.iter().map(|it| it.replace(&place, value)))
                });
                targets = filled.collect();
            }
            for target in targets {
                self.send(route.method, &target, "").await;
            }
        }
    }

    async fn send(&mut self, method: &str, target: &str, body: &str) -> TestResponse {
        let request = format!("{method} {target} {body}");
        let fill = |text: &str| {
            let ids = self.ids.iter();
            ids.fold(text.replace('~', TENANT), |text, (name, id)| {
                text.replace(name, id)
            })
        };
        let (target, body) = (fill(target), fill(body));
        let response = ask(&self.node, &self.token, method, &target, &body).await;
        self.record(method, &target, request, &response);
        response
    }

    fn record(&mut self, method: &str, target: &str, request: String, response: &TestResponse) {
        let path = target.split('?').next().unwrap();
        let RouteMatch::Route(route, _) = self.node.api.routes().find(method, path) else {
            panic!("{request} has no route");
        };
        let route = route.id;
        self.remember_ids(route, &response.body);
        let mut times = Vec::new();
        // The audit hash covers the stored times, so this route must not convert them.
        if path != "/v1/audit/chain" {
            collect_times("", &response.body, &mut times);
        }
        // Generated ids decide the order of some lists.
        times.sort_unstable();
        self.seen.push(Observation {
            route,
            request,
            status: response.status,
            times,
        });
    }

    fn remember_ids(&mut self, route: &str, body: &Value) {
        let problem = body["items"][0]
            .get("id")
            .filter(|_| route == "listProblems");
        let invitation = body.get("secret").filter(|_| route == "createInvitation");
        for (name, id) in [
            ("{batch}", body.get("batch_id")),
            ("{invitation}", invitation),
            ("{operation}", body.get("operation")),
            ("{plan}", body.get("plan_hash")),
            ("{problem}", problem),
        ] {
            if let Some(Value::String(id)) = id {
                self.ids.insert(name, id.clone());
            }
        }
        let (lease, job) = (&body["leases"][0], &body["send"]);
        for (name, object, fields) in [
            (
                "{lease",
                lease,
                ["execution_id", "attempt", "fencing_token"],
            ),
            ("{job", job, ["name", "owner", "fence"]),
        ] {
            if object.is_object() {
                let fields = fields.map(|name| format!("\"{name}\":{}", object[name]));
                self.ids.insert(name, format!("{{{}", fields.join(",")));
            }
        }
    }
}

/// Finds the timestamps and dates in `value`, also inside sentences, and the ages in milliseconds.
fn collect_times(pointer: &str, value: &Value, times: &mut Vec<String>) {
    match value {
        Value::Array(items) => items
            .iter()
            .for_each(|it| collect_times(pointer, it, times)),
        Value::Object(members) => {
            for (name, member) in members {
                collect_times(&format!("{pointer}/{name}"), member, times);
            }
        }
        Value::Number(age) if pointer.ends_with("age_ms") => times.push(format!("{pointer} {age}")),
        Value::String(text) => {
            for (at, _) in text.match_indices("2026-") {
                let is_part = |c: &char| c.is_ascii_digit() || "-T:.".contains(*c);
                let time: String = text[at..].chars().take_while(is_part).collect();
                if !FIRST_DAYS.iter().any(|day| time.starts_with(day)) {
                    times.push(format!("{pointer} {time}"));
                }
            }
        }
        _ => {}
    }
}

/// Whether a part of the OpenAPI document contains a timestamp, also through references.
fn has_time<'a>(document: &'a Value, part: &'a Value, visited: &mut BTreeSet<&'a str>) -> bool {
    if let Some(reference) = part["$ref"].as_str() {
        let target = document.pointer(&reference[1..]).unwrap();
        return visited.insert(reference) && has_time(document, target, visited);
    }
    match part {
        Value::Array(items) => items.iter().any(|it| has_time(document, it, visited)),
        Value::Object(members) => members.values().any(|it| has_time(document, it, visited)),
        text => text == "date-time",
    }
}

/// The routes that this run failed to cover: they can return a timestamp, but never succeeded. A
/// `GET` route counts as covered only if it also returned a timestamp.
fn unseen_routes(run: &Run) -> BTreeSet<&'static str> {
    let document: Value = serde_json::from_slice(crate::openapi::of_node(&run.node.api)).unwrap();
    let routes = run.node.api.routes().iter().filter(|route| {
        let operation = &document["paths"][route.pattern][route.method.to_lowercase()];
        let mut own = run.seen.iter().filter(|it| it.route == route.id);
        has_time(&document, &operation["responses"], &mut BTreeSet::new())
            && !own.any(|it| it.status < 300 && (route.method != "GET" || !it.times.is_empty()))
    });
    routes.map(|route| route.id).collect()
}

#[tokio::test(start_paused = true)]
async fn a_past_correction_changes_no_time_in_any_response() {
    let expected = Run::after_correction(0).await;
    let mut differences = BTreeSet::new();
    for by in [CORRECTION, -CORRECTION] {
        let corrected = Run::after_correction(by).await;
        for (right, seen) in expected.seen.iter().zip(&corrected.seen) {
            if (right.status, &right.times) != (seen.status, &seen.times) {
                let [right_text, seen_text] = [(right, seen), (seen, right)].map(|(one, other)| {
                    let own = one.times.iter().filter(|it| !other.times.contains(it));
                    let (status, count) = (one.status, one.times.len());
                    format!(
                        "{status} with {count} times {:?}",
                        Vec::from_iter(own.take(5))
                    )
                });
                differences.insert(format!(
                    "{}: {seen_text} instead of {right_text}",
                    seen.request
                ));
            }
        }
    }
    let unseen = unseen_routes(&expected);
    assert!(
        differences.is_empty() && unseen == BTreeSet::from_iter(UNSEEN.iter().copied()),
        "{}\nroutes that show no time, which must be those of UNSEEN: {unseen:?}",
        Vec::from_iter(differences).join("\n")
    );
}
