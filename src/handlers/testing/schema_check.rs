//! Checks every response in the API tests against the OpenAPI document. A missing, extra or misspelt field fails the
//! test that sent the request.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use crate::testing::TestResponse;
use punctual_api::Api;
use punctual_api::dispatch::RequestOrigin;
use punctual_api::request::Request;
use punctual_api::routes::RouteMatch;

/// Sends a request, and panics unless the response matches the OpenAPI document.
pub(crate) async fn send_checked(api: &Arc<Api>, request: Request) -> TestResponse {
    let (method, path) = (request.method.clone(), request.path.clone());
    let answer = TestResponse::of(api.respond(request, RequestOrigin::Client).await);
    check(api, &method, &path, &answer);
    answer
}

fn check(api: &Api, method: &str, path: &str, answer: &TestResponse) {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    let document =
        DOCUMENT.get_or_init(|| serde_json::from_slice(crate::openapi::of_node(api)).unwrap());
    let RouteMatch::Route(route, _) = api.routes().find(method, path) else {
        return;
    };
    let responses = &document["paths"][route.pattern][route.method.to_lowercase()]["responses"];
    let status = answer.status.to_string();
    let response = responses.get(&status).unwrap_or(&responses["default"]);
    let content = response["content"].as_object();
    let schema = content.and_then(|all| all.values().next()?.get("schema"));
    if let Some(schema) = schema.filter(|_| answer.reply.content_type.contains("json"))
        && !answer.body.is_null()
        // A response shaped by a `Prefer` header need not match the schema.
        && answer.reply.header("preference-applied").is_none()
        && let Err(wrong) = fits(document, schema, &answer.body)
    {
        panic!("{method} {path} answers {status}, but in the document {wrong}");
    }
}

fn fits(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(reference) = schema["$ref"].as_str() {
        let target = document.pointer(reference.trim_start_matches('#'));
        let target = target.ok_or_else(|| format!("{reference} leads nowhere"))?;
        let name = reference.rsplit('/').next().unwrap_or_default();
        return fits(document, target, value).map_err(|wrong| format!("{name}: {wrong}"));
    }
    if let Some(choice) = schema["oneOf"].as_array() {
        let tries: Vec<_> = choice.iter().map(|s| fits(document, s, value)).collect();
        return match tries.iter().filter(|tried| tried.is_ok()).count() {
            1 => Ok(()),
            _ => Err(format!("it is not one of {tries:?}")),
        };
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_kind = |wanted: &Value| wanted == kind || (wanted == "number" && kind == "integer");
    match &schema["type"] {
        Value::Null => {}
        Value::Array(kinds) if kinds.iter().any(is_kind) => {}
        wanted if is_kind(wanted) => {}
        wanted => return Err(format!("{value} should be {wanted}")),
    }
    if let Some(words) = schema["enum"].as_array()
        && !words.contains(value)
    {
        return Err(format!("{value} is none of {words:?}"));
    }
    match value {
        Value::Array(items) => items
            .iter()
            .try_for_each(|item| fits(document, &schema["items"], item)),
        Value::Object(members) => object_fits(document, schema, members),
        _ => Ok(()),
    }
}

fn object_fits(
    document: &Value,
    schema: &Value,
    members: &serde_json::Map<String, Value>,
) -> Result<(), String> {
    for name in schema["required"].as_array().into_iter().flatten() {
        if !members.contains_key(name.as_str().unwrap_or_default()) {
            return Err(format!("{name} is always there"));
        }
    }
    let others = &schema["additionalProperties"];
    for (name, member) in members {
        let described = schema["properties"].get(name).unwrap_or(others);
        if described.is_null() && schema["properties"].is_object() {
            return Err(format!("there is no {name:?}"));
        }
        fits(document, described, member).map_err(|wrong| format!("{name}: {wrong}"))?;
    }
    Ok(())
}
