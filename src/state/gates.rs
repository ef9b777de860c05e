//! Gates: what may hold ready work back, each judged in one place.
//!
//! Purpose: apply grants by them, the leader chooses work by them, and explanations name them, so the three cannot differ.
//! Callers: `state::{limits, parking}`, `leader::admission`, `api::explain`.
//! Invariants:
//! 1. A gate looks at memory and log time only.
//! 2. A gate about something that the subject does not name is open.

use crate::brakes;
use crate::limits;
use crate::resident::Resident;
use punctual_base::canary::planted;
use punctual_base::ids::{Kind, QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::brake::{Brake, BrakeScope};
use punctual_model::execution::Execution;
use punctual_model::policy::{PauseInfo, RateLimit};

/// What wants to pass. Parts that are not named are not judged: a queue alone is held by the gates of the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subject<'a> {
    /// Owner.
    pub tenant: Option<TenantNo>,
    /// Its line.
    pub queue: Option<QueueNo>,
    /// Its handler.
    pub kind: Option<&'a Kind>,
    /// Its concurrency key.
    pub key: Option<&'a str>,
}

impl<'a> Subject<'a> {
    #[must_use]
    pub fn of(execution: &'a Execution) -> Self {
        Self {
            tenant: Some(execution.tenant),
            queue: Some(execution.queue),
            kind: Some(&execution.template.kind),
            key: execution.template.concurrency_key.as_deref(),
        }
    }
}

/// How a gate holds something back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold<'a> {
    /// Somebody has paused it.
    Paused(&'a PauseInfo),
    /// It is not open to the tenant.
    Closed,
    /// As many leases live as may.
    Full {
        /// How many may.
        limit: u64,
        /// How many do.
        used: u64,
    },
    /// A rate lets the next one go at this log time.
    Until(Timestamp),
}

impl Hold<'_> {
    /// The log time at which it ends by itself; `None`: when something is freed or changed.
    #[must_use]
    pub const fn until(&self) -> Option<Timestamp> {
        match self {
            Self::Paused(pause) => pause.until,
            Self::Until(at) => Some(*at),
            Self::Closed | Self::Full { .. } => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gate {
    /// Pause of everything.
    ClusterPause,
    /// Pause of the tenant.
    TenantPause,
    /// Pause of the queue.
    QueuePause,
    /// Pause of the kind.
    KindPause,
    /// Tenants that may use the queue.
    QueueAccess,
    /// Leases of the concurrency key.
    KeyLimit,
    /// Leases of the queue.
    QueueLimit,
    /// Leases of the tenant.
    TenantLimit,
    /// Failures in the queue.
    QueueBrake,
    /// Failures of the kind.
    KindBrake,
    /// Failures of the concurrency key.
    KeyBrake,
    /// Grants of the queue per span.
    QueueRate,
    /// Grants of the tenant per span.
    TenantRate,
    /// Grants of the concurrency key per span.
    KeyRate,
}

impl Gate {
    /// All of them, in the order in which apply judges.
    pub const ALL: &'static [Self] = &[
        Self::ClusterPause,
        Self::TenantPause,
        Self::QueuePause,
        Self::KindPause,
        Self::QueueAccess,
        Self::KeyLimit,
        Self::QueueLimit,
        Self::TenantLimit,
        Self::QueueBrake,
        Self::KindBrake,
        Self::KeyBrake,
        Self::QueueRate,
        Self::TenantRate,
        Self::KeyRate,
    ];
    /// Those that a queue meets as a whole.
    pub const OF_QUEUE: &'static [Self] = &[
        Self::ClusterPause,
        Self::QueuePause,
        Self::QueueLimit,
        Self::QueueBrake,
        Self::QueueRate,
    ];
    /// Those that a tenant meets in a queue, beside [`Gate::OF_QUEUE`].
    pub const OF_TENANT: &'static [Self] = &[
        Self::QueueAccess,
        Self::TenantPause,
        Self::TenantLimit,
        Self::TenantRate,
    ];
    /// Those that only some work of a line meets.
    pub const OF_ITEM: &'static [Self] = &[
        Self::KindPause,
        Self::KeyLimit,
        Self::KindBrake,
        Self::KeyBrake,
        Self::KeyRate,
    ];
    /// Those that hold something back whatever its concurrency key and tenant have free.
    pub const OF_PLACE: &'static [Self] = &[
        Self::QueuePause,
        Self::KindPause,
        Self::QueueAccess,
        Self::QueueLimit,
        Self::QueueBrake,
        Self::KindBrake,
    ];
    /// Those that failures shut.
    pub const BRAKES: &'static [Self] = &[Self::QueueBrake, Self::KindBrake, Self::KeyBrake];

    /// Its name in answers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ClusterPause => "cluster_pause",
            Self::TenantPause => "tenant_pause",
            Self::QueuePause => "queue_pause",
            Self::KindPause => "kind_pause",
            Self::QueueAccess => "queue_access",
            Self::KeyLimit => "key_limit",
            Self::QueueLimit => "queue_limit",
            Self::TenantLimit => "tenant_limit",
            Self::QueueBrake => "queue_brake",
            Self::KindBrake => "kind_brake",
            Self::KeyBrake => "key_brake",
            Self::QueueRate => "queue_rate",
            Self::TenantRate => "tenant_rate",
            Self::KeyRate => "key_rate",
        }
    }

    /// Whether it is a rate, which a grant spends.
    #[must_use]
    pub const fn is_rate(self) -> bool {
        matches!(self, Self::QueueRate | Self::TenantRate | Self::KeyRate)
    }

    /// The brake that `subject` meets here, released or not.
    #[must_use]
    pub fn brake<'a>(self, state: &'a Resident, subject: Subject<'_>) -> Option<&'a Brake> {
        let scope = match self {
            _ if state.brakes.is_empty() => return None,
            Self::QueueBrake => BrakeScope::Queue(state.queues.get(&subject.queue?)?.id.clone()),
            Self::KindBrake => BrakeScope::Kind(subject.kind?.clone()),
            Self::KeyBrake => BrakeScope::Key {
                key: subject.key?.to_owned(),
                tenant: state.tenants.get(&subject.tenant?)?.id.clone(),
            },
            _ => return None,
        };
        state.brakes.get(&scope)
    }

    /// How it holds `subject` back at log time `now`, while `under_way` other grants that it counts are not applied yet;
    /// `None`: it lets one more go.
    #[must_use]
    pub fn look<'a>(
        self,
        state: &'a Resident,
        now: Timestamp,
        subject: Subject<'_>,
        under_way: u64,
    ) -> Option<Hold<'a>> {
        let queue = || state.queues.get(&subject.queue?);
        let tenant = || state.tenants.get(&subject.tenant?);
        // Without any limits of keys, which is usual, no name is copied.
        let limited = subject.key.filter(|_| !state.keys.is_empty());
        let key = || Some((subject.tenant?, limited?.to_owned()));
        match self {
            Self::ClusterPause => paused(state.cluster.paused.as_ref(), now),
            Self::TenantPause => paused(tenant()?.paused.as_ref(), now),
            Self::QueuePause => paused(queue()?.paused.as_ref(), now),
            Self::KindPause => paused(state.cluster.paused_kinds.get(subject.kind?), now),
            Self::QueueAccess => {
                let allowed = queue()?.spec.allowed_tenants.as_ref()?;
                subject.tenant?;
                let is_open = tenant().is_some_and(|row| allowed.contains(&row.id));
                (!is_open).then_some(Hold::Closed)
            }
            Self::KeyLimit => {
                let name = key()?;
                let limit = state.keys.get(&name)?.max_leased?;
                let used = state.key_leased.get(&name).copied().unwrap_or(0);
                full(limit.into(), used.into(), under_way)
            }
            Self::QueueLimit => {
                let limit = queue()?.spec.max_leased?;
                full(limit, state.queue_leased(subject.queue?), under_way)
            }
            Self::TenantLimit => {
                let limit = tenant()?.spec.max_leased?;
                let used = state.usage.get(&subject.tenant?).map_or(0, |u| u.leased);
                full(limit, used, under_way)
            }
            Self::QueueBrake | Self::KindBrake | Self::KeyBrake => {
                let taken = brakes::take(self.brake(state, subject)?, 0, under_way, now)?;
                taken.err().map(Hold::Until)
            }
            Self::QueueRate => {
                let row = queue()?;
                slowed(row.spec.rate?, row.rate_tat_ns, under_way, now)
            }
            Self::TenantRate => {
                let row = tenant()?;
                slowed(row.spec.rate?, row.rate_tat_ns, under_way, now)
            }
            Self::KeyRate => {
                let row = state.keys.get(&key()?)?;
                slowed(row.rate?, row.rate_tat_ns, under_way, now)
            }
        }
    }
}

/// The first of `gates` that holds `subject` back, and how.
#[must_use]
pub fn first<'a>(
    gates: &[Gate],
    state: &'a Resident,
    now: Timestamp,
    subject: Subject<'_>,
    under_way: u64,
) -> Option<(Gate, Hold<'a>)> {
    let look = |gate: &Gate| Some((*gate, gate.look(state, now, subject, under_way)?));
    gates.iter().find_map(look)
}

fn paused(pause: Option<&PauseInfo>, now: Timestamp) -> Option<Hold<'_>> {
    pause
        .filter(|p| p.holds_at(now) && !planted("pause_ignored"))
        .map(Hold::Paused)
}

fn full<'a>(limit: u64, used: u64, under_way: u64) -> Option<Hold<'a>> {
    let limit = limit + u64::from(planted("limit_off_by_one"));
    let is_full = used.saturating_add(under_way) >= limit;
    is_full.then_some(Hold::Full { limit, used })
}

fn slowed<'a>(rate: RateLimit, tat_ns: u64, under_way: u64, now: Timestamp) -> Option<Hold<'a>> {
    let taken = limits::take_behind(&rate, tat_ns, under_way, now);
    taken.err().map(Hold::Until)
}

#[cfg(test)]
mod tests;
