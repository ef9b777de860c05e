//! Decides whether a worker can run a job, and whether workers and hosts are alive. Problems, explanations, warnings
//! and the lists of workers and hosts all use this module, so they agree.
//!
//! A dead worker is noticed after [`GONE_AFTER`] if it holds no lease, after [`SILENT_AFTER`] if it promised heartbeats
//! for its lease, and otherwise when its lease expires.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use punctual_base::command_job::HEARTBEAT_PREFIX;
use punctual_base::http_job;
use punctual_base::ids::{Kind, QueueId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_leader::KnownWorker;
use punctual_model::execution::Labels;
use punctual_model::host;
use punctual_model::lease::Lease;
use punctual_state::memory::MemoryState;

/// A worker that has no lease and no open request is presumed dead this long after its last request.
pub const GONE_AFTER: Millis = Millis::minutes(1);
/// A worker that has promised frequent lease renewals (heartbeats) is presumed dead after this long without one.
pub const SILENT_AFTER: Millis = Millis::minutes(2);
/// A host is offline once its stored record is this old. A live worker updates the record about once a minute.
pub const OFFLINE_AFTER: Millis = Millis::minutes(3);

/// What a job needs from a worker.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    pub tenant: TenantNo,
    /// The job's queue. `None` if the caller passes only workers of that queue, so that it need not be checked.
    pub queue: Option<&'a str>,
    pub kind: &'a Kind,
    /// The required labels; `None` if they are no longer known.
    pub requires: Option<&'a Labels>,
}

/// Whether a worker can run a job and, if not, why. The variants are ordered from worst to best, and the best result
/// among all workers applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    /// No worker serves the queue.
    NoWorker,
    LacksKind,
    LacksLabels,
    /// The worker's token does not allow the job's tenant.
    LacksTenant,
    /// A worker could run the job, but has made no request since this time.
    Silent(Timestamp),
    Draining {
        is_busy: bool,
    },
    /// A suitable worker is between two polls: it runs no job and is not waiting for one. Its last request was at this
    /// time.
    BetweenPolls(Timestamp),
    /// This many workers can run the job after their current ones.
    Busy(usize),
    Free,
}

impl Availability {
    /// Whether an active worker can run the job, now or after its current jobs. A draining worker
    /// that is still finishing its jobs counts too.
    #[must_use]
    pub fn is_served(self) -> bool {
        self >= Self::Draining { is_busy: true }
    }

    /// Whether a worker, dead or alive, has everything that the job needs.
    #[must_use]
    pub fn has_match(self) -> bool {
        self > Self::LacksTenant
    }
}

/// Decides whether one of `workers` can run `job`.
pub fn availability<'a>(
    workers: impl IntoIterator<Item = &'a KnownWorker>,
    job: Job<'_>,
    state: &MemoryState,
    now: Timestamp,
) -> Availability {
    let mut best = Availability::NoWorker;
    for worker in workers {
        best = match (best, availability_of(worker, job, state, now)) {
            (_, Availability::Free) => return Availability::Free,
            (Availability::Busy(count), Availability::Busy(_)) => Availability::Busy(count + 1),
            (_, own) => best.max(own),
        };
    }
    best
}

fn availability_of(
    worker: &KnownWorker,
    job: Job<'_>,
    state: &MemoryState,
    now: Timestamp,
) -> Availability {
    if !job
        .queue
        .map_or(worker.has_claimed, |queue| serves(worker, queue, state))
    {
        return Availability::NoWorker;
    }
    // The leader learns a worker's job kinds and labels only from its claim requests. Until the first claim, assume
    // that the worker can run every job in its queue.
    if worker.has_claimed {
        let filter = &worker.filter;
        // For an HTTP job, check only that the worker takes the job's kind. Do not call `admits` with empty labels: it
        // recognises HTTP jobs by a label, and without that label it would say that no HTTP worker takes the job.
        let takes_kind = match job.requires.is_none_or(http_job::has_label) {
            true => filter
                .kinds
                .as_ref()
                .is_none_or(|all| all.contains(job.kind)),
            false => filter.admits(job.kind, &Labels::new()),
        };
        if !takes_kind {
            return Availability::LacksKind;
        }
        if job
            .requires
            .is_some_and(|labels| !filter.admits(job.kind, labels))
        {
            return Availability::LacksLabels;
        }
    }
    if !allows(worker, job.tenant) {
        return Availability::LacksTenant;
    }
    match worker_state(worker, state, now) {
        WorkerState::Silent => Availability::Silent(worker.last_seen_at),
        WorkerState::Draining => Availability::Draining {
            is_busy: worker.leased > 0,
        },
        WorkerState::Active if worker.polling > 0 => Availability::Free,
        WorkerState::Active if worker.leased > 0 => Availability::Busy(1),
        WorkerState::Active => Availability::BetweenPolls(worker.last_seen_at),
    }
}

/// Returns the labels that `job` requires but no worker offers. Only the workers that accept the job's kind count.
pub fn missing_labels<'a>(
    workers: &[&KnownWorker],
    job: Job<'a>,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    job.requires
        .into_iter()
        .flatten()
        .filter(move |(name, value)| {
            let label = Labels::from([((*name).clone(), (*value).clone())]);
            !workers.iter().any(|it| {
                host::admits(
                    it.filter.kinds.as_ref(),
                    &it.filter.labels,
                    job.kind,
                    &label,
                )
            })
        })
}

fn allows(worker: &KnownWorker, tenant: TenantNo) -> bool {
    worker
        .filter
        .tenants
        .as_ref()
        .is_none_or(|all| all.contains(&tenant))
}

fn leases<'a>(
    worker: &'a KnownWorker,
    state: &'a MemoryState,
) -> impl Iterator<Item = &'a Lease> + Clone {
    let keys = state
        .leases_by_worker
        .get(&worker.worker)
        .into_iter()
        .flatten();
    keys.filter_map(|key| state.leases.get(key).map(AsRef::as_ref))
        .filter(|lease| allows(worker, lease.tenant))
}

/// Whether a worker takes jobs from `queue`. If it has sent no claim to this leader yet, its queues are inferred from
/// the leases that it holds.
#[must_use]
pub fn serves(worker: &KnownWorker, queue: &str, state: &MemoryState) -> bool {
    if worker.has_claimed {
        return worker.queues.is_empty() || worker.queues.iter().any(|it| it.as_str() == queue);
    }
    let no = state.queue_numbers.get(queue);
    leases(worker, state).any(|lease| Some(&lease.queue) == no)
}

/// If a lease's worker promised heartbeats but has sent none for [`SILENT_AFTER`], returns when its silence began. That
/// is the lease's last renewal or the current leader's election, whichever was later.
#[must_use]
pub fn silent_since(state: &MemoryState, lease: &Lease, now: Timestamp) -> Option<Timestamp> {
    let is_promised = lease.request_id.as_ref()?.starts_with(HEARTBEAT_PREFIX);
    let since = lease
        .effective_deadline(state.cluster.took_office_at)
        .minus(lease.duration);
    (is_promised && now.since(since) >= SILENT_AFTER).then_some(since)
}

/// What the leader knows about a worker's latest requests, which shows whether the worker is alive.
#[derive(Clone, Copy, Debug)]
pub struct Contact {
    pub last_seen_at: Timestamp,
    pub is_polling: bool,
    pub is_draining: bool,
}

impl Contact {
    #[must_use]
    pub const fn of(worker: &KnownWorker) -> Self {
        Self {
            last_seen_at: worker.last_seen_at,
            is_polling: worker.polling > 0,
            is_draining: worker.draining,
        }
    }

    /// Whether the worker is certainly alive: it is polling now, or has made a request within `GONE_AFTER`. A lease is
    /// no proof, because a dead worker can still hold one.
    #[must_use]
    pub fn is_recent(self, now: Timestamp) -> bool {
        self.is_polling || now.since(self.last_seen_at) < GONE_AFTER
    }

    /// Whether the worker is certainly alive, and takes new jobs.
    #[must_use]
    pub fn is_live(self, now: Timestamp) -> bool {
        self.is_recent(now) && !self.is_draining
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerState {
    Active,
    Draining,
    Silent,
}

impl WorkerState {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Silent => "silent",
        }
    }
}

#[must_use]
pub fn worker_state(worker: &KnownWorker, state: &MemoryState, now: Timestamp) -> WorkerState {
    let is_working = || {
        let mut held = leases(worker, state);
        held.clone().next().is_some() && held.all(|it| silent_since(state, it, now).is_none())
    };
    match Contact::of(worker).is_recent(now) || is_working() {
        true if worker.draining => WorkerState::Draining,
        true => WorkerState::Active,
        false => WorkerState::Silent,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostState {
    /// The host was invited to the cluster, but no worker on it has been recorded yet.
    Joined,
    Online,
    Draining,
    Offline,
}

impl HostState {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Online => "online",
            Self::Draining => "draining",
            Self::Offline => "offline",
        }
    }
}

/// Returns a host's state, such as online or offline. `recorded_at` is when its stored record was last updated. The
/// host is offline if none of `workers` was seen recently and that record is at least `offline_after` old. Pass zero as
/// `offline_after` if `workers` lists all of the host's workers, and [`OFFLINE_AFTER`] otherwise.
pub fn host_state(
    recorded_at: Option<Timestamp>,
    workers: impl IntoIterator<Item = Contact>,
    offline_after: Millis,
    now: Timestamp,
) -> HostState {
    let recent = workers.into_iter().filter(|it| it.is_recent(now));
    match (recorded_at, recent.map(|it| it.is_draining).min()) {
        (None, _) => HostState::Joined,
        (_, Some(true)) => HostState::Draining,
        (_, Some(false)) => HostState::Online,
        (Some(at), None) if now.since(at) < offline_after => HostState::Online,
        (_, None) => HostState::Offline,
    }
}

/// The workers that are in contact with the leader or hold leases, indexed by queue. Workers that may serve any queue
/// are indexed under `None`.
#[derive(Debug, Default)]
pub struct ConnectedWorkers {
    all: Vec<KnownWorker>,
    by_queue: BTreeMap<Option<QueueId>, Vec<usize>>,
}

impl ConnectedWorkers {
    #[must_use]
    pub fn new(mut all: Vec<KnownWorker>, now: Timestamp) -> Self {
        all.retain(|it| it.leased > 0 || Contact::of(it).is_recent(now));
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for (place, worker) in all.iter().enumerate() {
            let named = worker.queues.iter().cloned().map(Some);
            for queue in named.chain(worker.queues.is_empty().then_some(None)) {
                by_queue.entry(queue).or_default().push(place);
            }
        }
        Self { all, by_queue }
    }

    pub(crate) fn has_host(&self, name: &str, now: Timestamp) -> bool {
        let is_on_host = |it: &&KnownWorker| host::name_in(&it.filter.labels) == Some(name);
        self.all
            .iter()
            .filter(is_on_host)
            .any(|it| Contact::of(it).is_live(now))
    }

    /// The workers that may serve `queue`, for any tenant.
    pub fn of_queue(&self, queue: &QueueId) -> impl Iterator<Item = &KnownWorker> + use<'_> {
        let places = [
            self.by_queue.get(&Some(queue.clone())),
            self.by_queue.get(&None),
        ];
        let places = places.into_iter().flatten().flatten();
        places.filter_map(|place| self.all.get(*place))
    }

    /// The workers that may claim the tenant's jobs from `queue`.
    pub fn serving(
        &self,
        tenant: TenantNo,
        queue: &QueueId,
    ) -> impl Iterator<Item = &KnownWorker> + use<'_> {
        self.of_queue(queue).filter(move |it| allows(it, tenant))
    }

    /// Whether an active worker of `queue` can run `job`, now or after its current jobs.
    pub(crate) fn has_worker(
        &self,
        queue: &QueueId,
        job: Job<'_>,
        state: &MemoryState,
        now: Timestamp,
    ) -> bool {
        // Stop at the first suitable worker, because this runs for thousands of jobs.
        self.of_queue(queue)
            .any(|it| availability([it], job, state, now).is_served())
    }
}
