//! The clock of `serve --dev --clock manual`, moved by hand.
//!
//! Purpose: people test in seconds what their jobs do in a month. A leap is like an outage of that length; a walk goes from one
//! due time to the next, as time does, and stands still while somebody works.
//! Invariant: the clock shows what the answer says, also when the caller has hung up or the wait is over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use punctual_api::Api;
use punctual_api::call::Call;
use punctual_api::reply::Reply;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::QueueId;
use punctual_base::time::Timestamp;
use punctual_model::command::Envelope;
use punctual_model::command::admin::AdvanceWatermarks;
use punctual_validate::issues::{At, Issues};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

/// How long an answer waits for what became due.
const CATCH_UP: Duration = Duration::from_secs(10);
/// How long a walk goes on; clients often wait for a minute.
const WALK: Duration = Duration::from_secs(50);
/// Nobody wants what is ready if no worker has taken it for so long.
const TAKEN_WITHIN: Duration = Duration::from_secs(1);

#[must_use]
pub(super) fn route() -> Route {
    Route::new("POST", "/v1/dev/clock:advance", "advanceClock", handler!(advance))
        .says(
            "system",
            "Advances the clock of `serve --dev --clock manual`. Responds when everything that became due has been processed, or \
             after 10 s (50 s with `until_idle`).",
        )
        .takes::<wire::AdvanceClock>()
        .gives::<wire::ClockNow>(200, "The clock after the change.")
        .refuses(&[Code::ClockNotManual])
}

async fn advance(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::AdvanceClock = call.body()?;
    let mut issues = Issues::default();
    let root = At::Root;
    let by = issues.span(&root.key("by"), body.by, &limits::CLOCK_ADVANCE_MS);
    issues.finish()?;
    let clock = api.runtime.clock();
    if !clock.is_manual() {
        return Err(Error::new(
            Code::ClockNotManual,
            "start the node with `serve --dev --clock manual` to move its clock",
        ));
    }
    let until = clock.wall().plus(by);
    if call.rehearsal.is_some() {
        let now = wire::Instant(until);
        return Reply::json(200, &wire::ClockNow { now, left_ms: 0 });
    }
    // What became due is there when the caller looks. Without a leader, or with more due than fits into the wait, the
    // clock has moved all the same.
    if body.until_idle.unwrap_or_default() {
        if let Ok(walked) = tokio::time::timeout(WALK, walk(&api, until)).await {
            walked?;
        }
    } else {
        clock.move_to(until);
        let _late = tokio::time::timeout(CATCH_UP, api.leader.caught_up(until.logged())).await;
    }
    // A node that starts again knows the time from its log alone, so the log gets an entry that changes nothing else.
    let stamp = Envelope::leader(AdvanceWatermarks { levels: Vec::new() }.into());
    let _late = tokio::time::timeout(CATCH_UP, api.leader.submit(vec![stamp])).await;
    let now = clock.wall();
    let answer = wire::ClockNow {
        now: wire::Instant(now),
        left_ms: until.since(now).0,
    };
    Reply::json(200, &answer)
}

/// Goes from one due time to the next, up to `until`, and stands still while somebody works.
async fn walk(api: &Api, until: Timestamp) -> Result<(), Error> {
    let clock = api.runtime.clock();
    let mut patience = TAKEN_WITHIN;
    loop {
        let now = clock.wall();
        let opens = api.leader.caught_up(now.logged()).await?;
        if is_at_work(api, &mut patience).await? {
            continue;
        }
        if now >= until {
            return Ok(());
        }
        let due = api.replica.read().next_due_after(now.logged())?;
        let next = opens.into_iter().chain(due).chain(first_lease_end(api));
        let next = next.min();
        clock.move_to(next.map_or(until, |next| next.shown().min(until)));
    }
}

fn first_lease_end(api: &Api) -> Option<Timestamp> {
    let state = api.replica.resident();
    state
        .leases
        .values()
        .map(|lease| state.lease_wakes_at(lease))
        .min()
}

/// Whether an execution is with a worker, or may soon be because its queue has one; waits for the next change then. What nobody
/// took within `patience` is not waited for again until somebody takes something. Workers that say nothing for as long as
/// a lease lasts, in real time, are dead.
async fn is_at_work(api: &Api, patience: &mut Duration) -> Result<bool, Error> {
    let index = api.consensus.applied(0).await?;
    let workers = api.leader.workers();
    let serves_all = workers.iter().any(|worker| worker.queues.is_empty());
    let served: BTreeSet<&QueueId> = workers.iter().flat_map(|worker| &worker.queues).collect();
    let (leased, ready) = {
        let state = api.replica.resident();
        let names = |no| state.queues.get(no).is_some_and(|q| served.contains(&q.id));
        let is_served = |no| serves_all || names(no);
        let mut lines = state.counts.iter();
        let ready = lines.any(|((queue, _), counts)| counts.ready > 0 && is_served(queue));
        (
            state.leases.values().map(|lease| lease.duration).min(),
            ready,
        )
    };
    if let Some(lease) = leased {
        *patience = TAKEN_WITHIN;
        let heard = api.consensus.applied(index + 1);
        return Ok(tokio::time::timeout(Duration::from_millis(lease.0), heard)
            .await
            .is_ok());
    }
    if !ready || patience.is_zero() {
        return Ok(false);
    }
    let changed = tokio::time::timeout(*patience, api.consensus.applied(index + 1)).await;
    if changed.is_err() {
        *patience = Duration::ZERO;
    }
    Ok(changed.is_ok())
}
