//! Explains in words why an execution, queue or schedule is waiting. It covers the pauses and limits in
//! [`punctual_state::grant_conditions`], as well as due times, overlap and available workers. The JSON calls each
//! condition a gate.
//!
//! Invariants:
//! 1. This module only produces text. The code that grants leases decides whether a condition is met.
//! 2. An explanation names people, workers and kinds only if other endpoints would show them to the caller.
//! 3. The state machine waits while an explanation is built, so all work has constant limits. The exception is the
//!    search for the leases that fill a limit.

mod execution;
mod groups;
mod queue;
mod schedule;
mod workers;

pub use execution::{brief, explain_execution};
pub use queue::explain_queue;
pub use schedule::explain_schedule;

use crate::Api;
use crate::access::Rights;
use punctual_base::ids::TenantNo;
use punctual_base::time::{Timestamp, duration};
use punctual_leader::WorkerSeen;
use punctual_model::brake::{Brake, BrakeState};
use punctual_model::policy::{PauseInfo, RateLimit};
use punctual_state::gates::{Gate, Hold, Subject};
use punctual_state::reader::Reader;
use punctual_state::resident::Resident;
use punctual_wire as wire;

/// Maximum number of blocking executions that an explanation names.
const BLOCKERS_SHOWN: usize = 10;

/// Builds an explanation for one caller from the current state.
struct Sight<'a> {
    reader: Reader<'a>,
    /// The cluster's time.
    now: Timestamp,
    /// Workers that the leader has seen.
    workers: Vec<WorkerSeen>,
    /// Remarks for the response that belong to no single condition.
    notes: Vec<String>,
    rights: &'a Rights,
}

impl<'a> Sight<'a> {
    fn of(api: &'a Api, rights: &'a Rights) -> Self {
        // Query the leader before taking the state lock, because the leader takes that lock too.
        let (workers, now, clock) = (api.leader.workers(), api.leader.now(), api.leader.clock());
        let doubt = "no other node confirms the leader's clock, so times of day may be wrong; `punctual cluster status` shows by how much";
        let reader = api.replica.read();
        Self {
            now: now.max(reader.now()),
            reader,
            workers,
            notes: match clock.accepted {
                true => Vec::new(),
                false => vec![doubt.to_owned()],
            },
            rights,
        }
    }

    /// Checks and describes each of the conditions in `gates` for `subject`.
    fn looked_at(&self, gates: &[Gate], subject: Subject<'_>) -> Vec<wire::ExplainedGate> {
        let one = |gate: &Gate| match gate.look(&self.reader, self.now, subject, 0) {
            None => open(gate.as_str()),
            Some(hold) => self.in_words(*gate, subject, hold),
        };
        gates.iter().map(one).collect()
    }

    fn in_words(&self, gate: Gate, subject: Subject<'_>, hold: Hold<'_>) -> wire::ExplainedGate {
        let what = named(&self.reader, gate, subject);
        match hold {
            Hold::Paused(pause) => {
                let is_told = self.is_told_of_pause(gate, subject);
                shut_by(gate.as_str(), &what, pause, is_told)
            }
            Hold::Closed => {
                let tenant = tenant_name(&self.reader, subject.tenant);
                let detail = format!("tenant {tenant} is not in the allowed_tenants of {what}");
                shut(gate.as_str(), detail)
            }
            Hold::Full { limit, used, until } => {
                let more = match gate {
                    _ if used < limit => {
                        " (the remaining slots are reserved for an execution that needs several)"
                    }
                    Gate::QueueKeyLimit => " (max_leased_per_key of its queue)",
                    _ if Gate::THROTTLES.contains(&gate) => " (its throttle)",
                    _ => "",
                };
                let detail = format!("{what}: {used} of {limit} leases are in use{more}");
                wire::ExplainedGate {
                    limit: Some(limit),
                    used: Some(used),
                    until: until.map(Into::into),
                    ..shut(gate.as_str(), detail)
                }
            }
            Hold::Until(at) => {
                if let Some(brake) = gate.brake(&self.reader, subject) {
                    return braked(gate, &what, brake, at);
                }
                if let Some(row) = gate.throttle(&self.reader, subject) {
                    let ramp = row
                        .ramp_at(self.now)
                        .map(|ramp| format!("ramps up until {}", ramp.until.shown()));
                    let how = ramp.as_deref().unwrap_or("is throttled");
                    return shut_until(
                        gate.as_str(),
                        format!(
                            "{what} {how}; the next execution can start at {}",
                            at.shown()
                        ),
                        at,
                    );
                }
                let rate = rate_of(&self.reader, gate, subject);
                let rate = rate.map(|r| format!(" ({} per {})", r.count, duration::format(r.per)));
                let rate = rate.unwrap_or_default();
                let detail = format!(
                    "the rate limit of {what}{rate} lets the next execution start at {}",
                    at.shown()
                );
                shut_until(gate.as_str(), detail, at)
            }
        }
    }

    /// Whether the caller may see who paused an object and why. That requires read access to the object.
    fn is_told_of_pause(&self, gate: Gate, subject: Subject<'_>) -> bool {
        match gate {
            Gate::QueuePause => {
                let queue = subject.queue.and_then(|no| self.reader.queue_name(no));
                queue.is_some_and(|queue| self.rights.reaches_queue(queue.as_str()))
            }
            Gate::ClusterPause | Gate::KindPause => self.rights.is_whole(),
            _ => true,
        }
    }

    /// Builds the response. `otherwise` is the summary if all conditions are met.
    fn answer(
        self,
        (state, since): (&str, Option<Timestamp>),
        gates: Vec<wire::ExplainedGate>,
        otherwise: &str,
    ) -> wire::Explanation {
        let waiting_for = first_shut(&gates);
        let detail = waiting_for.as_ref().and_then(|gate| gate.detail.clone());
        wire::Explanation {
            summary: detail.unwrap_or_else(|| otherwise.to_owned()),
            state: state.to_owned(),
            since: since.map(Into::into),
            waiting_for,
            gates,
            waiting: Vec::new(),
            notes: self.notes,
            at: Some(self.now.into()),
        }
    }
}

/// A condition that is met.
fn open(gate: &str) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: gate.to_owned(),
        passed: true,
        ..wire::ExplainedGate::default()
    }
}

/// A condition that is not met, with the reason.
fn shut(gate: &str, detail: String) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: gate.to_owned(),
        detail: Some(detail),
        ..wire::ExplainedGate::default()
    }
}

/// A condition that will be met at a known time.
fn shut_until(gate: &str, detail: String, until: Timestamp) -> wire::ExplainedGate {
    wire::ExplainedGate {
        until: Some(until.into()),
        ..shut(gate, detail)
    }
}

/// A condition that a pause blocks. If `is_told` is true, it includes who paused and why.
fn shut_by(gate: &str, what: &str, pause: &PauseInfo, is_told: bool) -> wire::ExplainedGate {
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
        ..shut(gate, detail)
    }
}

/// A condition that a circuit breaker blocks until `at`.
fn braked(gate: Gate, what: &str, brake: &Brake, at: Timestamp) -> wire::ExplainedGate {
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
        ..shut_until(gate.as_str(), detail, at)
    }
}

/// Names the object that a condition applies to, such as "queue mail".
fn named(resident: &Resident, gate: Gate, subject: Subject<'_>) -> String {
    let queue = || {
        let name = subject.queue.and_then(|no| resident.queue_name(no));
        name.map_or_else(|| "the queue".to_owned(), |name| format!("queue {name}"))
    };
    match gate {
        Gate::ClusterPause | Gate::ClusterThrottle => "the cluster".to_owned(),
        Gate::TenantPause | Gate::TenantLimit | Gate::TenantThrottle | Gate::TenantRate => {
            format!("tenant {}", tenant_name(resident, subject.tenant))
        }
        Gate::QueuePause
        | Gate::QueueAccess
        | Gate::QueueLimit
        | Gate::QueueThrottle
        | Gate::QueueBrake
        | Gate::QueueRate => queue(),
        Gate::KindPause | Gate::KindThrottle | Gate::KindBrake => match subject.kind {
            Some(kind) => format!("kind {kind}"),
            None => "the kind".to_owned(),
        },
        Gate::KeyPause
        | Gate::QueueKeyLimit
        | Gate::KeyThrottle
        | Gate::KeyLimit
        | Gate::KeyBrake
        | Gate::KeyRate => {
            format!("key {}", subject.key.unwrap_or_default())
        }
    }
}

fn tenant_name(resident: &Resident, tenant: Option<TenantNo>) -> String {
    let row = tenant.and_then(|no| resident.tenants.get(&no));
    row.map(|row| row.id.to_string()).unwrap_or_default()
}

fn rate_of(resident: &Resident, gate: Gate, subject: Subject<'_>) -> Option<RateLimit> {
    match gate {
        Gate::QueueRate => resident.queues.get(&subject.queue?)?.spec.rate,
        Gate::TenantRate => resident.tenants.get(&subject.tenant?)?.spec.rate,
        Gate::KeyRate => {
            let name = (subject.tenant?, subject.key?.to_owned());
            resident.keys.get(&name)?.rate
        }
        _ => None,
    }
}

/// The first condition that is not met.
fn first_shut(gates: &[wire::ExplainedGate]) -> Option<wire::ExplainedGate> {
    gates.iter().find(|gate| !gate.passed).cloned()
}
