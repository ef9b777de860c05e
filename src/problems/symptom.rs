//! Defines what was observed about a problem, in enough detail to describe it.

use std::collections::BTreeMap;

use crate::Scope;
use crate::deadlines::Deadline;
use crate::facts::{ManagedGroup, PausedOperation};
use punctual_base::ids::{ExecutionId, ScheduleId, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::policy::PauseInfo;
use punctual_model::problem::ProblemCause;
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
    /// For a run on every host, the first host that failed.
    pub failed_host: Option<FailedHost>,
}

#[derive(Clone, Debug)]
pub struct FailedHost {
    pub job: ExecutionId,
    pub name: String,
    pub error: String,
    /// The number of other hosts that failed.
    pub others: usize,
}

impl From<Symptom> for Description {
    fn from(symptom: Symptom) -> Self {
        Self {
            symptom,
            command: None,
            host: None,
            error: String::new(),
            target: None,
            failed_host: None,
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
    /// One run has lasted for `age`, and `skipped` runs were lost meanwhile.
    BlocksRuns {
        age: Millis,
        skipped: u64,
    },
    ForgottenPause(Millis),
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
    /// Several schedules of a group have the same `cause`. `paused` counts those that have paused themselves, and
    /// `retrying` those that are still retrying.
    InGroup {
        cause: ProblemCause,
        paused: u64,
        retrying: u64,
    },
    /// One-off jobs hang. `symptom` is that of `example`.
    HungJobs {
        kind: String,
        queue: String,
        example: ExecutionId,
        symptom: Box<Self>,
    },
    /// Workers keep returning one-off jobs to the queue unfinished. `example` is the first such job, and this has been
    /// happening to it for `age`.
    PostponedJobs {
        kind: String,
        queue: String,
        example: ExecutionId,
        age: Millis,
    },
    /// One-off jobs keep failing.
    RetryingJobs {
        queue: String,
    },
    /// `count` sequences are blocked by a dead letter. `example` is the key of one of those sequences.
    HeldSequences {
        queue: String,
        example: String,
        count: u64,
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
    /// The cluster has been on hold, starting no jobs, for this long since it was restored from a backup.
    Held(Millis),
    FiringLate(Millis),
    ClockUnconfirmed,
    BackupFailed(String),
    BackupMissing(crate::facts::MissingBackup),
    CompactionBehind,
    CrontabRejected(String),
    NoAddress(u64),
    NodeDamaged(u64),
    NodeRepaired(u64),
    OldZoneData {
        active: String,
        bundled: String,
    },
    NodeFault(u64, MemberFault),
    /// The voter with this `node_id` is silent, and a new node with the same `node_id` is joining in its place.
    NodeBeingReplaced(u64),
    NodeBehind {
        node: u64,
        entries: u64,
    },
    /// The node responds, but its log has stopped growing.
    NodeLogStandsStill {
        node: u64,
        entries: u64,
    },
    /// A node's report about itself. It arrives as text, because the node may run another release.
    NodeWarning(String),
    Deadline(Deadline),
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
    TooManyBatches,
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
    /// Messages were lost, because the settings of `owner` name a channel that does not exist.
    MessagesLost {
        tenant: String,
        channel: String,
        owner: SettingsOwner,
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
    /// The host that the queue belongs to.
    pub host: Option<String>,
    /// Whether that host is missing from the list of hosts, as after a typo.
    pub is_unknown: bool,
}

/// Why no worker takes a job.
#[derive(Clone, Debug)]
pub enum Lack {
    /// None is connected. The job requires these labels.
    Worker(BTreeMap<String, String>),
    /// The connected workers do not handle this kind.
    Kind(String),
    /// The connected workers do not have this label.
    Label(String, String),
    /// A suitable worker has connected since.
    Ended,
}

#[derive(Clone, Debug)]
pub enum SettingsOwner {
    Queue(String),
    Schedule(ScheduleId),
    JobOrBreaker,
}

/// What a ready job waits for.
#[derive(Clone, Debug)]
pub enum Awaited {
    Worker(Workers, Lack),
    Slot(Workers),
    /// The job waits for earlier jobs in its sequence. The string is the sequence's key.
    Turn(String),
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
