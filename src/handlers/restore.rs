//! Handles the endpoints for a cluster that was restored from a backup. They list the work that is on hold, let the
//! cluster continue, and acknowledge the restore.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::restored_work::Listing;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::ScheduleId;
use punctual_base::{limits, width};
use punctual_model::command::outcome::Refusal;
use punctual_model::restore::{self as stored, Restore, RestoreChoice};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::v1::{ContinueRestore, RestoreStatus};

/// Default length of each list.
const LISTED: u64 = 100;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/cluster/restore", "getRestore", handler!(get, Cpu))
            .summary("cluster", "Shows the latest restore. While the cluster is held, also lists the work that would start.")
            .reads()
            .param("limit", "integer", "Maximum length of each list, from 1 to 1,000. The default is 100.")
            .response::<RestoreStatus>(200, "The restore."),
        Route::new("POST", "/v1/cluster/restore:continue", "continueRestore", handler!(proceed, Small))
            .summary(
                "cluster",
                "Ends the hold after a restore, and runs or skips the work from the backup. The hold ends once that \
                 choice has been applied to all work; poll `GET /v1/cluster/restore` until `held` is false. Nothing \
                 changes if the cluster is not held.",
            )
            .writes()
            .needs(Permission::Administer)
            .request::<ContinueRestore>()
            .response::<RestoreStatus>(200, "The restore. `continuing` is true if the cluster was held.")
            .errors(&[Code::InvalidRequest]),
        Route::new("POST", "/v1/cluster/restore:acknowledge", "acknowledgeRestore", handler!(acknowledge, Small))
            .summary(
                "cluster",
                "Confirms that you have reviewed the people and tokens that the latest restore brought back, which removes its \
                 warning. It does not end a hold.",
            )
            .writes()
            .needs(Permission::Administer)
            .response::<RestoreStatus>(200, "The restore."),
    ]
}

fn status_of(restore: Option<&Restore>) -> RestoreStatus {
    let mut status = RestoreStatus::default();
    if let Some(restore) = restore {
        status.restored_at = Some(restore.restored_at.into());
        status.state_at = Some(restore.state_at.into());
        status.held = restore.hold.is_some();
        status.continuing = restore.hold.as_ref().is_some_and(|it| it.choice.is_some());
        status.acknowledged = restore.is_acknowledged;
        status.interrupted_jobs = restore.interrupted_jobs;
        status.skipped_jobs = restore.skipped_jobs;
    }
    status
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let limit = call.number("limit", &limits::PAGE_SIZE)?.unwrap_or(LISTED);
    let restore = api.replica.memory().cluster.restore.clone();
    let mut status = status_of(restore.as_deref());
    if let Some(restore) = restore.filter(|_| status.held && !status.continuing) {
        let listing = Listing {
            restored_at: restore.restored_at,
            restored_index: restore.log_index,
            // List missed runs at least up to the time of the restore, because `restore continue` skips that far.
            // `leader.now()` can be earlier than the restore while the leader does not trust its clock.
            now: api.leader.now().max(restore.restored_at),
            limit: width::to_usize(limit),
        };
        let work = api.long_read(move |api| {
            let (view, _, _) = api.replica.view();
            Ok(listing.read(view.as_ref(), || api.replica.memory(), &api.compiler)?)
        });
        status.work = Some(work.await?);
    }
    Reply::json(200, &status)
}

async fn proceed(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: ContinueRestore = call.body()?;
    let choice = choice_of(&api, &call, &body)?;
    let purpose = api.write_context(&call, body.reason)?;
    let before = api.state(&call).cluster.restore.clone();
    let mut status = status_of(before.as_deref());
    if !status.held {
        return Reply::json(200, &status);
    }
    let command = stored::ContinueRestore { choice }.into();
    let done = match api.submit(&call, &purpose, command).await? {
        Err(Refusal::Superseded) => {
            let detail =
                "the cluster is already continuing with another choice; see `punctual audit list`";
            return Err(Error::new(Code::InvalidRequest, detail));
        }
        done => done?,
    };
    status.continuing = true;
    Ok(Reply::json(200, &status)?
        .at_index(done.index)
        .replayed(done.is_replayed))
}

async fn acknowledge(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let purpose = api.write_context(&call, None)?;
    let mut status = status_of(api.state(&call).cluster.restore.as_deref());
    if status.restored_at.is_none() {
        return Reply::json(200, &status);
    }
    let command = stored::AcknowledgeRestore {}.into();
    let done = api.submit_or_fail(&call, &purpose, command).await?;
    status.acknowledged = true;
    Ok(Reply::json(200, &status)?
        .at_index(done.index)
        .replayed(done.is_replayed))
}

/// Validates a request to continue a restored cluster, and converts it to a [`RestoreChoice`].
/// Unknown names in `except_schedules` and `except_queues` are rejected, because a typo would run
/// or skip the wrong work.
fn choice_of(api: &Api, call: &Call, body: &ContinueRestore) -> Result<RestoreChoice, Error> {
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let (schedules, queues) = (root.key("except_schedules"), root.key("except_queues"));
    if !["run", "skip"].contains(&body.action.as_str()) {
        issues.add(&root.key("action"), "invalid", "must be run or skip");
    }
    issues.length(
        &schedules,
        body.except_schedules.len(),
        &limits::RESTORE_EXCEPTIONS,
    );
    issues.length(
        &queues,
        body.except_queues.len(),
        &limits::RESTORE_EXCEPTIONS,
    );
    issues.finish()?;
    let mut issues = ValidationErrors::default();
    let mut choice = RestoreChoice {
        is_skip: body.action == "skip",
        keeps_future_jobs: body.keep_future_jobs == Some(true),
        ..RestoreChoice::default()
    };
    let reader = api.state(call);
    for (index, name) in body.except_schedules.iter().enumerate() {
        let (tenant, id) = name.split_once('/').unwrap_or(("default", name));
        let key = reader
            .tenant_numbers
            .get(tenant)
            .copied()
            .zip(ScheduleId::new(id).ok());
        let found = key
            .map(|(tenant, id)| reader.schedule(tenant, &id))
            .transpose()?;
        match found.flatten() {
            // A chained schedule is triggered by its parent schedules, so it has no missed times to run or skip. Reject
            // it in `except_schedules` unless it has unfinished runs, because the exception would do nothing.
            Some((row, status)) => match row.spec.rule.parents() {
                Some((parents, _)) if status.open.is_empty() => {
                    let parents = Vec::from_iter(parents.iter().map(ScheduleId::as_str)).join(", ");
                    let detail = format!(
                        "the schedule {id:?} runs or is skipped with its parents; make the exception for {parents} instead"
                    );
                    issues.add(&schedules.index(index), "invalid", detail);
                }
                _ => choice
                    .except_schedules
                    .extend([(row.tenant, row.id.clone())]),
            },
            None => issues.add(
                &schedules.index(index),
                "invalid",
                format!("the tenant {tenant:?} has no schedule {id:?}"),
            ),
        }
    }
    for (index, name) in body.except_queues.iter().enumerate() {
        match reader.queue_numbers.get(name.as_str()) {
            Some(queue) => choice.except_queues.extend([*queue]),
            None => issues.add(
                &queues.index(index),
                "invalid",
                format!("there is no queue {name:?}"),
            ),
        }
    }
    issues.finish().map(|()| choice)
}
