//! Adds what a notification's stored event does not say about its job: the command and host, or the HTTP response.

use serde_json::Value;

use super::message::{Notification, head};
use punctual_api::Api;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::execution::ExecutionState;
use punctual_problems::other_program;
use punctual_validate::convert::command_job::summary;
use punctual_wire::CommandSummary;

/// Maximum number of bytes quoted from an HTTP response.
const RESPONSE_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct JobDetails {
    pub(super) sentence: String,
    pub(super) host: Option<String>,
    /// The program that ran instead of the schedule's command.
    pub(super) other_program: Option<String>,
    /// For a recovery that names no schedule, the first line of the alert that it closes.
    pub(super) closed_alert: Option<String>,
}

impl JobDetails {
    fn of_command(command: CommandSummary, remark: &str) -> Self {
        Self {
            sentence: format!("Command: {command}{remark}."),
            host: command.host,
            ..Self::default()
        }
    }

    fn of_other_command(command: CommandSummary) -> Self {
        Self {
            other_program: Some(command.program.clone()),
            ..Self::of_command(command, ", instead of the schedule's own command")
        }
    }
}

/// Describes the event's job, if there is something to add. `shows_response` is false for a channel that
/// must not receive response bodies.
pub(super) fn describe(
    api: &Api,
    tenant: TenantNo,
    notification: &Notification,
    shows_response: bool,
) -> Option<JobDetails> {
    let reader = api.replica.read();
    let event = &notification.event;
    if notification.problem_id().is_some()
        && event.event == "recovered"
        && event.schedule_id.is_none()
    {
        let id = ExecutionId::new(notification.after.as_deref()?).ok()?;
        let alert = reader.execution(tenant, &id).ok()??;
        let payload = reader.payload(alert.execution()).ok()?;
        return Some(JobDetails {
            closed_alert: serde_json::from_slice::<Notification>(&payload)
                .ok()?
                .event
                .title,
            ..JobDetails::default()
        });
    }
    let id = event.execution_id.as_deref();
    let run = id.and_then(|id| reader.execution(tenant, &ExecutionId::new(id).ok()?).ok()?);
    let Some(run) = run else {
        let id = ScheduleId::new(event.schedule_id.as_deref()?).ok()?;
        let (row, status) = reader.schedule(tenant, &id).ok()??;
        // The recovery of a problem names no run, so the latest success stands in.
        let success = status
            .recent
            .iter()
            .rfind(|it| it.state == ExecutionState::Succeeded);
        let success = success.filter(|_| event.event == "recovered");
        if let Some(other) =
            success.and_then(|it| other_program(&reader, tenant, it.execution.as_str()))
        {
            return Some(JobDetails::of_other_command(other));
        }
        let job = &row.spec.template;
        let command = summary(job, &job.payload, reader.queue_name(row.queue)?.as_str())?;
        return Some(JobDetails::of_command(command, ""));
    };
    let run = run.execution();
    let attempt = run.attempts.last();
    if run.template.is_http_job() {
        let error: Value = serde_json::from_slice(&attempt?.error).ok()?;
        let response = response_start(&error["details"]).filter(|_| shows_response)?;
        return Some(JobDetails {
            sentence: format!("Response: {response}"),
            ..JobDetails::default()
        });
    }
    if let Some(other) = other_program(&reader, tenant, run.id.as_str()) {
        return Some(JobDetails::of_other_command(other));
    }
    let queue = reader.queue_name(run.queue)?.as_str();
    let command = summary(&run.template, &reader.payload(run).ok()?, queue)?;
    Some(match attempt.filter(|_| command.host.is_none()) {
        // A worker's id starts with the name of its machine.
        Some(attempt) => {
            JobDetails::of_command(command, &format!(" on the worker {}", attempt.worker))
        }
        None => JobDetails::of_command(command, ""),
    })
}

/// The start of the response body in the details of an HTTP job's error, on one line.
pub(super) fn response_start(details: &Value) -> Option<String> {
    let words: Vec<_> = details["output"].as_str()?.split_whitespace().collect();
    (!words.is_empty()).then(|| head(&words.join(" "), RESPONSE_MAX))
}
