//! Why something waits, for people.
//!
//! Purpose: the gates that decide grants ([`punctual_state::gates`]), put into words, and with them what comes before and after:
//! due times, overlap, and workers that take the work. Callers: `handlers::explain`, and `reads` for a few words beside each
//! execution.
//! Invariants:
//! 1. No rule of its own. Whether a gate is open is asked where grants are decided; only the words are made here.
//! 2. An answer names people, workers and kinds only to whom other calls would name them.
//! 3. Everything but the search for the leases that fill a limit is bounded by constants, because apply waits meanwhile.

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

/// Executions that an answer names as standing in the way.
const BLOCKERS_SHOWN: usize = 10;

/// What an explanation looks at, and for whom.
struct Sight<'a> {
    /// The state.
    reader: Reader<'a>,
    /// The cluster's time.
    now: Timestamp,
    /// Workers that the leader has seen.
    workers: Vec<WorkerSeen>,
    /// What concerns all work.
    notes: Vec<String>,
    /// Who asks.
    rights: &'a Rights,
}

impl<'a> Sight<'a> {
    fn of(api: &'a Api, rights: &'a Rights) -> Self {
        // The leader is asked first: it looks at the state too, which is held from here on.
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

    /// Every gate of `gates`, as `subject` finds it.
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

    /// Whether the caller may know who paused something, and why: whoever may read what is paused.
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

    /// The answer; `otherwise`: the sentence when all gates are passed.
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

/// A gate that lets through.
fn open(gate: &str) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: gate.to_owned(),
        passed: true,
        ..wire::ExplainedGate::default()
    }
}

/// A gate at which something waits.
fn shut(gate: &str, detail: String) -> wire::ExplainedGate {
    wire::ExplainedGate {
        gate: gate.to_owned(),
        detail: Some(detail),
        ..wire::ExplainedGate::default()
    }
}

/// A gate that opens at a known time.
fn shut_until(gate: &str, detail: String, until: Timestamp) -> wire::ExplainedGate {
    wire::ExplainedGate {
        until: Some(until.into()),
        ..shut(gate, detail)
    }
}

/// A pause. `is_told`: by whom, and why.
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

/// A brake that lets the next one go `at`.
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

/// What a gate is about.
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

/// The first gate that is not passed.
fn first_shut(gates: &[wire::ExplainedGate]) -> Option<wire::ExplainedGate> {
    gates.iter().find(|gate| !gate.passed).cloned()
}
