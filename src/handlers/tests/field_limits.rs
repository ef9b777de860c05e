//! Tests that the server applies the limits and defaults that the OpenAPI document and `/v1/limits` publish.

mod sample_requests;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use self::sample_requests::SAMPLES;
use crate::openapi::fields::{CHOICES, PATTERNS};
use crate::testing::TestNode;
use punctual_api::routes::Route;
use punctual_base::time::{Millis, duration};
use punctual_validate::defaults::PARAMS;
use punctual_wire::limits::{Bound, FIELDS};

const SCHEDULES: &str = "/v1/tenants/default/schedules";
const EXECUTIONS: &str = "/v1/tenants/default/executions";

/// Numeric request fields that are identifiers, and so have no published range.
const UNBOUNDED: &[(&str, &str)] = &[
    ("AddMember", "node"),
    ("CreateRollback", "version"),
    ("Manifest", "expected_version"),
    ("RevokeItem", "fencing_token"),
    ("TransferLeadership", "to"),
];

async fn document(node: &TestNode) -> Value {
    node.ask("GET", "/openapi.json", "").await.must(200).body
}

fn is(field: &Value, kind: &str) -> bool {
    match &field["type"] {
        Value::Array(all) => all.iter().any(|one| one == kind),
        one => one == kind,
    }
}

/// Builds a value of the field's type whose magnitude or length is `size`.
fn sized(field: &Value, size: u64) -> Value {
    let count = usize::try_from(size).unwrap();
    if field["additionalProperties"].is_object() {
        return json!({"default": size});
    }
    if is(field, "integer") {
        return json!(size);
    }
    if is(field, "number") {
        return json!(f64::from(u32::try_from(size).unwrap()) / 1_000.0);
    }
    if is(field, "array") {
        let item = match field["items"]["$ref"].is_string() {
            true => json!({}),
            false => json!("a"),
        };
        return vec![item; count].into();
    }
    if is(field, "string") {
        return "a".repeat(count).into();
    }
    json!(format!("{size}ms"))
}

/// Formats the maximum value that `row` allows, as an error message shows it.
fn greatest(field: &Value, row: &Bound) -> String {
    let is_duration = field["additionalProperties"].is_null()
        && !["integer", "number", "array", "string"]
            .iter()
            .any(|kind| is(field, kind));
    if is_duration {
        return duration::format(Millis(row.max));
    }
    if is(field, "number") {
        return row.decimals().1.to_string();
    }
    // A value above `u32::MAX` fails in parsing, so the error names the type.
    match row.max == u64::from(u32::MAX) {
        true => "u32".to_owned(),
        false => row.max.to_string(),
    }
}

/// Whether a response has an error at the pointer `place`, whose message contains `word` if that is given.
fn is_rejected(answer: &Value, place: &str, word: Option<&str>) -> bool {
    let mut errors = answer["errors"].as_array().into_iter().flatten();
    errors.any(|error| {
        let detail = error["detail"].as_str().unwrap();
        let mut words = detail.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
        error["pointer"] == place && word.is_none_or(|word| words.any(|one| one == word))
    })
}

/// Builds a request that sets a field of the type `name` to `value`. Returns the endpoint, the body and the field's
/// JSON pointer.
fn request_with(name: &str, field: &str, value: Value) -> (&'static str, Value, String) {
    let place = SAMPLES.iter().find(|(of, ..)| *of == name);
    let (_, call, body, at) = place.unwrap_or_else(|| panic!("{name} has no place"));
    let mut body: Value = serde_json::from_str(body).unwrap();
    let object = body.pointer_mut(at).unwrap();
    if name == "Rule" && matches!(field, "max_occurrences" | "jitter" | "exclude_dates") {
        object["every"] = json!("1h");
    }
    if field == "parents_within" {
        *object = json!({"after_schedules": ["parent"]});
    }
    if name == "ReportItem" {
        let is_failure = field == "retry_in_ms";
        object["action"] = json!(if is_failure { "fail" } else { "release" });
    }
    object[field] = value;
    (call, body, format!("{at}/{field}"))
}

#[tokio::test]
async fn the_server_applies_the_minimum_and_maximum_of_every_field() {
    let node = TestNode::leading();
    let document = document(&node).await;
    for (name, field, row) in FIELDS {
        let schema = &document["components"]["schemas"][*name]["properties"][*field];
        assert!(schema.is_object(), "{name}.{field} is no field");
        let greatest = greatest(schema, row);
        let above = Some((row.max + 1, Some(greatest.as_str())));
        let below = row.min.checked_sub(1).map(|size| (size, None));
        for (size, word) in above.into_iter().chain(below) {
            let (call, body, mut place) = request_with(name, field, sized(schema, size));
            if schema["additionalProperties"].is_object() {
                place.push_str("/default");
            }
            let (method, target) = call.split_once(' ').unwrap_or(("POST", call));
            let answer = node.ask(method, target, &body.to_string()).await;
            assert!(
                (400..500).contains(&answer.status) && is_rejected(&answer.body, &place, word),
                "{name}.{field} of {size}, {word:?}: {:#}",
                answer.body
            );
        }
    }
}

#[tokio::test]
async fn the_server_applies_the_limits_of_every_parameter() {
    let node = TestNode::leading();
    let rule = r#"{"rule":{"every":"1h"}}"#;
    let schedule = format!("{SCHEDULES}/x");
    node.ask("PUT", &schedule, rule).await.must(201);
    let mut seen = BTreeSet::new();
    for route in node.api.routes().iter().filter(|r| r.method == "GET") {
        for param in route.params.iter().filter(|p| p.kind == "integer") {
            let (name, row, _) = PARAMS
                .iter()
                .find(|(name, ..)| *name == param.name)
                .unwrap();
            let path = route
                .pattern
                .replace("{schedule}", "x")
                .replace("{tenant}", "default");
            let target = format!("{path}?{name}={}", row.max + 1);
            let answer = node.ask("GET", &target, "").await.must(400);
            let place = format!("query:{name}");
            let greatest = row.max.to_string();
            assert!(
                is_rejected(&answer.body, &place, Some(&greatest)),
                "{target}: {:#}",
                answer.body
            );
            seen.insert(*name);
        }
    }
    assert_eq!(seen.len(), PARAMS.len(), "{seen:?}");
}

/// Fills in a route's path parameters. The tenant and schedule exist; the other objects do not.
fn target(pattern: &str) -> String {
    let known = pattern
        .replace("{schedule}", "x")
        .replace("{tenant}", "default");
    let others = known
        .split('{')
        .enumerate()
        .map(|(i, part)| match (i, part.split_once('}')) {
            (1.., Some((_, rest))) => format!("1{rest}"),
            _ => part.to_owned(),
        });
    others.collect()
}

#[tokio::test]
async fn the_server_accepts_exactly_the_documented_parameter_values() {
    let node = TestNode::leading();
    let rule = r#"{"rule":{"every":"1h"}}"#;
    node.ask("PUT", &format!("{SCHEDULES}/x"), rule)
        .await
        .must(201);
    let mut seen = BTreeSet::new();
    for route in node
        .api
        .routes()
        .iter()
        .filter(|r| r.pattern != "/v1/cluster/backup")
    {
        for param in &route.params {
            let Some((name, words)) = CHOICES.iter().find(|(name, _)| *name == param.name) else {
                continue;
            };
            let target = target(route.pattern);
            let body = if route.body.is_some() { rule } else { "" };
            for word in *words {
                let answer = node
                    .ask(route.method, &format!("{target}?{name}={word}"), body)
                    .await;
                assert_ne!(answer.status, 400, "{target} {word}: {:#}", answer.body);
            }
            let answer = node
                .ask(route.method, &format!("{target}?{name}=neither"), body)
                .await;
            let place = format!("query:{name}");
            assert!(
                is_rejected(&answer.must(400).body, &place, None),
                "{target}?{name}"
            );
            seen.insert(*name);
        }
    }
    assert_eq!(seen.len(), CHOICES.len(), "{seen:?}");
}

#[tokio::test]
async fn names_in_paths_that_do_not_match_their_pattern_are_rejected() {
    let node = TestNode::leading();
    let mut seen = BTreeSet::new();
    // Skip routes that require a body, because they may report a body error first.
    let needs_body = |route: &Route| route.body.as_ref().is_some_and(|(_, needs)| *needs);
    for route in node.api.routes().iter().filter(|r| !needs_body(r)) {
        for name in route
            .path_names()
            .filter(|name| PATTERNS.iter().any(|(of, _)| of == name))
        {
            // No name pattern allows a space.
            let target = target(&route.pattern.replace(&format!("{{{name}}}"), "a%20b"));
            let body = route.body.as_ref().map_or("", |_| "{}");
            let answer = node.ask(route.method, &target, body).await;
            let place = format!("path:{name}");
            // Token names are looked up without validation, so they get a 404.
            let is_absent = name == "token" && answer.status == 404;
            assert!(
                is_absent || is_rejected(&answer.body, &place, None),
                "{target}: {:#}",
                answer.body
            );
            seen.insert(name);
        }
    }
    assert_eq!(seen.len(), PATTERNS.len() - 4, "{seen:?}");
}

/// The names of the schemas that request bodies use, ignoring read-only fields.
fn request_schemas(document: &Value) -> BTreeSet<String> {
    let mut left = Vec::new();
    for item in document["paths"].as_object().unwrap().values() {
        for operation in item.as_object().unwrap().values() {
            left.push(&operation["requestBody"]);
        }
    }
    let mut found = BTreeSet::new();
    while let Some(value) = left.pop() {
        match value {
            Value::Object(map) if map.get("readOnly") != Some(&json!(true)) => {
                if let Some(Value::String(target)) = map.get("$ref") {
                    let name = target.rsplit('/').next().unwrap();
                    if found.insert(name.to_owned()) {
                        left.push(&document["components"]["schemas"][name]);
                    }
                }
                left.extend(map.values());
            }
            Value::Array(list) => left.extend(list),
            _ => {}
        }
    }
    found
}

#[tokio::test]
async fn every_number_of_a_request_has_a_published_range() {
    let node = TestNode::leading();
    let document = document(&node).await;
    let limits = node.ask("GET", "/v1/limits", "").await.must(200).body;
    let published = |name: &str| -> (Value, Value) {
        let mut rows = limits["limits"].as_array().unwrap().iter();
        let row = rows.find(|row| row["name"] == name.to_ascii_lowercase());
        let row = row.unwrap_or_else(|| panic!("{name} is not published"));
        let scaled = |value: &Value| match row["unit"] == "thousandths" {
            true => json!(value.as_f64().unwrap_or(0.0) / 1_000.0),
            false => json!(value.as_u64().unwrap_or(0)),
        };
        (scaled(&row["min"]), scaled(&row["max"]))
    };
    let mut count = 0;
    for name in request_schemas(&document) {
        let no_fields = Map::new();
        let fields = document["components"]["schemas"][&name]["properties"].as_object();
        for (field, schema) in fields.unwrap_or(&no_fields) {
            let is_number = is(schema, "integer") || is(schema, "number");
            // These fields identify a lease, so they have no range.
            let names_a_lease = matches!(field.as_str(), "attempt" | "fencing_token");
            let place = (name.trim_end_matches("Patch"), field.as_str());
            if !is_number
                || names_a_lease
                || schema["readOnly"] == true
                || UNBOUNDED.contains(&place)
            {
                continue;
            }
            let row = FIELDS.iter().find(|(of, f, _)| (*of, *f) == place);
            let (_, _, row) = row.unwrap_or_else(|| panic!("{place:?} has no row"));
            let said = (schema["minimum"].clone(), schema["maximum"].clone());
            assert_eq!(said, published(row.name), "{place:?}");
            count += 1;
        }
    }
    assert!(count > 30, "{count}");
}

/// Asserts that `shown` has the documented default in every field of the schema `name`, except the fields in `but`.
fn compare(document: &Value, name: &str, shown: &Value, but: &[&str]) {
    let mut count = 0;
    for (field, schema) in document["components"]["schemas"][name]["properties"]
        .as_object()
        .unwrap()
    {
        let Some(default) = schema
            .get("default")
            .filter(|_| !but.contains(&field.as_str()))
        else {
            continue;
        };
        assert_eq!(&shown[field], default, "{name}.{field}");
        count += 1;
    }
    assert!(count > 0, "{name} has no defaults");
}

#[tokio::test]
async fn omitted_fields_get_their_documented_defaults() {
    let node = TestNode::leading();
    let document = document(&node).await;
    let target = format!("{SCHEDULES}/x");
    let rule = json!({"rule": {"cron": "@daily"}});
    let schedule = node
        .ask("PUT", &target, &rule.to_string())
        .await
        .must(201)
        .body;
    compare(&document, "Schedule", &schedule, &[]);
    // Skip `time_zone`. Its default is UTC, but the server leaves it unset so that it can warn about the omission.
    compare(&document, "Rule", &schedule["rule"], &["time_zone"]);
    let next = &schedule["status"]["next"];
    assert!(
        next["nominal_at"]
            .as_str()
            .unwrap()
            .ends_with("T00:00:00.000Z"),
        "{next}"
    );
    compare(&document, "RetryPolicy", &schedule["retry"], &[]);
    compare(&document, "MisfirePolicy", &schedule["misfire"], &[]);
    compare(&document, "OverlapPolicy", &schedule["overlap"], &[]);
    compare(&document, "OnCompleted", &schedule["on_completed"], &[]);
    let rate = json!({"rate": {"count": 1, "per": "1s"}}).to_string();
    let queue = node.ask("PUT", "/v1/queues/q", &rate).await.must(201).body;
    compare(&document, "Queue", &queue, &[]);
    compare(&document, "Rate", &queue["rate"], &[]);
    let tenant = node.ask("PUT", "/v1/tenants/t", "{}").await.must(201).body;
    compare(&document, "Tenant", &tenant, &[]);
    for _ in 0..2 {
        let execution = node
            .ask("POST", EXECUTIONS, r#"{"kind":"a"}"#)
            .await
            .must(201)
            .body;
        // Skip the field `past`, which only affects how a submission is validated and is not stored.
        compare(&document, "SubmitExecution", &execution, &["past"]);
    }
    let preview = node
        .ask("POST", "/v1/schedules:preview", &rule.to_string())
        .await
        .must(200)
        .body;
    let count = preview["occurrences"].as_array().unwrap().len();
    let shown = json!({"count": count, "tenant": "default"});
    compare(&document, "Preview", &shown, &[]);
    let retries = node
        .ask(
            "POST",
            "/v1/retries:preview",
            r#"{"retry":{"max_attempts":100}}"#,
        )
        .await
        .must(200)
        .body;
    let count = retries["delays"].as_array().unwrap().len();
    compare(&document, "RetryPreview", &json!({"count": count}), &[]);
}

#[test]
fn a_minimal_claim_gets_the_documented_defaults() {
    let (_, shown) = punctual_validate::defaults::by_type()
        .into_iter()
        .find(|(name, _)| *name == "Claim")
        .unwrap();
    let mut issues = punctual_validate::field_errors::ValidationErrors::default();
    let wire = serde_json::from_value(json!({"worker_id": "w", "queues": ["q"]})).unwrap();
    let claim = punctual_api::leases::claim(&mut issues, wire, None, &mut || 0).unwrap();
    let asked = json!({
        "max": claim.max, "max_bytes": claim.max_bytes, "wait_ms": claim.wait.0,
        "lease_ms": claim.lease.0,
    });
    assert_eq!(asked, shown);
}
