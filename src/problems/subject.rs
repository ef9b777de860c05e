//! Defines what a problem is about. Findings with the same subject are one problem.
//!
//! Invariant: the keys in this file never change, because acknowledgements and open alerts are stored under their hashes.
//! Users never see them.

use punctual_base::ids::{Kind, ScheduleId, TenantNo};
use punctual_budget::Part;
use punctual_model::problem::ProblemCause;
use punctual_state::grant_conditions::{GrantCondition, GrantSubject};
use punctual_state::memory::MemoryState;
use punctual_state::problems::groups::group_subject;
use punctual_state::problems::{problem_id, schedule_subject};
use punctual_wire::ConcernObject;

/// An object that can be paused or limited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    Tenant(String),
    Queue(String),
    Kind(String),
    Key(String),
}

impl Scope {
    /// The object to which `condition` applies. Its name is empty if `job` does not have one.
    #[must_use]
    pub fn of(state: &MemoryState, condition: GrantCondition, job: GrantSubject<'_>) -> Self {
        use GrantCondition as C;
        fn name(id: Option<&impl ToString>) -> String {
            id.map(ToString::to_string).unwrap_or_default()
        }
        match condition {
            C::ClusterPause | C::ClusterThrottle => Self::Cluster,
            C::TenantPause | C::TenantLimit | C::TenantThrottle | C::TenantRate => Self::Tenant(
                name(job.tenant.and_then(|no| Some(&state.tenants.get(&no)?.id))),
            ),
            C::QueuePause
            | C::QueueAccess
            | C::QueueLimit
            | C::QueueThrottle
            | C::QueueBreaker
            | C::QueueRate => Self::Queue(name(job.queue.and_then(|no| state.queue_name(no)))),
            C::KindPause | C::KindThrottle | C::KindBreaker => Self::Kind(name(job.kind)),
            C::KeyPause
            | C::QueueKeyLimit
            | C::QueueKeyRate
            | C::KeyThrottle
            | C::KeyLimit
            | C::KeyBreaker
            | C::KeyRate => Self::Key(name(job.key.as_ref())),
        }
    }

    fn key(&self) -> String {
        match self {
            Self::Cluster => "the cluster".to_owned(),
            Self::Tenant(name) => format!("tenant {name}"),
            Self::Queue(name) if name.is_empty() => "the queue".to_owned(),
            Self::Queue(name) => format!("queue {name}"),
            Self::Kind(name) => format!("kind {name}"),
            Self::Key(name) => format!("key {name}"),
        }
    }
}

/// What a problem is about, such as one schedule or the workers of a queue. It determines the problem's id, so all
/// faults with the same subject are reported as one problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Schedule(TenantNo, ScheduleId),
    /// The schedules of a schedule group that fail with the same `error`. Schedules without an error are matched by
    /// `cause` instead.
    Group {
        tenant: TenantNo,
        group: Kind,
        error: Option<u64>,
        cause: ProblemCause,
    },
    /// The workers of this queue are missing or too few. A dead host has the subject of its queue.
    Workers(String),
    /// An HTTP target accepts no connections.
    Target(TenantNo, String),
    /// A cause that can stop any of a tenant's schedules.
    Tenant(TenantNo, ProblemCause),
    /// Schedules that have been paused for long, without an end time.
    ForgottenPauses(TenantNo),
    ClusterPause,
    /// The cluster is on hold after a restore from backup, so no job starts.
    RestoreHold,
    /// A setting that stops jobs in any queue.
    Setting(ProblemCause, Scope),
    /// A setting that stops jobs in this queue.
    QueueSetting(String, ProblemCause, Scope),
    /// A limit of zero in this queue. Keys are one subject, because a queue can have thousands of them.
    QueueLimit(String, GrantCondition),
    /// The jobs without a schedule that are counted under this name.
    FailedJobs(TenantNo, String),
    HungJobs {
        tenant: TenantNo,
        queue: String,
        kind: String,
    },
    /// One-off jobs that workers keep giving back.
    PostponedJobs {
        tenant: TenantNo,
        queue: String,
        kind: String,
    },
    /// The sequences that are blocked by a dead letter in this queue.
    HeldSequences(TenantNo, String),
    /// The deadline of the token, calendar or time zone release with this name.
    Deadline(TenantNo, ProblemCause, String),
    /// The condition of a channel, batch, host name, operation, provider, plan or group of managed resources.
    Object {
        tenant: TenantNo,
        object: ConcernObject,
        name: String,
        condition: String,
    },
    /// One node or, without a number, the cluster.
    Node(Option<u64>, ProblemCause),
    /// The node with this `node_id` has found damaged data on its disk, or has repaired it.
    Damage(u64),
    Memory(TenantNo, Part),
    Crontab,
    ZoneData,
    TooMany(TenantNo),
    /// The problems beyond a channel's limit of open alerts.
    Summary,
}

impl Subject {
    /// The id of the problem.
    #[must_use]
    pub fn id(&self) -> String {
        problem_id(&self.key())
    }

    /// Whether channels are notified of this problem only if their tenant uses the recommended alert rules.
    #[must_use]
    pub const fn needs_recommended_rules(&self) -> bool {
        matches!(self, Self::Deadline(..) | Self::PostponedJobs { .. })
    }

    fn key(&self) -> String {
        match self {
            Self::Schedule(tenant, id) => schedule_subject(*tenant, id),
            Self::Group {
                tenant,
                group,
                error,
                cause,
            } => group_subject(*tenant, group, *error, cause.as_str()),
            Self::Workers(queue) => format!("queue {queue} no_worker queue {queue}"),
            Self::Target(tenant, host) => format!("{} target {host}", tenant.0),
            Self::Tenant(tenant, cause) => format!("{} {}", tenant.0, cause.as_str()),
            Self::ForgottenPauses(tenant) => format!("{} forgotten pauses", tenant.0),
            Self::RestoreHold => "restore hold".to_owned(),
            Self::ClusterPause => "cluster pause".to_owned(),
            Self::Setting(cause, scope) => format!("{} {}", cause.as_str(), scope.key()),
            Self::QueueSetting(queue, cause, scope) => {
                format!("queue {queue} {} {}", cause.as_str(), scope.key())
            }
            Self::QueueLimit(queue, condition) => format!("queue {queue} {}", condition.as_str()),
            Self::FailedJobs(tenant, name) => format!("{} failed {name}", tenant.0),
            Self::HungJobs {
                tenant,
                queue,
                kind,
            } => format!("queue {queue} hung {} {kind}", tenant.0),
            Self::PostponedJobs {
                tenant,
                queue,
                kind,
            } => format!("queue {queue} postponed {} {kind}", tenant.0),
            Self::HeldSequences(tenant, queue) => format!("queue {queue} held {}", tenant.0),
            Self::Deadline(tenant, cause, name) => {
                format!("{} deadline {} {name}", tenant.0, cause.as_str())
            }
            Self::Object {
                tenant,
                object,
                name,
                condition,
            } => format!("{} {} {name} {condition}", tenant.0, object_key(*object)),
            // A node that comes back is behind at first, which is the same problem.
            Self::Node(node, ProblemCause::Behind) => Self::Node(*node, ProblemCause::Away).key(),
            Self::Node(Some(node), cause) => format!("0 Cluster {node} {}", cause.as_str()),
            Self::Node(None, cause) => format!("0 Cluster  {}", cause.as_str()),
            Self::Damage(node) => format!("0 Cluster {node} damage"),
            // Thousands of tenants can lack this part at once, so operators see one problem.
            Self::Memory(_, Part::Queues) => "memory queues".to_owned(),
            Self::Memory(tenant, part) => format!("{} memory {}", tenant.0, part.name()),
            Self::Crontab => "0 Cluster crontab".to_owned(),
            Self::ZoneData => "0 Cluster tzdata".to_owned(),
            Self::TooMany(tenant) => format!("{} too many", tenant.0),
            Self::Summary => "summary".to_owned(),
        }
    }
}

const fn object_key(object: ConcernObject) -> &'static str {
    match object {
        ConcernObject::Cluster => "Cluster",
        ConcernObject::DeadLetters => "DeadLetters",
        ConcernObject::Schedule => "Schedule",
        ConcernObject::Queue => "Queue",
        ConcernObject::Operation => "Operation",
        ConcernObject::Resources => "Resources",
        ConcernObject::Provider => "Provider",
        ConcernObject::Plans => "Plans",
    }
}
