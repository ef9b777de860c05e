//! Generates the JSON Schema of manifests, for editors. It is extracted from the OpenAPI document, so it has the same
//! descriptions, limits and defaults.

use serde_json::{Map, Value, json};

use crate::openapi;
use punctual_api::routes::Routes;
use punctual_manifest::SET_BY_SERVER;
use punctual_manifest::settings::Setting;
use punctual_model::control::ResourceKind;

const COMPONENTS: &str = "#/components/schemas/";

/// The schema of a document in a manifest file: one manifest, or a list of them.
#[must_use]
pub fn json_schema() -> Value {
    let document = openapi::document(&Routes::new(crate::all()), "");
    let document: Value =
        serde_json::from_str(&document.replace(COMPONENTS, "#/definitions/")).unwrap_or_default();
    let mut all = document["components"]["schemas"]
        .as_object()
        .cloned()
        .unwrap_or_default();
    let reference = |name: &str| json!({"$ref": format!("#/definitions/{name}")});
    let label_list = all
        .get("IndexedLabels")
        .map(|it| it["properties"]["labels"].clone());
    all.insert(
        "JobKind".to_owned(),
        json!({"description": "Settings for all jobs of one kind.", "type": "object", "properties": {}}),
    );
    let mut by_kind = Vec::new();
    for kind in ResourceKind::ALL {
        let name = match kind {
            ResourceKind::Policy => "PolicySpec",
            ResourceKind::Provider => "ProviderSpec",
            ResourceKind::ConcurrencyKey => "KeyLimits",
            _ => kind.as_str(),
        };
        let Some(Value::Object(fields)) = all
            .get_mut(name)
            .and_then(|schema| schema.get_mut("properties"))
        else {
            continue;
        };
        fields.retain(|field, _| {
            *kind == ResourceKind::Policy || !SET_BY_SERVER.contains(&field.as_str())
        });
        if matches!(kind, ResourceKind::Tenant | ResourceKind::Queue) {
            fields.insert("notify".to_owned(), reference("Notify"));
        }
        for setting in Setting::of(*kind) {
            let schema = match setting {
                Setting::Brake => reference("Brake"),
                Setting::DeadLetterLimit => reference("DeadLetterLimit"),
                Setting::LogLimit => reference("LogLimit"),
                Setting::IndexedLabels => label_list.clone().unwrap_or_default(),
            };
            fields.insert(setting.field().to_owned(), schema);
        }
        by_kind.push(json!({
            "if": {"properties": {"kind": {"const": kind}, "provider": {"enum": ["native", null]}}, "required": ["kind"]},
            "then": {"properties": {"spec": reference(name)}},
        }));
    }
    // A schedule that runs after other schedules has no `rule`, so require either of the two fields.
    if let Some(Value::Object(schedule)) = all.get_mut("Schedule") {
        schedule.remove("required");
        let choices = json!([{"required": ["rule"]}, {"required": ["after_schedules"]}]);
        schedule.insert("anyOf".to_owned(), choices);
    }
    if let Some(manifest) = all.get_mut("Manifest") {
        manifest["allOf"] = by_kind.into();
        manifest["properties"]["kind"] = json!({"description": "The kind of object that the manifest describes.", "enum": ResourceKind::ALL});
    }
    let reached = referenced_schemas(all);
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Punctual manifest",
        "anyOf": [reference("Manifest"), {"type": "array", "items": reference("Manifest")}],
        "definitions": reached,
    })
}

/// The schemas that `Manifest` references directly or indirectly, changed to reject unknown fields.
fn referenced_schemas(mut all: Map<String, Value>) -> Map<String, Value> {
    let (mut found, mut left) = (Map::new(), vec!["Manifest".to_owned()]);
    while let Some(name) = left.pop() {
        let Some(mut schema) = all.remove(&name) else {
            continue;
        };
        let text = schema.to_string();
        left.extend(
            text.split("#/definitions/")
                .skip(1)
                .filter_map(|rest| rest.split('"').next())
                .map(str::to_owned),
        );
        if schema["properties"].is_object() {
            schema["additionalProperties"] = false.into();
        }
        found.insert(name, schema);
    }
    found
}
