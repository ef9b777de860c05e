//! Handles the endpoints that create, read, list, pause and delete queues, and show their statistics.

use std::sync::Arc;

use crate::{deleted_reply, pauses, precondition, written_reply};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::{backlog_for, queue_no, sees_jobs};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_api::{Api, actions};
use punctual_base::ids::{QueueId, Revision};
use punctual_base::time::Millis;
use punctual_model::command::admin::{AdminCommand, DeleteQueue, PauseScope, PutQueue};
use punctual_model::command::outcome::Refusal;
use punctual_model::execution::Labels;
use punctual_model::queue::QueueSpec;
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_validate::convert::queue::{add_counts, queue_out, queue_spec, queue_spec_out};
use punctual_validate::field_errors::ValidationErrors;
use punctual_validate::newer_fields::with_kept_fields;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

const ITEM: &str = "/v1/queues/{queue}";
/// The parameter `requires` examines this many ready executions.
const READY_EXAMINED_MAX: u64 = 1_000_000;

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let mut rows = definitions();
    rows.extend(pauses());
    rows
}

fn pauses() -> Vec<Route> {
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("queues", summary)
            .writes()
            .optional_request::<wire::Pause>()
            .response::<v1::Queue>(200, "The queue.")
            .errors(&[Code::QueueNotFound, Code::QuotaReached])
    };
    vec![
        act(
            "/v1/queues/{queue}:pause",
            "pauseQueue",
            handler!(pause, Small),
            "Pauses a queue: none of its executions is leased until it is resumed.",
        ),
        act(
            "/v1/queues/{queue}:resume",
            "resumeQueue",
            handler!(resume, Small),
            "Resumes a paused queue.",
        ),
    ]
}

fn definitions() -> Vec<Route> {
    const NONE: &[Code] = &[Code::QueueNotFound];
    vec![
        Route::new("PUT", ITEM, "putQueue", handler!(put, Small))
            .summary(
                "queues",
                "Creates or replaces a queue; sending the same content again changes nothing.",
            )
            .writes()
            .conditional()
            .takes_force()
            .request::<v1::Queue>()
            .response::<v1::Queue>(201, "Created.")
            .response::<v1::Queue>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::RevisionMismatch, Code::QuotaReached]),
        Route::new("GET", ITEM, "getQueue", handler!(get, Small))
            .summary("queues", "Reads a queue.")
            .reads()
            .scoped()
            .response::<v1::Queue>(200, "The queue.")
            .errors(NONE),
        Route::new("GET", "/v1/queues", "listQueues", handler!(list, List))
            .summary("queues", "Lists queues by name.")
            .reads()
            .scoped()
            .page_response::<v1::Queue>("A page.")
            .errors(&[Code::InvalidCursor]),
        Route::new("DELETE", ITEM, "deleteQueue", handler!(delete, Small))
            .summary(
                "queues",
                "Deletes a queue that has no open executions and that no schedule uses.",
            )
            .writes()
            .conditional()
            .takes_force()
            .raw_response(204, "Deleted.", "")
            .errors(&[
                Code::QueueNotFound,
                Code::QueueInUse,
                Code::Protected,
                Code::RevisionMismatch,
            ]),
        Route::new(
            "GET",
            "/v1/queues/{queue}/stats",
            "queueStats",
            handler!(stats, Small),
        )
        .summary(
            "queues",
            "Shows a queue's depth by state and tenant, and its oldest due time. They cover only the token's tenants.",
        )
        .reads()
        .scoped()
        .param("tenant", "string", "List only this tenant in `tenants`.")
        .param(
            "requires",
            "string",
            "With `tenant`: its `ready` counts only executions that require just this worker label, written as `NAME=VALUE`. \
             Executions after the first million always count.",
        )
        .response::<v1::QueueStats>(200, "The figures.")
        .errors(NONE),
    ]
}

fn shown(api: &Api, call: &Call, id: &QueueId) -> Result<(v1::Queue, Revision), Error> {
    shown_as(api, call, id, None)
}

fn shown_as(
    api: &Api,
    call: &Call,
    id: &QueueId,
    first: Option<(QueueSpec, Revision)>,
) -> Result<(v1::Queue, Revision), Error> {
    let reader = api.state(call);
    let no = match (queue_no(&reader, id), &first) {
        // This is a retry of an earlier write, and the queue has since been deleted. Show what that write stored.
        (Err(_), Some((spec, revision))) => {
            let mut shown = queue_spec_out(spec);
            shown.queue = Some(id.to_string());
            shown.revision = call.shown_revision(*revision);
            return Ok((call.rights.redact_queue(shown), *revision));
        }
        (no, _) => no?,
    };
    let mut row = reader
        .queues
        .get(&no)
        .ok_or(Refusal::QueueNotFound)?
        .clone();
    if let Some(first) = first {
        (row.spec, row.revision) = first;
    }
    let mut shown = queue_out(&row, backlog_for(&reader, &call.rights, no));
    shown.revision = call.shown_revision(row.revision);
    Ok((call.rights.redact_queue(shown), row.revision))
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: v1::Queue = call.body()?;
    let queue = call.queue()?;
    let expect = call.expect(body.revision.as_deref())?;
    let stored = || {
        let reader = api.state(&call);
        let row = reader.queues.get(reader.queue_numbers.get(&queue)?)?;
        Some(queue_spec_out(&row.spec))
    };
    let before = stored();
    let body = with_kept_fields("putQueue", body, &call.request.body, stored)?;
    let mut issues = ValidationErrors::default();
    let spec = queue_spec(&mut issues, body, &queue);
    issues.finish()?;
    let command = AdminCommand::PutQueue(PutQueue {
        queue: queue.clone(),
        spec: spec.clone(),
        expect,
    });
    let purpose = api.write_context(&call, None)?;
    let object = format!("queue {queue}");
    let done = actions::admin::administer(&api, &call, object.clone(), &purpose, command).await;
    let done = done.map_err(|e| precondition(&call, e))?;
    crate::write_backs::log_removed(&call, "putQueue", &object, before, &queue_spec_out(&spec));
    let first = super::first_written(&done, spec);
    written_reply(&done, &shown_as(&api, &call, &queue, first)?)
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (shown, revision) = shown(&api, &call, &call.queue()?)?;
    Ok(Reply::json(200, &shown)?.etag(revision))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let rights = &call.rights;
    let reached = memory.queue_numbers.iter();
    let reached = reached.filter(|(id, _)| rights.any(|it| it.allows_queue(id.as_str())));
    let all = reached.filter_map(|(id, no)| {
        let shown = queue_out(memory.queues.get(no)?, backlog_for(&memory, rights, *no));
        Some((id.as_str(), rights.redact_queue(shown)))
    });
    page_of(&query, all)
}

async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let queue = call.queue()?;
    let expect = call.expect(None)?;
    let purpose = api.write_context(&call, None)?;
    let object = format!("queue {queue}");
    let command = AdminCommand::DeleteQueue(DeleteQueue {
        queue: queue.clone(),
        expect,
    });
    match actions::admin::administer(&api, &call, object, &purpose, command).await {
        Err(error) if error.code == Code::QueueInUse => Err(in_use(&api, queue, error).await?),
        done => Ok(deleted_reply(&done?)),
    }
}

/// Adds the name of a schedule that uses the queue, if there is one, to a `queue_in_use` error.
async fn in_use(api: &Arc<Api>, queue: QueueId, refusal: Error) -> Result<Error, Error> {
    let now = api.leader.now();
    if let Some(token) = api.replica.memory().host_token(&queue, now) {
        let detail = format!(
            "the queue belongs to an invited host; first run `punctual token revoke {token}`"
        );
        return Ok(Error { detail, ..refusal });
    }
    let found = api.long_read(move |api| {
        let listing = ListReader::of(&api.replica);
        let (no, tenant) = {
            let memory = api.replica.memory();
            let no = queue_no(&memory, &queue)?;
            let mut by_tenant = memory.tenant_counts(no);
            let scheduled = by_tenant.find(|(_, counts)| counts.schedules > 0);
            let row =
                scheduled.and_then(|(tenant, _)| Some((tenant, memory.tenants.get(&tenant)?)));
            (no, row.map(|(tenant, row)| (tenant, row.id.clone())))
        };
        let Some((tenant, name)) = tenant else {
            return Ok(None);
        };
        let found = listing.schedules(tenant, "", None, PageLimits::of(1), |s, _| s.queue == no)?;
        let schedule = found.items.into_iter().next();
        Ok(schedule.map(|(schedule, _)| (schedule.id, name)))
    });
    Ok(match found.await? {
        None => refusal,
        Some((schedule, tenant)) => Error {
            detail: format!(
                "schedule {schedule} of tenant {tenant} uses the queue; move the schedule to another queue or delete it first"
            ),
            ..refusal
        },
    })
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, true).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, false).await
}

async fn set_pause(api: Arc<Api>, call: Call, is_paused: bool) -> Result<Reply, Error> {
    let queue = call.queue()?;
    let scope = PauseScope::Queue(queue.clone());
    let shown = || shown(&api, &call, &queue);
    pauses::set_pause(&api, &call, scope, is_paused, shown).await
}

/// Parses the parameter `requires`.
fn required_labels(call: &Call) -> Result<Option<Labels>, Error> {
    let Some(text) = call.param("requires")? else {
        return Ok(None);
    };
    match (text.split_once('='), call.param("tenant")?) {
        (Some((name, value)), Some(_)) => Ok(Some([(name.to_owned(), value.to_owned())].into())),
        _ => Err(Error::parameter(
            "query:requires",
            "must have the form NAME=VALUE, and needs the parameter tenant",
        )),
    }
}

async fn stats(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let queue = call.queue()?;
    let only = call.param("tenant")?.map(str::to_owned);
    let requires = required_labels(&call)?;
    // Measure waiting times against the leader's clock. The state's own time advances only with Raft entries, so it
    // stands still in an idle cluster.
    let now = api.leader.now();
    let rights = Arc::clone(&call.rights);
    let metrics = api.long_read(move |api| {
        let reader = api.replica.read();
        let now = now.max(reader.now());
        let no = queue_no(&reader, &queue)?;
        let is_visible = |tenant| sees_jobs(&reader, &rights, no, tenant);
        let oldest = reader.oldest_ready_among(no, is_visible)?;
        let is_wanted = |tenant| {
            let name = reader.tenants.get(&tenant).map(|row| row.id.as_str());
            is_visible(tenant) && (only.is_none() || only.as_deref() == name)
        };
        let mut tenants = reader
            .tenant_counts(no)
            .filter(|(tenant, c)| c.open() > 0 && is_wanted(*tenant))
            .peekable();
        let first = tenants.peek().map(|(tenant, _)| *tenant);
        let tenants =
            tenants
                .take(limits::STATS_TENANTS.longest())
                .filter_map(|(tenant, counts)| {
                    let row = reader.tenants.get(&tenant)?;
                    let own = reader.queues.get(&no)?.spec.weights.get(&row.id).copied();
                    let mut backlog = wire::Backlog::default();
                    add_counts(&mut backlog, counts);
                    Some(wire::TenantStats {
                        tenant: row.id.to_string(),
                        weight: own.unwrap_or(row.spec.weight),
                        backlog,
                    })
                });
        let mut shown = wire::DeadLetterStats::default();
        if let Some(state) = reader.queues.get(&no).and_then(|row| row.dead_letters) {
            (shown.max, shown.expired, shown.dropped) = (state.max, state.expired, state.dropped);
            shown.last_removed_at = state.last_removed_at.map(Into::into);
        }
        let mut stats = wire::Fields::<v1::QueueStats> {
            queue: queue.to_string(),
            backlog: backlog_for(&reader, &rights, no),
            oldest_due_at: oldest.map(Into::into),
            oldest_wait_ms: oldest.map(|at| now.since(at)).map(|Millis(ms)| ms),
            tenants: tenants.collect(),
            dead_letters: shown,
        };
        // The scan uses a snapshot, because this reader blocks writes.
        drop(reader);
        if let (Some(labels), Some(tenant), Some(own)) =
            (requires, first, stats.tenants.first_mut())
        {
            let matching = ListReader::of(&api.replica).count_ready(
                no,
                tenant,
                &labels,
                READY_EXAMINED_MAX,
            )?;
            own.backlog.ready = matching + own.backlog.ready.saturating_sub(READY_EXAMINED_MAX);
        }
        Ok(v1::QueueStats::from(stats))
    });
    Reply::json(200, &metrics.await?)
}
