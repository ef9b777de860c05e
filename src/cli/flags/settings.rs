//! Implements `put` and `set` for queues, tenants, concurrency keys, throttles and circuit breakers.
//!
//! The API replaces these objects as a whole. `set` therefore reads the object, merges the changes in, and writes it
//! back on the condition that its revision is still the one that was read. If another client wrote in between, it
//! starts over, so neither change is lost.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::display::field_diff;
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::output::Output;
use punctual_client::{Answer, Call, Client, Error, Method};

/// Fields of a response that are not settings.
const READ_ONLY: &[&str] = &[
    "queue", "tenant", "key", "revision", "status", "paused", "leased", "parked", "ready",
];
/// Maximum number of attempts after revision conflicts. Each conflict means that another writer succeeded, so this many
/// concurrent writers can all succeed.
const TRIES: u32 = 100;

/// A request to change the settings of one object.
pub(crate) struct SettingsUpdate<'a> {
    /// The object's path in the API.
    pub(crate) path: String,
    /// The object's name in the output.
    pub(crate) name: &'a str,
    pub(crate) if_revision: Option<&'a str>,
    pub(crate) dry_run: bool,
}

impl SettingsUpdate<'_> {
    /// Replaces all settings with `body`, and prints what changed.
    pub(crate) async fn put<T: DeserializeOwned>(
        &self,
        body: &Body,
        client: &Client,
        output: &Output,
    ) -> Result<Answer<T>, Failure> {
        // JSON output shows only the response, so the old settings need not be read.
        if output.is_json() {
            let after = self.send(body, self.if_revision, client).await?;
            output.response(&after, |_| {});
            return Ok(after);
        }
        let is_pinned = self.if_revision.is_some() || body.has("revision");
        let mut tries = 0;
        loop {
            let before = match self.read(client).await {
                Err(error) if error.status() == Some(404) => None,
                read => Some(read?),
            };
            // Make the write conditional on the revision, so that the printed changes are exactly those of this write.
            let revision = match is_pinned {
                true => self.if_revision,
                false => before.as_ref().and_then(|read| read.revision.as_deref()),
            };
            tries += 1;
            match self.send(body, revision, client).await {
                Err(error) if is_stale(&error) && !is_pinned && tries < TRIES => {}
                sent => return Ok(self.show(before.as_ref(), sent?, output)),
            }
        }
    }

    /// Changes only the fields in `patch`, and prints what changed. `null` resets a field to its default.
    pub(crate) async fn set(
        &self,
        patch: &Body,
        client: &Client,
        output: &Output,
    ) -> Result<(), Failure> {
        if patch.is_empty() {
            return Err(Failure::usage(
                "nothing to change; name a setting, such as --max-leased 5 or --unset rate",
            ));
        }
        let is_pinned = self.if_revision.is_some() || patch.has("revision");
        let patch = serde_json::to_value(patch).map_err(|e| Failure::other(e.to_string()))?;
        let mut tries = 0;
        loop {
            let before = self.read(client).await?;
            let mut merged = before.value.clone();
            if let Some(fields) = merged.as_object_mut() {
                fields.retain(|name, _| !READ_ONLY.contains(&name.as_str()));
            }
            merge(&mut merged, &patch, true).map_err(Failure::usage)?;
            let revision = match is_pinned {
                true => self.if_revision,
                false => before.revision.as_deref(),
            };
            tries += 1;
            match self.send::<Value>(&merged, revision, client).await {
                Err(error) if is_stale(&error) && !is_pinned && tries < TRIES => {}
                sent => {
                    self.show(Some(&before), sent?, output);
                    return Ok(());
                }
            }
        }
    }

    async fn read(&self, client: &Client) -> Result<Answer<Value>, Error> {
        client.call(Call::new(Method::Get, &self.path)).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        body: &(impl Serialize + Sync),
        revision: Option<&str>,
        client: &Client,
    ) -> Result<Answer<T>, Error> {
        let tag = revision.map(|revision| format!("\"{}\"", revision.trim_matches('"')));
        let call = Call::new(Method::Put, &self.path)
            .json(body)?
            .header("if-match", tag)
            .query("dry_run", self.dry_run.then_some(true));
        client.call(call).await
    }

    fn show<T>(
        &self,
        before: Option<&Answer<Value>>,
        after: Answer<T>,
        output: &Output,
    ) -> Answer<T> {
        output.response(&after, |_| {
            field_diff::headline(after.outcome.as_deref(), self.name, self.dry_run, output);
            let before = before.map_or("{}", |read| &read.text);
            field_diff::show(before, &after.text, READ_ONLY, output);
        });
        after
    }
}

fn is_stale(error: &Error) -> bool {
    matches!(error, Error::Problem(problem) if problem.code == "revision_mismatch")
}

/// Applies a JSON merge patch (RFC 7396). Removing a top-level field that `target` lacks is an error, because it is usually a typo
/// and the limit that the user meant to remove would stay in force.
fn merge(target: &mut Value, patch: &Value, is_top: bool) -> Result<(), String> {
    let Value::Object(changes) = patch else {
        target.clone_from(patch);
        return Ok(());
    };
    let mut fields = target.as_object().cloned().unwrap_or_default();
    for (name, change) in changes {
        if !change.is_null() {
            let field = fields.entry(name).or_insert(Value::Null);
            merge(field, change, false)?;
        } else if fields.remove(name).is_none() && is_top {
            let known: Vec<&str> = fields.keys().map(String::as_str).collect();
            return Err(format!(
                "cannot unset {name}: there is no such setting; the settings are {}",
                known.join(", ")
            ));
        }
    }
    // Removing a field from a missing object must not create that object.
    if !(target.is_null() && fields.is_empty()) {
        *target = Value::Object(fields);
    }
    Ok(())
}

/// Adds the fields of `--unset` to a patch, as `null`.
pub(crate) fn unset(patch: &mut Body, fields: &[String]) {
    for field in fields {
        match field.split_once('.') {
            Some((outer, name)) => patch.set_in(outer, name, Some(Value::Null)),
            None => patch.set(field, Some(Value::Null)),
        }
    }
}

/// The path of an item in a collection, such as `/v1/queues/mail`.
pub(crate) fn path(collection: &str, name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    format!("{collection}/{}", utf8_percent_encode(name, ESCAPED))
}

/// The path of a concurrency key in the client's tenant.
pub(crate) fn key_path(client: &Client, key: &str) -> String {
    let tenant = path("/v1/tenants", client.tenant());
    path(&format!("{tenant}/keys"), key)
}
