//! Handles the endpoints that explain why an execution, schedule or queue is waiting. They run on the leader, because
//! only it tracks workers.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::explain::{explain_execution, explain_queue, explain_schedule};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

/// Each `:explain` endpoint accepts `GET`. It also accepts `POST`, like the other endpoints with an `:action` suffix.
#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let execution = Route::new(
        "GET",
        "/v1/tenants/{tenant}/executions/{execution}:explain",
        "explainExecution",
        handler!(execution, Small),
    )
    .summary(
        "executions",
        "Explains what an execution is waiting for: each pause or limit that blocks it, who set it, and when it ends.",
    )
    .errors(&[Code::TenantNotFound, Code::ExecutionNotFound]);
    let schedule = Route::new(
        "GET",
        "/v1/tenants/{tenant}/schedules/{schedule}:explain",
        "explainSchedule",
        handler!(schedule, Cpu),
    )
    .summary(
        "schedules",
        "Explains whether a schedule fires, what will block its next occurrence, and what its open executions are waiting for.",
    )
    .errors(&[Code::TenantNotFound, Code::ScheduleNotFound]);
    let queue = Route::new(
        "GET",
        "/v1/queues/{queue}:explain",
        "explainQueue",
        handler!(queue, Small),
    )
    .summary(
        "queues",
        "Explains what a queue's ready executions are waiting for, grouped by their requirements.",
    )
    .errors(&[Code::QueueNotFound]);
    let rows = [
        (execution, "explainExecutionByPost"),
        (schedule, "explainScheduleByPost"),
        (queue, "explainQueueByPost"),
    ];
    let both = |(get, id): (Route, &'static str)| {
        let get = get
            .asks_leader()
            .needs(Permission::Read)
            .scoped()
            .response::<wire::Explanation>(200, "The explanation.");
        let post = Route {
            method: "POST",
            id,
            ..get.clone()
        };
        [get, post]
    };
    rows.into_iter().flat_map(both).collect()
}

async fn execution(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (tenant, id) = (call.tenant()?, call.execution()?);
    let rights = Arc::clone(&call.rights);
    api.consensus.read_barrier().await?;
    let explained = api.long_read(move |api| explain_execution(api, &rights, &tenant, &id));
    Reply::json(200, &explained.await?)
}

async fn schedule(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let rights = Arc::clone(&call.rights);
    api.consensus.read_barrier().await?;
    let explained = api.long_read(move |api| explain_schedule(api, &rights, &tenant, &id));
    Reply::json(200, &explained.await?)
}

async fn queue(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let queue = call.queue()?;
    let rights = Arc::clone(&call.rights);
    api.consensus.read_barrier().await?;
    let explained = api.long_read(move |api| explain_queue(api, &rights, &queue));
    Reply::json(200, &explained.await?)
}
