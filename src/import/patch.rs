//! Updates an imported schedule with a merge patch. Unlike a whole definition, a patch keeps the fields that the token
//! cannot read or that an operator has just edited, and the server accepts it on a low disk.

use serde_json::{Value, json};

use punctual_client::{Answer, Call, Client, Error, Method};
use punctual_crontab::{Known, SOURCE_LABEL};
use punctual_terminal::output::Output;
use punctual_validate::declared::{
    SERVER_FIELDS, changed_fields, changed_members, field_names, imported_fields,
};
use punctual_wire::command_job::OPTIONAL_SETTINGS;
use punctual_wire::{ItemStatus, ScheduleResult};

pub(crate) struct Patch<'a> {
    known: &'a Known,
    body: Value,
    merges_payload: bool,
}

/// Whether the schedule was read with a token that cannot read payloads.
pub(crate) fn is_redacted(known: &Known) -> bool {
    known.schedule["view"] == "basic"
}

/// The merge patch that turns `old` into `new`.
fn difference(old: &Value, new: &Value) -> Value {
    if !old.is_object() || !new.is_object() {
        return new.clone();
    }
    let names = changed_members(old, new).into_iter();
    names
        .map(|name| (name, difference(&old[name], &new[name])))
        .collect()
}

impl<'a> Patch<'a> {
    /// The patch that turns `known` into `wanted`.
    pub(crate) fn new(known: &'a Known, wanted: &Value) -> Self {
        let names = changed_members(&known.schedule, wanted).into_iter();
        let mut body: Value = names
            .filter(|name| !SERVER_FIELDS.contains(name))
            .map(|name| match name {
                "payload" => (name, wanted[name].clone()),
                _ => (name, difference(&known.schedule[name], &wanted[name])),
            })
            .collect();
        // A crontab's payload cannot be merged, because that would keep the variables that have left the file.
        let merges_payload = is_redacted(known) && wanted["labels"][SOURCE_LABEL.0] == "systemd";
        if merges_payload {
            body["payload"]["argv"] = Value::Null;
        }
        if is_redacted(known) {
            body["http"] = Value::Null;
        }
        Self {
            known,
            body,
            merges_payload,
        }
    }

    /// Whether the patch is known to change the schedule. Other fields may only be spelled differently, or be defaults.
    pub(crate) fn is_certain(&self) -> bool {
        let has = |pointer| self.body.pointer(pointer).is_some();
        has("/labels") || has("/rule/cron") || (has("/payload") && !is_redacted(self.known))
    }

    /// Sends the patch unless it changes nothing. With `apply`, logs the fields that it overwrites.
    pub(crate) async fn save(
        &self,
        apply: bool,
        revision: Option<&str>,
        client: &Client,
        output: &Output,
    ) -> Result<ScheduleResult, Error> {
        let attempt = async {
            if !apply || !self.is_certain() {
                let preview = self.send(true, None, client).await?;
                if !apply || is_unchanged(&preview) {
                    return Ok(preview);
                }
            }
            let payload = Self {
                body: json!({"payload": self.body["payload"]}),
                ..*self
            };
            let changes_hidden_payload =
                is_redacted(self.known) && payload.would_change(client).await?;
            let saved = self.send(false, revision, client).await?;
            // The response may also show a concurrent edit.
            let mut changed = changed_fields(&self.known.schedule, &saved.value);
            changed.retain(|path| {
                path.split('/')
                    .nth(1)
                    .is_some_and(|name| self.body.get(name).is_some())
            });
            changed.extend(changes_hidden_payload.then(|| "/payload".to_owned()));
            log_overwritten(&self.known.schedule_id, &changed, output);
            Ok(saved)
        };
        let mut item = ScheduleResult {
            schedule_id: Some(self.known.schedule_id.clone()),
            ..ScheduleResult::default()
        };
        match attempt.await {
            Ok(answer) => {
                item.outcome = answer.outcome.or_else(|| Some("updated".into()));
                item.revision = answer.revision;
                item.result.status = answer.status;
            }
            // As in a batch, a token that may not write at all fails the whole import.
            Err(Error::Problem(problem))
                if problem.status != 401 && problem.code != "forbidden" =>
            {
                item.result = ItemStatus {
                    status: problem.status,
                    problem: Some(*problem),
                };
            }
            Err(error) => return Err(error),
        }
        Ok(item)
    }

    async fn would_change(&self, client: &Client) -> Result<bool, Error> {
        match self.send(true, None, client).await {
            // The stored schedule is valid, so only a change can be rejected.
            Err(error) if matches!(error.status(), Some(409 | 422)) => Ok(true),
            preview => Ok(!is_unchanged(&preview?)),
        }
    }

    async fn send(
        &self,
        dry_run: bool,
        revision: Option<&str>,
        client: &Client,
    ) -> Result<Answer<Value>, Error> {
        let path = format!(
            "/v1/tenants/{}/schedules/{}",
            client.tenant(),
            self.known.schedule_id
        );
        let call = Call::new(Method::Patch, path)
            .json(&self.body)?
            .header("if-match", revision.map(|it| format!("\"{it}\"")))
            .query("payload", (!self.merges_payload).then_some("replace"))
            .query("dry_run", dry_run.then_some(true));
        client.call(call).await
    }
}

fn is_unchanged(answer: &Answer<Value>) -> bool {
    answer.outcome.as_deref() == Some("unchanged")
}

pub(crate) fn log_overwritten(schedule: &str, changed: &[String], output: &Output) {
    if let Some(fields) = field_names(changed) {
        output.note(&format!("schedule {schedule}: the file overwrote {fields}"));
    }
}

/// Whether saving a crontab's line would remove settings that the token cannot read. A dry run that removes them shows
/// whether they exist.
pub(crate) async fn loses_hidden_settings(
    known: &Known,
    imported: &Value,
    apply: bool,
    client: &Client,
) -> Result<bool, Error> {
    if !is_redacted(known) || imported["labels"][SOURCE_LABEL.0] != SOURCE_LABEL.1 {
        return Ok(false);
    }
    let replaced = imported_fields(SOURCE_LABEL.1, imported, &known.schedule);
    let is_kept = |path: String| !replaced.contains(&path);
    // A command's settings require worker labels, unless they were written as a raw payload.
    let mut required = known.schedule["requires"].as_object().into_iter().flatten();
    let is_of_setting =
        |label: &str| label == "user" || (label.starts_with("command-") && label != "command-user");
    if required.any(|(label, _)| is_of_setting(label) && is_kept(format!("/requires/{label}"))) {
        return Ok(true);
    }
    let probe = |body| Patch {
        known,
        body,
        merges_payload: true,
    };
    let is_renamed = imported["schedule_id"] != known.schedule_id;
    if is_renamed
        && probe(json!({"notify": {"http": null}}))
            .would_change(client)
            .await?
    {
        return Ok(true);
    }
    let optional = OPTIONAL_SETTINGS.iter().map(|setting| setting.field);
    let settings: Value = optional
        .chain(["user"])
        .filter(|name| is_kept(format!("/payload/{name}")))
        .map(|name| (name, Value::Null))
        .collect();
    let removal = probe(json!({"payload": settings}));
    if !removal.would_change(client).await? {
        return Ok(false);
    }
    // Any merge reformats an edited payload, which counts as a change. Only a reformatted one gives a clear answer.
    let reformat = probe(json!({"payload": {}}));
    if !reformat.would_change(client).await? {
        return Ok(true);
    }
    if !apply {
        return Ok(false);
    }
    match reformat.send(false, None, client).await {
        // The job has no payload, or saving it will fail in the same way.
        Err(error) if matches!(error.status(), Some(409 | 422)) => Ok(false),
        Err(error) => Err(error),
        Ok(_) => removal.would_change(client).await,
    }
}
