//! Explains in words why an execution, queue or schedule is waiting. It covers the pauses and limits in
//! [`punctual_state::grant_conditions`], as well as due times, overlap and available workers. The JSON calls each
//! condition a gate.
//!
//! Invariants:
//! 1. This module only produces text. The code that grants leases decides whether a condition is met.
//! 2. An explanation names people, workers and kinds only if other endpoints would show them to the caller.
//! 3. The state machine waits while an explanation is built, so all work has constant limits. The exception is the
//!    search for the leases that fill a limit.

mod chains_and_hosts;
mod execution;
mod queue;
mod schedule;
mod sequence;
mod workers;

pub use execution::{brief, explain_execution, waiting_for};
pub use queue::explain_queue;
pub use schedule::explain_schedule;

use crate::Api;
use crate::access::CallerPermissions;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::{Timestamp, duration};
use punctual_model::circuit_breaker::{Brake, BrakeState};
use punctual_model::policy::{PauseInfo, RateLimit};
use punctual_problems::ConnectedWorkers;
use punctual_state::grant_conditions::{BlockReason, GrantCondition, GrantSubject};
use punctual_state::memory::MemoryState;
use punctual_state::reader::StateReader;
use punctual_wire as wire;

/// Maximum number of blocking executions that an explanation names.
const BLOCKERS_SHOWN: usize = 10;

/// Builds an explanation for one caller from the current state.
struct Explainer<'a> {
    api: &'a Api,
    reader: StateReader<'a>,
    /// The cluster's time.
    now: Timestamp,
    workers: ConnectedWorkers,
    /// General remarks to add to the explanation, besides its list of conditions.
    notes: Vec<String>,
    rights: &'a CallerPermissions,
}

impl<'a> Explainer<'a> {
    fn of(api: &'a Api, rights: &'a CallerPermissions) -> Self {
        // Query the leader before taking the state lock, because the leader takes that lock too.
        let (workers, now, clock) = (
            api.leader.recent_workers(),
            api.leader.now(),
            api.leader.clock(),
        );
        let doubt = "no other node confirms the leader's clock, so times of day may be wrong; `punctual cluster status` shows by how much";
        let reader = api.replica.read();
        let now = now.max(reader.now());
        Self {
            api,
            now,
            reader,
            workers: ConnectedWorkers::new(workers, now),
            notes: match clock.accepted {
                true => Vec::new(),
                false => vec![doubt.to_owned()],
            },
            rights,
        }
    }

    /// The failing condition for a tenant without memory for leases. No worker would help, so list it before them.
    fn memory_condition(&self, tenant: TenantNo) -> Option<wire::ExplainedGate> {
        let text = self.api.lease_shortage(tenant)?;
        Some(failing("memory", format!("{text}; raise memory_limit")))
    }

    /// Checks whether each pause or limit in `conditions` blocks `subject`, and describes the result.
    fn check_conditions(
        &self,
        conditions: &[GrantCondition],
        subject: GrantSubject<'_>,
    ) -> Vec<wire::ExplainedGate> {
        let one = |condition: &GrantCondition| match condition.check(
            &self.reader,
            self.now,
            subject,
            0,
        ) {
            None => passing(condition.as_str()),
            Some(hold) => self.describe(*condition, subject, hold),
        };
        conditions.iter().map(one).collect()
    }

    fn describe(
        &self,
        condition: GrantCondition,
        subject: GrantSubject<'_>,
        hold: BlockReason<'_>,
    ) -> wire::ExplainedGate {
        let what = object_name(&self.reader, condition, subject);
        match hold {
            BlockReason::Paused(pause) => {
                let is_told = self.sees_pause_details(condition, subject);
                failing_for_pause(condition.as_str(), &what, pause, is_told)
            }
            BlockReason::Closed => {
                let tenant = tenant_name(&self.reader, subject.tenant);
                let detail = format!("tenant {tenant} is not in the allowed_tenants of {what}");
                failing(condition.as_str(), detail)
            }
            BlockReason::Full { limit, used, until } => {
                let more = match condition {
                    _ if used < limit => {
                        " (the remaining slots are reserved for an execution that needs several)"
                    }
                    GrantCondition::QueueKeyLimit => " (max_leased_per_key of its queue)",
                    _ if GrantCondition::THROTTLES.contains(&condition) => " (its throttle)",
                    _ => "",
                };
                let detail = format!("{what}: {used} of {limit} leases are in use{more}");
                wire::ExplainedGate {
                    limit: Some(limit),
                    used: Some(used),
                    until: until.map(Into::into),
                    ..failing(condition.as_str(), detail)
                }
            }
            BlockReason::Until(at) => {
                if let Some(brake) = condition.breaker(&self.reader, subject) {
                    return failing_for_breaker(condition, &what, brake, at);
                }
                if let Some(row) = condition.throttle(&self.reader, subject) {
                    let ramp = row
                        .ramp_at(self.now)
                        .map(|ramp| format!("ramps up until {}", ramp.until.shown()));
                    let how = ramp.as_deref().unwrap_or("is throttled");
                    return failing_until(
                        condition.as_str(),
                        format!(
                            "{what} {how}; the next execution can start at {}",
                            at.shown()
                        ),
                        at,
                    );
                }
                let rate = rate_of(&self.reader, condition, subject);
                let rate = rate.map(|r| format!(" ({} per {})", r.count, duration::format(r.per)));
                let rate = rate.unwrap_or_default();
                let is_full = |tenant| self.reader.key_rates.is_full_for(tenant);
                let more = match condition {
                    GrantCondition::QueueKeyRate if subject.tenant.is_some_and(is_full) => {
                        " or later (rate_per_key of its queue; the tenant has reached its limit on keys with such a rate)"
                    }
                    GrantCondition::QueueKeyRate => " (rate_per_key of its queue)",
                    _ => "",
                };
                let detail = format!(
                    "the rate limit of {what}{rate} lets the next execution start at {}{more}",
                    at.shown()
                );
                failing_until(condition.as_str(), detail, at)
            }
        }
    }

    /// Returns a note if the queue's jobs do not start in order of their due times.
    fn fair_keys_note(&self, queue: QueueNo) -> Option<String> {
        let note = "the queue has fair_keys: concurrency keys take turns within each tenant and priority, and jobs without a key share one turn";
        let row = self.reader.queues.get(&queue)?;
        row.spec.fair_keys.then(|| note.to_owned())
    }

    /// Whether the caller may see who paused an object and why. That requires read access to the object.
    fn sees_pause_details(&self, condition: GrantCondition, subject: GrantSubject<'_>) -> bool {
        match condition {
            GrantCondition::QueuePause => {
                let queue = subject.queue.and_then(|no| self.reader.queue_name(no));
                queue.is_some_and(|queue| self.rights.allows_queue(queue.as_str()))
            }
            GrantCondition::ClusterPause | GrantCondition::KindPause => self.rights.is_unscoped(),
            _ => true,
        }
    }

    /// Builds the explanation. Its summary describes the first unmet condition, or is `otherwise` if all are met.
    /// `since` is a time on the cluster's replicated clock.
    fn finish(
        self,
        state: &str,
        since: Option<Timestamp>,
        conditions: Vec<wire::ExplainedGate>,
        otherwise: &str,
    ) -> wire::Explanation {
        let waiting_for = first_failing(&conditions);
        let detail = waiting_for
            .as_ref()
            .and_then(|condition| condition.detail.clone());
        wire::Explanation {
            summary: detail.unwrap_or_else(|| otherwise.to_owned()),
            state: state.to_owned(),
            since: since.map(Into::into),
            waiting_for,
            gates: conditions,
            waiting: Vec::new(),
            notes: self.notes,
            at: Some(self.now.into()),
        }
    }
}

/// Builds an explanation's entry for a condition that is met, and so does not block the job.
fn passing(condition: &str) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: condition.to_owned(),
        passed: true,
        ..wire::ExplainedGate::default()
    }
}

/// Builds an explanation's entry for a condition that blocks the job. `detail` is the reason.
fn failing(condition: &str, detail: String) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: condition.to_owned(),
        detail: Some(detail),
        ..wire::ExplainedGate::default()
    }
}

/// Builds an explanation's entry for a condition that blocks the job until a known time.
fn failing_until(condition: &str, detail: String, until: Timestamp) -> wire::ExplainedGate {
    wire::ExplainedGate {
        until: Some(until.into()),
        ..failing(condition, detail)
    }
}

/// Builds an explanation's entry for a pause that blocks the job. If `is_told` is true, it includes who paused and why.
fn failing_for_pause(
    condition: &str,
    what: &str,
    pause: &PauseInfo,
    is_told: bool,
) -> wire::ExplainedGate {
    let by = is_told.then(|| pause.by.clone());
    let reason = pause.reason.clone().filter(|_| is_told);
    let who = by.as_ref().map(|by| format!(" by {by}"));
    let why = reason.as_ref().map(|reason| format!(": {reason}"));
    let (who, why) = (who.unwrap_or_default(), why.unwrap_or_default());
    let detail = format!("{what} is paused{who} since {}{why}", pause.since.shown());
    wire::ExplainedGate {
        by,
        reason,
        since: Some(pause.since.into()),
        until: pause.until.map(Into::into),
        ..failing(condition, detail)
    }
}

/// Builds an explanation's entry for a circuit breaker that blocks the job until `at`.
fn failing_for_breaker(
    condition: GrantCondition,
    what: &str,
    brake: &Brake,
    at: Timestamp,
) -> wire::ExplainedGate {
    let how = match (brake.state(), brake.rate()) {
        (BrakeState::Opening, Some(rate)) => format!(
            "is letting jobs through again, at most {} executions per second",
            rate.count
        ),
        _ if brake.spec.is_manual => "was engaged by hand".to_owned(),
        _ => "is engaged, and blocks jobs until a trial execution succeeds".to_owned(),
    };
    let detail = format!(
        "the circuit breaker of {what} {how}; the next execution can start at {}",
        at.shown()
    );
    wire::ExplainedGate {
        since: brake.slowed.map(|slowed| slowed.since.into()),
        ..failing_until(condition.as_str(), detail, at)
    }
}

/// Names the object that a condition applies to, such as "queue mail".
fn object_name(
    memory: &MemoryState,
    condition: GrantCondition,
    subject: GrantSubject<'_>,
) -> String {
    punctual_problems::Scope::of(memory, condition, subject).to_string()
}

fn tenant_name(memory: &MemoryState, tenant: Option<TenantNo>) -> String {
    let row = tenant.and_then(|no| memory.tenants.get(&no));
    row.map(|row| row.id.to_string()).unwrap_or_default()
}

fn rate_of(
    memory: &MemoryState,
    condition: GrantCondition,
    subject: GrantSubject<'_>,
) -> Option<RateLimit> {
    match condition {
        GrantCondition::QueueRate => memory.queues.get(&subject.queue?)?.spec.rate,
        GrantCondition::QueueKeyRate => memory.queues.get(&subject.queue?)?.spec.rate_per_key,
        GrantCondition::TenantRate => memory.tenants.get(&subject.tenant?)?.spec.rate,
        GrantCondition::KeyRate => {
            let name = (subject.tenant?, subject.key?.to_owned());
            memory.keys.get(&name)?.rate
        }
        _ => None,
    }
}

/// The first condition that is not met.
fn first_failing(conditions: &[wire::ExplainedGate]) -> Option<wire::ExplainedGate> {
    conditions
        .iter()
        .find(|condition| !condition.passed)
        .cloned()
}
