//! Defines what was observed about a problem, in enough detail to describe it.

use std::collections::BTreeMap;

use crate::Scope;
use crate::facts::{ManagedGroup, PausedOperation};
use punctual_base::ids::{ExecutionId, ScheduleId, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::policy::PauseInfo;
use punctual_raft::MemberFault;
use punctual_wire::CommandSummary;

/// A symptom, and the job that shows it.
#[derive(Clone, Debug)]
pub struct Description {
    pub symptom: Symptom,
    pub command: Option<CommandSummary>,
    /// The affected host of a run on every host.
    pub host: Option<String>,
    /// The job's own error. Only callers who may read payloads see it.
    pub error: String,
    /// The host that an HTTP job calls. It is part of the payload, so it is shown only with the error.
    pub target: Option<String>,
}

impl From<Symptom> for Description {
    fn from(symptom: Symptom) -> Self {
        Self {
            symptom,
            command: None,
            host: None,
            error: String::new(),
            target: None,
        }
    }
}

#[derive(Clone, Debug)]
pub enum Symptom {
    Failed {
        count: u64,
    },
    Unreachable,
    PausedItself {
        failures: u32,
    },
    NotSucceeded(Millis),
    MissedHost(String),
    MissedHosts(Timestamp),
    NotStarted(Timestamp),
    Cancelled(Timestamp),
    Overlaps {
        count: u64,
    },
    NoTimesLeft,
    Skipped(Skip),
    ParentStopped(ScheduleId, ParentFault),
    Waiting {
        age: Millis,
        awaited: Awaited,
        lacks_memory: bool,
    },
    Expired(Awaited),
    LostContact {
        workers: Workers,
        age: Millis,
    },
    Hung(Millis),
    /// An earlier attempt hung for this long.
    HungBefore(Millis),
    Retrying {
        failures: u32,
    },
    Delayed(Millis, Delay),
    /// One-off jobs hang. `symptom` is that of `example`.
    HungJobs {
        kind: String,
        queue: String,
        example: ExecutionId,
        symptom: Box<Self>,
    },
    /// One-off jobs keep failing.
    RetryingJobs {
        queue: String,
    },
    /// Dead letters without a schedule, or schedules that were removed while they had a problem.
    FailedJobs {
        job: String,
        queue: Option<String>,
        count: u64,
        is_removed: bool,
    },
    System(SystemSymptom),
}

/// A symptom of something other than a job.
#[derive(Clone, Debug)]
pub enum SystemSymptom {
    ClusterPaused(PauseInfo),
    FiringLate(Millis),
    ClockUnconfirmed,
    BackupFailed(String),
    CompactionBehind,
    CrontabRejected(String),
    NoAddress(u64),
    OldZoneData {
        active: String,
        bundled: String,
    },
    NodeFault(u64, MemberFault),
    NodeBehind {
        node: u64,
        entries: u64,
    },
    /// A node's report about itself. It arrives as text, because the node may run another release.
    NodeWarning(String),
    NoMemoryForDefinitions {
        is_of_tenant: bool,
    },
    NoMemoryForLeases,
    /// `count` tenants are affected, of which `largest` use the most queues.
    NoMemoryForQueues {
        count: usize,
        largest: Vec<String>,
    },
    TooManyFailures,
    TooManyQueues,
    /// The number of problems by cause that a channel had no free alert for.
    TooManyAlerts(BTreeMap<String, usize>),
    OperationPaused(PausedOperation),
    ChannelFailing {
        tenant: String,
        channel: String,
        age: Millis,
        error: String,
    },
    ChannelMissing {
        tenant: String,
        channel: String,
    },
    BatchBlocked {
        batch: String,
        error: String,
    },
    SharedHostName(String, [WorkerId; 2]),
    Managed(ManagedGroup),
}

/// Why a scheduled time was skipped. The strings name the tenant.
#[derive(Clone, Debug)]
pub enum Skip {
    Parent(ScheduleId),
    ClusterPaused,
    TenantDeleted(String),
    TenantPaused(String),
    EndedPause(String),
    FullQuota { name: &'static str },
    FreedQuota,
    ClosedQueue(String),
    Misfire,
}

#[derive(Clone, Copy, Debug)]
pub enum ParentFault {
    Missing,
    Paused,
    Completed,
    Stuck,
}

#[derive(Clone, Copy, Debug)]
pub enum Delay {
    Rescheduled,
    Released,
    Retried,
}

/// The workers of a queue.
#[derive(Clone, Debug)]
pub struct Workers {
    pub queue: String,
}

/// What a ready job waits for.
#[derive(Clone, Debug)]
pub enum Awaited {
    /// A worker with these labels.
    Worker(Workers, Vec<(String, String)>),
    Slot(Workers),
    Limit(Scope),
    ZeroLimit(Scope),
    Resume(Scope),
    Deletion(Scope),
    Access(Scope),
    Breaker(Scope),
}

/// The object that an alert is named after, if that is not the problem's own.
#[derive(Clone, Debug)]
pub enum Title {
    /// A job kind, a removed schedule or an HTTP target.
    Name(String),
    Host(String),
    Scope(Scope),
    Node(u64),
}
