//! Finds the credentials in channels' definitions, because exported files and plans end up in git and in pull requests.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::output::Output;
use punctual_model::control::ResourceKind;
use punctual_wire::v1::Plan;
use punctual_wire::{ChangeAction, Json, Manifest, PlanChange};

const PLAIN_HEADERS: [&str; 3] = ["accept", "content-type", "user-agent"];
/// A field of a webhook's template holds a credential if its name contains one of these.
const SECRET_WORDS: [&str; 5] = ["token", "key", "secret", "password", "auth"];

fn is_literal(value: &Value) -> bool {
    value.as_str().is_some_and(|text| !text.contains("${"))
}

fn template_has_credential(template: &Value) -> bool {
    match template {
        Value::Array(items) => items.iter().any(template_has_credential),
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            let name = name.to_lowercase();
            let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word))
                && value.as_str().is_some_and(|text| !text.contains("{{"));
            is_secret || template_has_credential(value)
        }),
        _ => false,
    }
}

/// Whether the field of a channel at `path`, such as `headers.Authorization`, holds a credential. Any webhook's URL counts,
/// because most services put the secret in it.
fn is_credential(path: &str, value: &Value) -> bool {
    match path.split_once('.') {
        Some(("headers", name)) => {
            is_literal(value) && !PLAIN_HEADERS.contains(&name.to_lowercase().as_str())
        }
        _ if path == "url" => {
            is_literal(value) && !value.as_str().is_some_and(|url| url.starts_with("smtp"))
        }
        _ if path == "body" => template_has_credential(value),
        _ => matches!(path, "key" | "password") && is_literal(value),
    }
}

/// Warns about the credentials in exported channels. With `replaces`, refers to secrets instead.
pub(super) fn check_manifests(manifests: &mut [Manifest], replaces: bool) -> Vec<String> {
    let (mut notes, mut secrets) = (Vec::new(), BTreeSet::new());
    for manifest in manifests {
        let Some((ResourceKind::Channel, channel)) = manifest.resource() else {
            continue;
        };
        let channel = channel.to_owned();
        let mut spec: Value = manifest.spec.parse().unwrap_or_default();
        for (path, value) in fields(&mut spec) {
            if !is_credential(&path, value) {
                continue;
            }
            let advice = match (replaces, path == "body") {
                (_, true) => {
                    "a template cannot refer to a secret, so move it to a header, or keep this file out of git"
                }
                (false, false) => {
                    "keep it out of git: write '${NAME}' to refer to a secret, or export with --hide-credentials"
                }
                (true, false) => {
                    let secret = secret_name(&channel, &path, &mut secrets);
                    *value = format!("${{{secret}}}").into();
                    notes.push(format!(
                        "the channel {channel} now takes its {path} from the secret {secret}; store the value on every \
                         node before you apply the file, or the channel cannot send"
                    ));
                    continue;
                }
            };
            notes.push(format!(
                "warning: the file of the channel {channel} contains a credential ({path}); {advice}"
            ));
        }
        if replaces {
            manifest.spec = Json::from_stored(spec.to_string().as_bytes());
        }
    }
    notes
}

/// The fields of a channel by their paths, with one for each header.
fn fields(spec: &mut Value) -> Vec<(String, &mut Value)> {
    let mut all = Vec::new();
    for (name, value) in spec.as_object_mut().into_iter().flatten() {
        if name != "headers" {
            all.push((name.clone(), value));
        } else if let Some(headers) = value.as_object_mut() {
            let named = headers.iter_mut();
            all.extend(named.map(|(name, value)| (format!("headers.{name}"), value)));
        }
    }
    all
}

/// Chooses a name that is also valid in an environment variable. `taken` has the names so far, with their tenants.
fn secret_name(channel: &str, path: &str, taken: &mut BTreeSet<(String, String)>) -> String {
    let (tenant, id) = channel.split_once('/').unwrap_or_default();
    let field = path.strip_prefix("headers.").unwrap_or(path);
    let stem = format!("{id}_{field}")
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let (mut name, mut count) = (stem.clone(), 1);
    while !taken.insert((tenant.to_owned(), name.clone())) {
        count += 1;
        name = format!("{stem}_{count}");
    }
    name
}

/// The old and new values of a change that are credentials of a channel.
fn credentials_in(change: &mut PlanChange) -> Vec<&mut Json> {
    let is_channel = change.resource.starts_with("Channel/");
    let mut found = Vec::new();
    for field in change.fields.iter_mut().filter(|_| is_channel) {
        let path = field.path.strip_prefix("spec.").unwrap_or_default();
        for value in [&mut field.before, &mut field.after] {
            if is_credential(path, &value.parse().unwrap_or_default()) {
                found.push(value);
            }
        }
    }
    found
}

/// Masks the credentials of channels in a plan that is about to be printed.
pub(super) fn mask(plan: &mut Plan) {
    for value in plan.changes.iter_mut().flat_map(credentials_in) {
        *value = Json::from_stored(b"\"(hidden)\"");
    }
}

/// Names each channel whose credentials the printed plan shows.
pub(super) fn warn(plan: &mut Plan, output: &Output) {
    for change in &mut plan.changes {
        let shows_fields = !matches!(change.action, ChangeAction::Delete | ChangeAction::Release);
        if shows_fields && !credentials_in(change).is_empty() {
            output.note(&format!(
                "warning: the plan shows a credential of {}; pass --hide-credentials, and write '${{NAME}}' in the \
                 manifest to refer to a secret",
                change.resource
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn exported(specs: &[(&str, Value)]) -> Vec<Value> {
        let manifest = |(name, spec): &(&str, Value)| Manifest {
            spec: Json::from_stored(spec.to_string().as_bytes()),
            ..Manifest::of(ResourceKind::Channel, name)
        };
        let mut manifests: Vec<_> = specs.iter().map(manifest).collect();
        check_manifests(&mut manifests, true);
        let specs = manifests.iter().map(|it| it.spec.parse().unwrap());
        specs.collect()
    }

    #[test]
    fn only_credentials_are_replaced_and_each_gets_its_own_secret() {
        let mail = json!({"url": "smtps://mail.example.com", "username": "u", "password": "p"});
        let hook = json!({"url": "${own}", "headers": {"Authorization": "Bearer x", "Content-Type": "text/plain"}});
        assert_eq!(
            exported(&[
                ("t/a.b", json!({"key": "1"})),
                ("t/a-b", json!({"key": "2"})),
                ("t/mail", mail),
                ("t/hook", hook),
            ]),
            [
                json!({"key": "${a_b_key}"}),
                json!({"key": "${a_b_key_2}"}),
                json!({"url": "smtps://mail.example.com", "username": "u", "password": "${mail_password}"}),
                json!({"url": "${own}", "headers": {"Authorization": "${hook_authorization}", "Content-Type": "text/plain"}}),
            ]
        );
    }

    #[test]
    fn a_template_counts_only_if_a_field_looks_like_a_credential() {
        assert!(is_credential("body", &json!({"a": [{"apiToken": "x"}]})));
        let harmless = json!({"text": "hi", "dedup_key": "{{problem_id}}"});
        assert!(!is_credential("body", &harmless));
    }
}
