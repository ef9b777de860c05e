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
use crate::throttles;
use punctual_base::canary::planted;
use punctual_base::ids::{Kind, QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::brake::{Brake, BrakeScope};
use punctual_model::command::admin::PauseScope;
use punctual_model::execution::Execution;
use punctual_model::policy::{PauseInfo, RateLimit};
use punctual_model::throttle::Throttle;

/// What wants to pass. Parts that are not named are not judged: a queue alone is held by the gates of the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subject<'a> {
    pub tenant: Option<TenantNo>,
    pub queue: Option<QueueNo>,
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
        /// Log time at which the limit ends.
        until: Option<Timestamp>,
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
            Self::Full { until, .. } => *until,
            Self::Closed => None,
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
    /// Pause of the concurrency key.
    KeyPause,
    /// Tenants that may use the queue.
    QueueAccess,
    /// Leases of the concurrency key.
    KeyLimit,
    /// The same, by what the queue allows a key without a limit of its own.
    QueueKeyLimit,
    /// Leases of the queue.
    QueueLimit,
    /// Leases of the tenant.
    TenantLimit,
    ClusterThrottle,
    TenantThrottle,
    QueueThrottle,
    KindThrottle,
    KeyThrottle,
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
        Self::KeyPause,
        Self::QueueAccess,
        Self::KeyLimit,
        Self::QueueKeyLimit,
        Self::QueueLimit,
        Self::TenantLimit,
        Self::ClusterThrottle,
        Self::TenantThrottle,
        Self::QueueThrottle,
        Self::KindThrottle,
        Self::KeyThrottle,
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
        Self::ClusterThrottle,
        Self::QueueThrottle,
        Self::QueueBrake,
        Self::QueueRate,
    ];
    /// Those that a tenant meets in a queue, beside [`Gate::OF_QUEUE`].
    pub const OF_TENANT: &'static [Self] = &[
        Self::QueueAccess,
        Self::TenantPause,
        Self::TenantLimit,
        Self::TenantThrottle,
        Self::TenantRate,
    ];
    /// Those that only some work of a line meets.
    pub const OF_ITEM: &'static [Self] = &[
        Self::KindPause,
        Self::KeyPause,
        Self::KeyLimit,
        Self::QueueKeyLimit,
        Self::KindThrottle,
        Self::KeyThrottle,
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
    /// Those that count the slots of a concurrency key.
    pub const OF_SLOTS: &'static [Self] = &[Self::KeyLimit, Self::QueueKeyLimit, Self::KeyThrottle];
    /// Those of throttles and ramps.
    pub const THROTTLES: &'static [Self] = &[
        Self::ClusterThrottle,
        Self::TenantThrottle,
        Self::QueueThrottle,
        Self::KindThrottle,
        Self::KeyThrottle,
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
            Self::KeyPause => "key_pause",
            Self::QueueAccess => "queue_access",
            Self::KeyLimit => "key_limit",
            Self::QueueKeyLimit => "queue_key_limit",
            Self::QueueLimit => "queue_limit",
            Self::TenantLimit => "tenant_limit",
            Self::ClusterThrottle => "cluster_throttle",
            Self::TenantThrottle => "tenant_throttle",
            Self::QueueThrottle => "queue_throttle",
            Self::KindThrottle => "kind_throttle",
            Self::KeyThrottle => "key_throttle",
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

    /// The throttle that `subject` meets here; it may be over.
    #[must_use]
    pub fn throttle<'a>(self, state: &'a Resident, subject: Subject<'_>) -> Option<&'a Throttle> {
        let tenant = || Some(state.tenants.get(&subject.tenant?)?.id.clone());
        let scope = match self {
            _ if state.throttles.is_empty() => return None,
            Self::ClusterThrottle => PauseScope::Cluster,
            Self::TenantThrottle => PauseScope::Tenant(tenant()?),
            Self::QueueThrottle => PauseScope::Queue(state.queues.get(&subject.queue?)?.id.clone()),
            Self::KindThrottle => PauseScope::Kind(subject.kind?.clone()),
            Self::KeyThrottle => PauseScope::Key {
                key: subject.key?.to_owned(),
                tenant: tenant()?,
            },
            _ => return None,
        };
        state.throttles.get(&scope)
    }

    /// Holds a limit on leases, which ends at `until`, against what this gate counts.
    fn full<'a>(
        self,
        state: &Resident,
        subject: Subject<'_>,
        (limit, until): (u64, Option<Timestamp>),
        under_way: u64,
    ) -> Option<Hold<'a>> {
        let mut wanted = under_way.saturating_add(1);
        let used = match self {
            Self::ClusterThrottle => state.leases.len() as u64,
            Self::TenantLimit | Self::TenantThrottle => state
                .usage
                .get(&subject.tenant?)
                .map_or(0, |usage| usage.leased),
            Self::QueueLimit | Self::QueueThrottle => state.queue_leased(subject.queue?),
            Self::KeyLimit | Self::QueueKeyLimit | Self::KeyThrottle => {
                let name = (subject.tenant?, subject.key?.to_owned());
                wanted = wanted.max(state.keys.get(&name).map_or(0, |row| row.reserved.into()));
                state.key_leased.get(&name).copied().unwrap_or(0).into()
            }
            _ => return None,
        };
        let limit = limit + u64::from(planted("limit_off_by_one"));
        (used.saturating_add(wanted) > limit).then_some(Hold::Full { limit, used, until })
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
        let key = || state.keys.get(&(subject.tenant?, limited?.to_owned()));
        let full = |limit| self.full(state, subject, (limit, None), under_way);
        match self {
            Self::ClusterPause => paused(state.cluster.paused.as_ref(), now),
            Self::TenantPause => paused(tenant()?.paused.as_ref(), now),
            Self::QueuePause => paused(queue()?.paused.as_ref(), now),
            Self::KindPause => paused(state.cluster.paused_kinds.get(subject.kind?), now),
            Self::KeyPause => paused(key()?.paused.as_deref(), now),
            Self::QueueAccess => {
                let allowed = queue()?.spec.allowed_tenants.as_ref()?;
                subject.tenant?;
                let is_open = tenant().is_some_and(|row| allowed.contains(&row.id));
                (!is_open).then_some(Hold::Closed)
            }
            Self::KeyLimit => full(key()?.max_leased?.into()),
            Self::QueueKeyLimit => {
                subject.key?;
                let limit = queue()?.spec.max_leased_per_key?;
                full(limit.into()).filter(|_| key().is_none_or(|row| row.max_leased.is_none()))
            }
            Self::QueueLimit => full(queue()?.spec.max_leased?),
            Self::TenantLimit => full(tenant()?.spec.max_leased?),
            Self::ClusterThrottle
            | Self::TenantThrottle
            | Self::QueueThrottle
            | Self::KindThrottle
            | Self::KeyThrottle => {
                let row = self.throttle(state, subject)?;
                let limit = row
                    .spec_at(now)
                    .and_then(|spec| Some((spec.max_leased?, spec.until)));
                let full = limit.and_then(|limit| self.full(state, subject, limit, under_way));
                full.or_else(|| throttles::slowed(row, under_way, now).map(Hold::Until))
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
                let row = key()?;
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

fn slowed<'a>(rate: RateLimit, tat_ns: u64, under_way: u64, now: Timestamp) -> Option<Hold<'a>> {
    let taken = limits::take_behind(&rate, tat_ns, under_way, now);
    taken.err().map(Hold::Until)
}

#[cfg(test)]
mod tests;
