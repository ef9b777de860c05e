//! Advances the manual clock of `serve --dev --clock manual`, so that users can test a month of jobs in seconds.
//!
//! By default the clock jumps, which acts like an outage of that length. With `until_idle`, it steps from one due time
//! to the next, and stops while workers are busy.
//!
//! Invariant: the clock does not move after the request ends, even if the client disconnects or the wait times out. So
//! the response shows its real time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use punctual_api::Api;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::QueueId;
use punctual_base::time::Timestamp;
use punctual_model::command::admin::AdvanceWatermarks;
use punctual_model::command::{Envelope, Idempotency};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

/// How long a request waits for the leader to process everything that became due.
const CATCH_UP: Duration = Duration::from_secs(10);
/// Real-time limit for a request that advances the clock step by step (`until_idle`). Clients often time out after a
/// minute.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a request that advances the clock step by step (`until_idle`) waits for a worker to claim a ready job.
const TAKEN_WITHIN: Duration = Duration::from_secs(1);
/// How many requests are remembered, to recognise their repeats.
const TARGETS_MAX: usize = 1_024;

#[must_use]
pub(super) fn route() -> Route {
    Route::new("POST", "/v1/dev/clock:advance", "advanceClock", handler!(advance, Small))
        .summary(
            "system",
            "Advances the clock of `serve --dev --clock manual`. Responds when everything that became due has been processed, or \
             after 10 s (50 s with `until_idle`).",
        )
        .request::<wire::AdvanceClock>()
        .response::<wire::ClockNow>(200, "The clock after the change.")
        .errors(&[Code::ClockNotManual])
}

async fn advance(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::AdvanceClock = call.body()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let by = issues.span(&root.key("by"), body.by, &limits::CLOCK_ADVANCE_MS);
    issues.finish()?;
    let clock = api.runtime.clock();
    if !clock.is_manual() {
        return Err(Error::new(
            Code::ClockNotManual,
            "start the node with `serve --dev --clock manual` to move its clock",
        ));
    }
    let purpose = api.epoch_context(&call, None)?;
    let until = first_target(&api, purpose.key, clock.wall().plus(by)).max(clock.wall());
    if call.dry_run.is_some() {
        let now = wire::Instant(until);
        return Reply::json(200, &wire::ClockNow { now, left_ms: 0 });
    }
    let _late =
        tokio::time::timeout(CATCH_UP, crate::problems::review_before_clock_moves(&api)).await;
    // Wait for due work, so that the caller sees it afterwards. The clock moves even if there is no leader or the wait
    // times out.
    if body.until_idle.unwrap_or_default() {
        if let Ok(walked) = tokio::time::timeout(STEP_TIMEOUT, step_until(&api, until)).await {
            walked?;
        }
    } else {
        clock.move_to(until);
        let _late = tokio::time::timeout(CATCH_UP, api.leader.caught_up(until.logged())).await;
    }
    // A restarted node restores the time from its log, so write a no-op entry with the new time.
    let timestamp = Envelope::leader(AdvanceWatermarks { levels: Vec::new() }.into());
    let _late = tokio::time::timeout(CATCH_UP, api.leader.submit(vec![timestamp])).await;
    let now = clock.wall();
    let answer = wire::ClockNow {
        now: wire::Instant(now),
        left_ms: until.since(now).0,
    };
    Reply::json(200, &answer)
}

/// Returns the time that the first attempt of a request aimed at, so that a repeat does not move the clock further.
fn first_target(api: &Api, key: Option<Idempotency>, target: Timestamp) -> Timestamp {
    let Some(key) = key else { return target };
    let mut recent = api.clock_targets.lock();
    if let Some((_, first)) = recent.iter().find(|(hash, _)| *hash == key.hash) {
        return *first;
    }
    recent.push_front((key.hash, target));
    recent.truncate(TARGETS_MAX);
    target
}

/// Steps the clock from one due time to the next, up to `until`. It stops while workers are busy.
async fn step_until(api: &Api, until: Timestamp) -> Result<(), Error> {
    let clock = api.runtime.clock();
    let mut patience = TAKEN_WITHIN;
    loop {
        let now = clock.wall();
        let opens = api.leader.caught_up(now.logged()).await?;
        if workers_are_busy(api, &mut patience).await? {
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
    let state = api.replica.memory();
    state
        .leases
        .values()
        .map(|lease| state.lease_wakes_at(lease))
        .min()
}

/// Whether a job is running, or is ready in a queue that has a worker. If so, this waits for the next state change. If
/// no worker claims a job within `patience`, ready jobs are ignored until a worker holds a lease again. A worker that
/// is silent for a whole lease duration in real time counts as dead.
async fn workers_are_busy(api: &Api, patience: &mut Duration) -> Result<bool, Error> {
    let index = api.consensus.applied(0).await?;
    let workers = api.leader.workers();
    let serves_all = workers.iter().any(|worker| worker.queues.is_empty());
    let served: BTreeSet<&QueueId> = workers.iter().flat_map(|worker| &worker.queues).collect();
    let (leased, ready) = {
        let state = api.replica.memory();
        let names = |no| state.queues.get(no).is_some_and(|q| served.contains(&q.id));
        let is_served = |no| serves_all || names(no);
        let mut all_counts = state.counts.iter();
        let ready = all_counts.any(|((queue, _), counts)| counts.ready > 0 && is_served(queue));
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
