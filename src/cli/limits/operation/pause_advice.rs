//! Prints advice after a bulk pause of schedules. It says what happens to their runs, and gives a command that resumes
//! them without also resuming the schedules that users paused separately.

use crate::output::Output;
use crate::suggestion;
use punctual_client::{Client, Error};
use punctual_wire::v1::{CreateOperation, Operation};
use punctual_wire::{OperationAction, OperationFilter};

pub(super) async fn show(pause: &Operation, client: &Client, output: &Output) {
    // Print no advice with JSON output: it would corrupt the JSON for a script that merges standard error into standard
    // output. The JSON already has the operation's id, which is needed to resume the schedules.
    if pause.action != OperationAction::PauseSchedules || output.is_json() {
        return;
    }
    output.note(
        "runs that fall due during the pause are skipped, so a one-time schedule whose time passes never runs; to delay \
         the jobs instead, pause their queue",
    );
    let Some(id) = &pause.operation else { return };
    let filter = OperationFilter {
        operation: Some(id.clone()),
        // Filter by the same queue as the pause did, because a token that is limited to some queues must specify one.
        queue: pause.filter.queue.clone(),
        ..OperationFilter::default()
    };
    let mut resume = CreateOperation::new(OperationAction::ResumeSchedules, filter);
    resume.tenant = Some(pause.tenant.clone());
    resume.schedule_group.clone_from(&pause.schedule_group);
    // Try the resume as a dry run, to detect an older server that cannot filter schedules by the operation that paused
    // them.
    if let Err(Error::Problem(problem)) = client.v1().create_operation(&resume, true).await
        && ["upgrade_unfinished", "invalid_request"].contains(&problem.code.as_str())
    {
        return output.note(
            "warning: below feature level 8, resume-schedules cannot tell these pauses from those that users made themselves",
        );
    }
    let mut words = format!("operation start resume-schedules --made-by {id}");
    for (flag, value) in [
        ("--schedule-group", &resume.schedule_group),
        ("--queue", &resume.filter.queue),
    ] {
        words.extend(value.as_deref().map(|it| suggestion::option(flag, it)));
    }
    let command = suggestion::in_tenant(&words, &pause.tenant);
    output.note(&format!(
        "to resume only the schedules that this pauses: {command}"
    ));
}
