//! Calls about workers.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Api;
use crate::access::Right;
use crate::call::Call;
use crate::convert::lease::EVERY_QUEUE;
use crate::cursor::ListQuery;
use crate::handlers::page_of;
use crate::problem::{Code, Error};
use crate::reply::Reply;
use crate::routes::{Route, handler};
use punctual_base::ids::WorkerId;
use punctual_leader::WorkerSeen;
use punctual_wire as wire;

#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/workers", "listWorkers", handler!(list))
            .says(
                "workers",
                "Lists the workers seen since the leader took office, by id.",
            )
            .asks_leader()
            .needs(Right::Read)
            .narrows()
            .lists()
            .gives_page::<wire::Worker>("A page.")
            .refuses(&[Code::InvalidCursor]),
        Route::new(
            "POST",
            "/v1/workers/{worker}:drain",
            "drainWorker",
            handler!(drain),
        )
        .says("workers", "Tells a worker to claim no more.")
        .asks_leader()
        .needs(Right::SignOff)
        .narrows()
        .gives::<wire::Worker>(200, "The worker.")
        .refuses(&[Code::WorkerNotFound]),
        Route::new(
            "DELETE",
            "/v1/workers/{worker}",
            "signOffWorker",
            handler!(sign_off),
        )
        .says(
            "workers",
            "Ends a worker's polls and gives its leases back; no attempt is spent.",
        )
        .asks_leader()
        .needs(Right::SignOff)
        .narrows()
        .gives::<wire::SignedOff>(200, "How many leases were given back."),
    ]
}

fn shown(seen: &WorkerSeen) -> wire::Worker {
    let kinds = seen.takes.kinds.as_ref();
    let queues = seen.queues.iter().map(ToString::to_string);
    wire::Worker {
        worker_id: seen.worker.to_string(),
        queues: match seen.queues.is_empty() {
            true => vec![EVERY_QUEUE.to_owned()],
            false => queues.collect(),
        },
        first_seen_at: Some(seen.first_seen_at.into()),
        last_seen_at: Some(seen.last_seen_at.into()),
        leased: seen.leased,
        polling: seen.polling,
        draining: seen.draining,
        labels: seen.takes.labels.clone(),
        kinds: kinds.map(|kinds| kinds.iter().map(ToString::to_string).collect()),
    }
}

fn worker(call: &Call) -> Result<WorkerId, Error> {
    WorkerId::new(call.part("worker"))
        .map_err(|why| Error::parameter("path:worker", format!("the name {why}")))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let mut seen = api.leader.workers();
    seen.retain(|seen| api.reaches_worker(&call.rights, &seen.worker));
    seen.sort_by(|a, b| a.worker.cmp(&b.worker));
    let all = seen.iter().map(|w| (w.worker.as_str(), shown(w)));
    page_of(&query, all)
}

async fn drain(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let worker = worker(&call)?;
    let not_seen = || {
        let detail = format!("worker {worker} has not called since the leader took office");
        Error::new(Code::WorkerNotFound, detail)
    };
    let drains = || call.rehearsal.is_some() || api.leader.drain_worker(&worker);
    if !api.reaches_worker(&call.rights, &worker) || !drains() {
        return Err(not_seen());
    }
    let seen = api.leader.workers();
    let found = seen.iter().find(|w| w.worker == worker);
    Reply::json(
        200,
        &wire::Worker {
            draining: true,
            ..shown(found.ok_or_else(not_seen)?)
        },
    )
}

async fn sign_off(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let worker = worker(&call)?;
    if !api.reaches_worker(&call.rights, &worker) {
        let detail = format!("worker {worker} has not called since the leader took office");
        return Err(Error::new(Code::WorkerNotFound, detail));
    }
    let released = match call.rehearsal {
        None => api.leader.sign_off(worker.clone()).await?,
        Some(_) => {
            let held = api.state(&call).held.get(&worker).map_or(0, BTreeSet::len);
            u32::try_from(held).unwrap_or(u32::MAX)
        }
    };
    let answer = wire::SignedOff {
        worker_id: worker.to_string(),
        released,
    };
    Reply::json(200, &answer)
}
