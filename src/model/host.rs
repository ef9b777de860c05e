//! Hosts: the values of the worker label `host` that the cluster has seen, for schedules that run once on each.
//!
//! Callers: the leader reports them, `state::hosts` keeps the rows, `api` shows them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::execution::Labels;
use crate::schedule::JobTemplate;
use punctual_base::ids::{Kind, QueueId, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::{http_job, limits};

/// The worker label that names a host.
pub const LABEL: &str = "host";
/// A worker that has not been seen for this long is forgotten, and a host with its last worker.
pub const FORGET_AFTER: Millis = Millis(limits::HOST_FORGET_MS.max);
/// How long a host has to start its execution before it is missed, unless the schedule has `timeouts.start`.
pub const START_WITHIN: Millis = Millis::minutes(5);

/// The settings of a schedule that runs once on every host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EachHost {
    /// Hosts that run at a time; `None`: all.
    pub max_parallel: Option<u32>,
    /// After this many hosts have failed, no further host starts. Missed hosts do not count.
    pub max_failures: Option<u32>,
}

/// The work that a worker claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostWorker {
    /// Empty: all.
    pub queues: BTreeSet<QueueId>,
    /// `None`: all.
    pub kinds: Option<BTreeSet<Kind>>,
    /// Including [`LABEL`].
    pub labels: Labels,
}

impl HostWorker {
    /// Whether it would claim this job.
    #[must_use]
    pub fn takes(&self, queue: &QueueId, job: &JobTemplate) -> bool {
        (self.queues.is_empty() || self.queues.contains(queue))
            && admits(
                (self.kinds.as_ref(), &self.labels),
                &job.kind,
                &job.requires,
            )
    }
}

/// Whether a worker with these kinds and labels may take work of `kind` that requires these labels. A worker's label can have
/// several values (`ann,bob`) or all (`*`).
#[must_use]
pub fn admits(
    (kinds, labels): (Option<&BTreeSet<Kind>>, &Labels),
    kind: &Kind,
    requires: &Labels,
) -> bool {
    let has = |(name, value): (&String, &String)| {
        let shown = labels.get(name);
        shown.is_some_and(|s| s == value || s == "*" || s.split(',').any(|one| one == value))
    };
    // An application's own work of the kind `http-call` is not for HTTP workers.
    let is_own_work = kind.as_str() == http_job::KIND && !http_job::has_label(requires);
    kinds.is_none_or(|k| k.contains(kind))
        && requires.iter().all(has)
        && !(is_own_work && http_job::has_label(labels))
}

/// The host that a worker's labels name. A list of values, or `*`, names none.
#[must_use]
pub fn name_in(labels: &Labels) -> Option<&str> {
    let name = labels.get(LABEL)?;
    (!name.is_empty() && name != "*" && !name.contains([',', '\0'])).then_some(name)
}

/// A host's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The tenant that its workers serve; `None`: all tenants.
    pub tenant: Option<TenantNo>,
    pub name: String,
    /// Log time.
    pub first_seen_at: Timestamp,
    /// Its different workers, each with the log time at which it was last reported. The latest is last.
    pub workers: Vec<(HostWorker, Timestamp)>,
}

impl Host {
    /// Drops the workers that are forgotten at `now`. Returns `None` if none is left.
    #[must_use]
    pub fn known_at(mut self, now: Timestamp) -> Option<Self> {
        self.workers.retain(|(_, at)| now < at.plus(FORGET_AFTER));
        (!self.workers.is_empty()).then_some(self)
    }

    /// Whether all its workers are forgotten at `now`.
    #[must_use]
    pub fn is_forgotten(&self, now: Timestamp) -> bool {
        self.last_seen_at().plus(FORGET_AFTER) <= now
    }

    /// Log time of the latest report, which can be a minute behind the latest request of its workers.
    #[must_use]
    pub fn last_seen_at(&self) -> Timestamp {
        self.workers.last().map_or(self.first_seen_at, |w| w.1)
    }

    /// Whether one of its workers would claim this job.
    #[must_use]
    pub fn takes(&self, queue: &QueueId, job: &JobTemplate) -> bool {
        self.workers.iter().any(|(w, _)| w.takes(queue, job))
    }
}

/// Records workers that the leader has seen. The outcome is `Processed`, with the number recorded.
///
/// Without workers, it deletes the rows of the hosts that are forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteHosts {
    /// The tenant that they serve; `None`: all tenants.
    pub tenant: Option<TenantNo>,
    pub workers: Vec<HostWorker>,
}

/// Forgets a host now. The outcome is `Written`: `Deleted`, or `Unchanged` if it was not known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireHost {
    /// See [`Host::tenant`].
    pub tenant: Option<TenantId>,
    pub name: String,
}
