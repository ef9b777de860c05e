//! Tests that the OpenAPI document matches the route table, and that client generators can read it.

#[path = "../../../jepsen/src/skip.rs"]
mod skip;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_api::routes::RepeatWith;

async fn document() -> Value {
    TestNode::leading()
        .ask("GET", "/openapi.json", "")
        .await
        .must(200)
        .body
}

#[tokio::test]
async fn every_route_is_in_the_document_and_nothing_else() {
    let node = TestNode::leading();
    let document = document().await;
    let mut described = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys() {
            described.insert(format!("{} {path}", method.to_uppercase()));
        }
    }
    let routed: BTreeSet<_> = node
        .api
        .routes()
        .iter()
        .map(|r| format!("{} {}", r.method, r.pattern))
        .collect();
    assert_eq!(described, routed);
    assert!(routed.len() > 60, "{}", routed.len());
}

#[tokio::test]
async fn the_headers_for_repeats_are_optional_parameters_exactly_where_they_apply() {
    let node = TestNode::leading();
    let document = document().await;
    let about = document["info"]["description"].as_str().unwrap();
    assert!(about.contains("`x-repeat.with`") && about.contains("`X-Write-Epoch`"));
    for route in node.api.routes().iter() {
        let operation = &document["paths"][route.pattern][route.method.to_lowercase()];
        let is_write = route.repeat.with == RepeatWith::Key;
        for (name, is_automatic) in [("Idempotency-Key", !route.keyed), ("X-Write-Epoch", true)] {
            let all = operation["parameters"].as_array().into_iter().flatten();
            let found: Vec<_> = all.filter(|it| it["name"] == name).collect();
            assert_eq!(found.len(), usize::from(is_write), "{} {name}", route.id);
            for header in found {
                assert!(header["in"] == "header" && header["required"] == false);
                assert_eq!(header["x-automatic"] == true, is_automatic, "{}", route.id);
            }
        }
    }
}

fn references(value: &Value, into: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(name)) = map.get("$ref") {
                into.insert(name.clone());
            }
            map.values().for_each(|v| references(v, into));
        }
        Value::Array(list) => list.iter().for_each(|v| references(v, into)),
        _ => {}
    }
}

#[tokio::test]
async fn every_reference_leads_to_a_schema_and_every_operation_is_named_once() {
    let document = document().await;
    assert_eq!(document["openapi"], "3.1.0");
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.len() > 50, "{}", found.len());
    for reference in found {
        let name = reference.strip_prefix("#/components/schemas/").unwrap();
        assert!(schemas.contains_key(name), "{name} is missing");
    }
    let mut ids = BTreeSet::new();
    for item in document["paths"].as_object().unwrap().values() {
        for operation in item.as_object().unwrap().values() {
            let id = operation["operationId"].as_str().unwrap().to_owned();
            assert!(ids.insert(id.clone()), "{id} twice");
            assert!(!operation["summary"].as_str().unwrap().is_empty(), "{id}");
            assert!(
                operation["responses"].as_object().unwrap().len() > 1,
                "{id}"
            );
        }
    }
}

#[tokio::test]
async fn every_field_of_every_type_says_what_it_means() {
    let document = document().await;
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        let properties = schema["properties"].as_object();
        for (field, property) in properties.into_iter().flatten() {
            // An optional field that references another schema has its description inside the `oneOf` or `anyOf`.
            let inside = ["oneOf", "anyOf"].map(|key| property[key].as_array());
            let mut said = inside
                .into_iter()
                .flatten()
                .flatten()
                .chain([property])
                .map(|p| p["description"].is_string());
            assert!(said.any(|said| said), "{name}.{field} has no description");
        }
    }
}

/// Collects the constructs that client generators reject or silently drop. `at` is a JSON pointer into the document.
fn find_unsupported(document: &Value, at: &str, found: &mut Vec<String>) {
    let value = document.pointer(at).unwrap();
    if let Some(list) = value.as_array() {
        (0..list.len()).for_each(|i| find_unsupported(document, &format!("{at}/{i}"), found));
    }
    let Some(map) = value.as_object() else { return };
    let has_names = at.ends_with("/properties") || at.ends_with("/responses");
    for (name, member) in map {
        let place = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
        let wrong = match name.as_str() {
            _ if has_names => None,
            "oneOf" | "anyOf" | "allOf" => {
                let is_choice = member.as_array().unwrap().len() > 1;
                (!is_choice).then_some("a choice of one")
            }
            "default" => {
                let is_plain = member.is_string() || member.is_number() || member.is_boolean();
                (!is_plain).then_some("a default that is no plain value")
            }
            "$ref" => {
                let target = member.as_str().unwrap().strip_prefix('#').unwrap();
                let leads = document.pointer(target).is_some();
                (!leads).then_some("a reference that leads nowhere")
            }
            "required" => {
                let mut names = member.as_array().into_iter().flatten();
                let fields = map.get("properties").and_then(Value::as_object);
                let has = |n: &Value| fields.is_some_and(|f| f.contains_key(n.as_str().unwrap()));
                (!names.all(has)).then_some("a required field that is not described")
            }
            _ => None,
        };
        found.extend(wrong.map(|wrong| format!("{place}: {wrong}")));
        find_unsupported(document, &place, found);
    }
}

#[tokio::test]
async fn generators_of_clients_can_read_every_schema() {
    let document = document().await;
    let mut found = Vec::new();
    find_unsupported(&document, "", &mut found);
    assert!(found.is_empty(), "{found:#?}");
    // The only server URL is relative to the document. The empty security requirement is for nodes without
    // authentication.
    let servers = document["servers"].as_array().unwrap();
    assert_eq!((servers.len(), &servers[0]["url"]), (1, &json!("/")));
    assert_eq!(document["security"], json!([{"bearer": []}, {}]));
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            assert!(operation["operationId"].is_string(), "{method} {path}");
            let parameters = operation["parameters"].as_array();
            let named = parameters
                .into_iter()
                .flatten()
                .filter(|p| p["in"] == "path");
            assert_eq!(named.count(), path.matches('{').count(), "{method} {path}");
        }
    }
}

/// Request schemas forbid unknown fields, and response schemas mark their fields as required.
#[tokio::test]
async fn requests_forbid_unknown_fields_and_response_fields_are_required() {
    let document = document().await;
    let schema = |name: &str| &document["components"]["schemas"][name];
    let required = |name: &str| -> Vec<String> {
        serde_json::from_value(schema(name)["required"].clone()).unwrap_or_default()
    };
    for (name, fields) in [
        ("SubmitExecution", vec![]),
        ("Claim", vec!["worker_id"]),
        ("Schedule", vec!["rule"]),
        ("SchedulePatch", vec![]),
        ("AddMember", vec!["node", "peer", "api"]),
        (
            "ReportItem",
            vec!["action", "execution_id", "attempt", "fencing_token"],
        ),
    ] {
        assert_eq!(required(name), fields, "{name}");
    }
    for name in ["SubmitExecution", "Claim", "SchedulePatch", "AddMember"] {
        assert_eq!(schema(name)["additionalProperties"], false, "{name}");
    }
    // Types used in responses must allow new fields.
    for name in ["Schedule", "Rule", "Execution", "ScheduleStatus"] {
        assert!(schema(name)["additionalProperties"].is_null(), "{name}");
    }
    assert!(required("Execution").contains(&"state".to_owned()));
    assert!(!required("Execution").contains(&"payload".to_owned()));
    assert_eq!(required("Paused"), ["by", "since"]);
    for name in ["Channel", "Queue", "Schedule", "Tenant"] {
        let status = &schema(name)["properties"]["status"];
        assert_eq!(status["readOnly"], true, "{name}");
        assert_eq!(status["oneOf"][0], json!({"type": "null"}), "{name}");
    }
}

#[tokio::test]
async fn an_object_default_goes_in_the_description() {
    let document = document().await;
    let retry = &document["components"]["schemas"]["RetryPreview"]["properties"]["retry"];
    assert_eq!(retry["$ref"], "#/components/schemas/RetryPolicy");
    assert_eq!(
        retry["description"],
        "The retry policy to preview. Default: `{}`."
    );
}

#[tokio::test]
async fn the_document_lists_every_problem_code() {
    let document = document().await;
    let codes = document["x-problem-codes"].as_array().unwrap();
    assert_eq!(codes.len(), punctual_validate::problem::Code::ALL.len());
}

#[tokio::test]
async fn the_docs_page_loads_nothing_from_elsewhere() {
    let node = TestNode::leading();
    for (path, media) in [
        ("/docs", "text/html"),
        ("/docs/docs.css", "text/css"),
        ("/docs/docs.js", "text/javascript"),
    ] {
        let answer = node.ask("GET", path, "").await.must(200);
        let text = String::from_utf8(answer.reply.body.to_vec()).unwrap();
        assert!(answer.reply.content_type.starts_with(media));
        assert!(
            answer
                .header("content-security-policy")
                .starts_with("default-src 'self'")
        );
        for sign in [
            "http://",
            "https://",
            "//cdn",
            "@import",
            "innerHTML",
            "eval(",
        ] {
            assert!(!text.contains(sign), "{path} has {sign}");
        }
    }
    assert_eq!(node.ask("GET", "/", "").await.header("location"), "/docs");
}

/// Checks that the client libraries' generated methods match the OpenAPI document. The check is skipped if python3 is
/// not installed.
#[tokio::test]
async fn the_calls_of_the_clients_are_those_of_the_document() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document().await.to_string()).unwrap();
    let generate = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/generate");
    let writes = std::env::var_os("PUNCTUAL_WRITE_REFERENCE").is_some();
    let run = std::process::Command::new("python3")
        .arg(generate)
        .arg(file.path())
        .args((!writes).then_some("--check"))
        .output();
    let Ok(run) = run else {
        return skip::skip("the generated calls of the clients, because python3 is missing");
    };
    assert!(
        run.status.success(),
        "run PUNCTUAL_WRITE_REFERENCE=1 cargo test -p punctual-api calls_of_the_clients\n{}{}",
        String::from_utf8_lossy(&run.stdout),
        String::from_utf8_lossy(&run.stderr)
    );
}
