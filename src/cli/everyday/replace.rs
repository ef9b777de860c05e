//! Implements `punctual schedule trigger --cancel-outdated`, which starts a new run and cancels the unfinished runs
//! that use an earlier definition of the schedule. If the server rejects the new run, nothing is cancelled.

use super::stop::{STOP_WAIT, cancel_outdated};
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::output::Output;
use punctual_client::{Answer, Client, Error};
use punctual_wire::v1::{Schedule, ScheduleStatus};
use punctual_wire::{Cancel, Overlap, ScheduleState, TriggerResult};

/// Triggers the schedule `name`, and cancels its unfinished runs that use an earlier definition. `overlap` is the
/// overlap policy that `body` asks for.
pub(super) async fn trigger(
    name: &str,
    body: Body,
    overlap: Option<Overlap>,
    client: &Client,
    output: &Output,
) -> Result<Answer<TriggerResult>, Failure> {
    let schedule = client.v1().get_schedule(name).await?.value;
    let Some(status) = schedule
        .status
        .as_ref()
        .filter(|it| !it.outdated_runs.is_empty())
    else {
        return Ok(client.v1().trigger_schedule(name, &body).await?);
    };
    let mut in_one_step = body.clone();
    in_one_step.set("cancel_outdated", Some(true));
    match client.v1().trigger_schedule(name, &in_one_step).await {
        Err(error) if is_too_new(&error) => {}
        Err(error) => return Err(error.into()),
        Ok(answer) => {
            for id in status.outdated_runs.iter().rev() {
                output.note(&format!("cancelling {id}"));
            }
            // Wait for the cancelled runs to stop, because scripts expect them to be over when this command returns.
            // Ignore errors while waiting: the trigger has already succeeded.
            for id in &status.outdated_runs {
                let _stopped = client.v1().get_execution(id, STOP_WAIT).await;
            }
            return Ok(answer);
        }
    }
    check_trigger((name, &schedule, status), &body, overlap, client).await?;
    cancel_outdated(name, &Cancel::default(), client, output).await?;
    Ok(client.v1().trigger_schedule(name, &body).await?)
}

/// Whether `error` says that the server does not support `cancel_outdated`, which needs feature level 8. The CLI must
/// then cancel and trigger in separate requests.
fn is_too_new(error: &Error) -> bool {
    matches!(error, Error::Problem(problem)
        if problem.code == "upgrade_unfinished" || problem.errors.iter().any(|it| it.pointer == "/cancel_outdated"))
}

/// Checks, before anything is cancelled, that the server will accept the trigger once the schedule's outdated runs are
/// cancelled.
async fn check_trigger(
    (name, schedule, status): (&str, &Schedule, &ScheduleStatus),
    body: &Body,
    overlap: Option<Overlap>,
    client: &Client,
) -> Result<(), Failure> {
    let has_others = status.open.total > status.outdated_runs.len() as u64;
    if !has_others
        && status.state == ScheduleState::Active
        && status.next.is_none()
        && schedule.after_schedules.is_none()
    {
        return Err(Failure::from(Error::Problem(Box::new(
            punctual_wire::Problem {
                status: 409,
                code: "schedule_completed".to_owned(),
                detail: format!(
                    "nothing was cancelled, because that would complete the schedule {name} before the trigger; finish the upgrade to feature level 8, which does both in one step"
                ),
                ..Default::default()
            },
        ))));
    }
    let skips =
        overlap.or(schedule.overlap.as_ref().and_then(|it| it.policy)) == Some(Overlap::Skip);
    match client.v1().preview_trigger(name, body).await {
        // Ignore the errors that cancelling the outdated runs will resolve.
        Err(Error::Problem(it)) if it.code == "overlap" && !(skips && has_others) => Ok(()),
        Err(Error::Problem(it)) if it.code == "quota_exceeded" => Ok(()),
        result => Ok(result.map(drop)?),
    }
}
