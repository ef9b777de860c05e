//! Decides why a ready job has not started, and whether that is a problem.

use std::collections::BTreeMap;

use super::{Diagnosis, FORGOTTEN_AFTER, Finding, SharedCause, is_plain, latest_time};
use crate::Api;
use crate::explain::object_name;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{QueueId, QueueNo, TenantNo};
use punctual_base::time::duration::rough;
use punctual_base::time::{Millis, Timestamp};
use punctual_leader::KnownWorker;
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::problem::ProblemCause;
use punctual_model::schedule::ScheduleStatus;
use punctual_state::grant_conditions::{BlockReason, GrantCondition, GrantSubject, first_blocking};
use punctual_state::problems::{Stoppage, stoppage};

/// A ready job is late after this long if nothing runs in its queue.
const LATE_IF_IDLE: Millis = Millis::secs(10);
/// Any ready job is late after this long.
pub const LATE_IF_BUSY: Millis = Millis::minutes(5);
/// A scheduled run that has waited this long is a problem, unless a pause with an end time holds it.
const WAIT_MAX: Millis = Millis::days(1);
/// If the workers are unknown, a job in a busy queue is taken to wait for its turn for this long.
const TURN_MAX: Millis = Millis::hours(1);
/// How many of a job's required labels the advice names.
const LABELS_NAMED: usize = 5;
/// A worker without a lease or an open request counts as gone after this long.
const GONE_AFTER: Millis = Millis::minutes(1);

/// Why a ready job has not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    Stopped(GrantCondition),
    /// A pause or throttle with an end time holds it.
    Planned,
    NoWorker,
    /// It takes turns with other jobs, at this limit or else at a busy worker.
    Turn(Option<GrantCondition>),
}

/// The workers that are in contact with the leader, by queue. Those under `None` serve all queues.
#[derive(Debug, Default)]
pub struct ConnectedWorkers {
    all: Vec<KnownWorker>,
    by_queue: BTreeMap<Option<QueueId>, Vec<usize>>,
}

impl ConnectedWorkers {
    #[must_use]
    pub fn new(mut all: Vec<KnownWorker>, now: Timestamp) -> Self {
        all.retain(|it| {
            it.leased > 0
                || (!it.draining && (it.polling > 0 || now.since(it.last_seen_at) < GONE_AFTER))
        });
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for (place, worker) in all.iter().enumerate() {
            let named = worker.queues.iter().cloned().map(Some);
            for queue in named.chain(worker.queues.is_empty().then_some(None)) {
                by_queue.entry(queue).or_default().push(place);
            }
        }
        Self { all, by_queue }
    }

    /// The workers that may claim the tenant's jobs from `queue`.
    pub fn serving(&self, tenant: TenantNo, queue: &QueueId) -> impl Iterator<Item = &KnownWorker> {
        let places = [
            self.by_queue.get(&Some(queue.clone())),
            self.by_queue.get(&None),
        ];
        let workers = places
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|place| self.all.get(*place));
        workers.filter(move |it| {
            it.filter
                .tenants
                .as_ref()
                .is_none_or(|all| all.contains(&tenant))
        })
    }
}

/// The words for a cause that keeps jobs from starting.
pub struct Obstacle {
    pub cause: ProblemCause,
    /// Completes "waited for …".
    pub awaited: String,
    pub fix: String,
    pub shared: SharedCause,
    /// The paused or limited object.
    pub object: Option<String>,
}

impl Finding {
    /// Names memory as the cause of a wait for a worker, if the leader is withholding the tenant's leases.
    #[must_use]
    pub fn with_memory_shortage(mut self, api: &Api, tenant: TenantNo) -> Self {
        if self.cause == ProblemCause::NoWorker
            && self.is_waiting
            && api.lease_shortage(tenant).is_some()
        {
            self.cause = ProblemCause::Memory;
            self.what += ", and the tenant's share of the memory for running jobs is used up";
            self.next_step = format!(
                "run fewer jobs at once, or raise memory_limit; if the jobs still wait, {}",
                self.next_step
            );
        }
        self
    }
}

/// When a ready job began to wait.
#[must_use]
pub fn waiting_since(job: &Execution) -> Timestamp {
    job.due_at.max(job.state_since)
}

/// Names the problem of a queue whose workers are missing or too few. A dead host has that of its queue.
pub(super) fn workers_subject(queue: &str) -> String {
    format!("queue {queue} no_worker queue {queue}")
}

impl Diagnosis<'_> {
    /// The shortest wait after which a ready job of `queue` can be late.
    #[must_use]
    pub fn late_after(&self, queue: QueueNo) -> Millis {
        match self.reader.queues.get(&queue) {
            Some(row) if row.paused.is_some() => Millis::ZERO,
            _ if self.reader.queue_leased(queue) == 0 => LATE_IF_IDLE,
            _ => LATE_IF_BUSY,
        }
    }

    /// Whether a connected worker can run `job`, even if it is busy now.
    #[must_use]
    pub fn has_worker(&self, job: &Execution) -> bool {
        let Some((workers, queue)) = self.workers.zip(self.reader.queue_name(job.queue)) else {
            return self.reader.queue_leased(job.queue) > 0
                && self.now.since(waiting_since(job)) < TURN_MAX;
        };
        workers.serving(job.tenant, queue).any(|worker| {
            let keys = self
                .reader
                .leases_by_worker
                .get(&worker.worker)
                .into_iter()
                .flatten();
            let mut held = keys.filter_map(|key| self.reader.leases.get(key));
            if self.now.since(worker.last_seen_at) >= GONE_AFTER
                && held
                    .clone()
                    .any(|lease| super::silent_since(self.reader, lease, self.now).is_some())
            {
                return false;
            }
            if worker.has_claimed {
                return worker
                    .filter
                    .admits(&job.template.kind, &job.template.requires);
            }
            // The worker has been busy since the election, so only its leases show what it serves.
            held.any(|lease| lease.queue == job.queue)
        })
    }

    #[must_use]
    pub fn wait_of(&self, job: &Execution) -> Wait {
        let subject = GrantSubject::of(job);
        match stoppage(self.reader, self.now, subject) {
            Some(Stoppage::Planned) => Wait::Planned,
            Some(Stoppage::OpenEnded(condition)) => Wait::Stopped(condition),
            None => match first_blocking(GrantCondition::ALL, self.reader, self.now, subject, 0) {
                Some((limit, _)) => Wait::Turn(Some(limit)),
                None if self.has_worker(job) => Wait::Turn(None),
                None => Wait::NoWorker,
            },
        }
    }

    /// Whether the run is within its own start timeout, and the schedule's next time has not come.
    fn may_wait(&self, run: &Execution, status: &ScheduleStatus) -> bool {
        let timeout = run
            .template
            .timeouts
            .start
            .filter(|_| run.started_at.is_none());
        timeout.is_some_and(|it| self.now.since(run.due_at) <= it.min(WAIT_MAX))
            && (run.host().is_some() || latest_time(status) <= Some(run.created_at))
    }

    /// Reports an execution without a lease that is ready and has waited for too long. `status` is that of its schedule.
    pub fn waiting(
        &self,
        run: &Execution,
        status: Option<&ScheduleStatus>,
    ) -> Result<Option<Finding>, Fault> {
        let since = waiting_since(run);
        let age = self.now.since(since);
        let limit = if run.parked {
            LATE_IF_BUSY
        } else {
            self.late_after(run.queue)
        };
        if run.state != ExecutionState::Ready
            || age < limit
            || status.is_some_and(|it| self.may_wait(run, it))
        {
            return Ok(None);
        }
        let wait = self.wait_of(run);
        let is_bulk = matches!(run.cause, Cause::Backfill | Cause::CatchUp);
        let is_problem = match wait {
            Wait::Stopped(_) | Wait::NoWorker => true,
            Wait::Planned => false,
            Wait::Turn(_) if age < LATE_IF_BUSY => false,
            Wait::Turn(_) if status.is_some() && age >= WAIT_MAX && !is_bulk => true,
            // Below that level, nothing records whether a backlog grows.
            Wait::Turn(_) => {
                !self.reader.cluster.has(feature::PROBLEM_ALERTS)
                    || self.reader.has_growing_backlog(run.tenant, run.queue)?
            }
        };
        if !is_problem {
            return Ok(None);
        }
        Ok(Some(self.late(run, wait)))
    }

    fn late(&self, run: &Execution, wait: Wait) -> Finding {
        let since = waiting_since(run);
        let age = self.now.since(since);
        let subject = GrantSubject::of(run);
        let mut obstacle = self.obstacle(run.tenant, run.queue, subject, wait);
        let required = run
            .template
            .requires
            .iter()
            .filter(|it| is_plain(it.0) && is_plain(it.1));
        let labels = Vec::from_iter(
            required
                .take(LABELS_NAMED)
                .map(|(name, value)| format!("{name}={value}")),
        );
        if wait == Wait::NoWorker && !labels.is_empty() {
            obstacle.fix += &format!(" (they require {})", labels.join(", "));
        }
        let what = format!("waited {} so far for {}", rough(age), obstacle.awaited);
        let explain = self.command(run.tenant, &format!("execution explain {}", run.id));
        let mut found = Finding::new(
            obstacle.cause,
            since,
            what,
            format!("{}; see {explain}", obstacle.fix),
        );
        // Workers need some time to restart, and to find a new leader.
        let reconnected_at = self.reader.cluster.took_office_at.plus(GONE_AFTER);
        found.notify_at = found
            .notify_at
            .max(since.plus(LATE_IF_BUSY))
            .max(reconnected_at);
        found.execution = Some(run.id.clone());
        found.shared = Some(obstacle.shared);
        found.missed_at = Some(since);
        found.is_waiting = true;
        found.is_consequence = matches!(wait, Wait::Turn(_));
        found.title = obstacle.object;
        if let Wait::Stopped(condition) = wait
            && let Some(BlockReason::Paused(pause)) =
                condition.check(self.reader, self.now, subject, 0)
        {
            found.notify_at = found.notify_at.max(pause.since.plus(FORGOTTEN_AFTER));
        }
        found
    }

    /// Describes what jobs wait for. Jobs that wait, runs that expired and times that were skipped for one reason get the
    /// same shared cause.
    #[must_use]
    pub fn obstacle(
        &self,
        tenant: TenantNo,
        queue: QueueNo,
        job: GrantSubject<'_>,
        wait: Wait,
    ) -> Obstacle {
        let name = self
            .reader
            .queue_name(queue)
            .map(QueueId::as_str)
            .unwrap_or_default();
        let (cause, awaited, fix) = match wait {
            Wait::Stopped(condition) => return self.stopped(tenant, queue, job, condition),
            Wait::Turn(Some(limit)) => {
                let object = object_name(self.reader, limit, job);
                let fix = format!("check the running jobs, or raise the limit of {object}");
                (ProblemCause::Limit, format!("a limit of {object}"), fix)
            }
            Wait::Turn(None) => (
                ProblemCause::Backlog,
                format!("a free slot in queue {name}"),
                format!("add workers or slots to queue {name}, or submit fewer jobs"),
            ),
            Wait::NoWorker | Wait::Planned => (
                ProblemCause::NoWorker,
                format!("a worker of queue {name}"),
                format!("start a worker that can take these jobs of queue {name}"),
            ),
        };
        let shared = SharedCause::Queue(queue, workers_subject(name));
        Obstacle {
            cause,
            awaited,
            fix,
            shared,
            object: None,
        }
    }

    fn stopped(
        &self,
        tenant: TenantNo,
        queue: QueueNo,
        job: GrantSubject<'_>,
        condition: GrantCondition,
    ) -> Obstacle {
        use GrantCondition::{
            ClusterPause, KeyPause, KindPause, QueueAccess, QueuePause, TenantPause,
        };
        let object = object_name(self.reader, condition, job);
        let is_deleted = self
            .reader
            .tenants
            .get(&tenant)
            .is_some_and(|it| it.deletion.is_some());
        let paused = |fix: String| (ProblemCause::Paused, "the end of the pause of", fix);
        let (cause, awaited, fix) = match condition {
            TenantPause if is_deleted => (
                ProblemCause::Paused,
                "the deletion of",
                format!("to keep these jobs, abort the operation that deletes {object}"),
            ),
            ClusterPause => paused("run `punctual cluster resume`".to_owned()),
            TenantPause | QueuePause => paused(format!(
                "run `punctual {}`",
                object.replacen(' ', " resume ", 1)
            )),
            KindPause | KeyPause
                if object
                    .split_once(' ')
                    .is_some_and(|(_, name)| is_plain(name)) =>
            {
                paused(format!(
                    "run {}",
                    self.command(tenant, &object.replacen(' ', " resume ", 1))
                ))
            }
            KindPause | KeyPause => paused(format!("resume {object}")),
            QueueAccess => (
                ProblemCause::NotAllowed,
                "access to",
                format!("add the tenant to the allowed_tenants of {object}"),
            ),
            _ if GrantCondition::BREAKERS.contains(&condition) => (
                ProblemCause::Breaker,
                "the circuit breaker of",
                format!("fix the failing jobs, or release the circuit breaker of {object}"),
            ),
            _ => (
                ProblemCause::Limit,
                "a limit of",
                format!("raise the limit of {object}, which is 0"),
            ),
        };
        let shared = self.shared_cause((tenant, queue), condition, cause, &object);
        Obstacle {
            cause,
            awaited: format!("{awaited} {object}"),
            fix,
            shared,
            object: Some(object),
        }
    }

    fn shared_cause(
        &self,
        (tenant, queue): (TenantNo, QueueNo),
        condition: GrantCondition,
        cause: ProblemCause,
        object: &str,
    ) -> SharedCause {
        use GrantCondition::{
            ClusterPause, ClusterThrottle, KindBreaker, KindPause, KindThrottle, TenantLimit,
            TenantPause, TenantThrottle,
        };
        let name = self
            .reader
            .queue_name(queue)
            .map(QueueId::as_str)
            .unwrap_or_default();
        match condition {
            ClusterPause => SharedCause::Queues(queue, super::CLUSTER_PAUSE.to_owned()),
            TenantPause => SharedCause::Queues(queue, format!("{} paused", tenant.0)),
            ClusterThrottle | TenantLimit | TenantThrottle | KindPause | KindThrottle
            | KindBreaker => SharedCause::Queues(queue, format!("{} {object}", cause.as_str())),
            // Keys are one cause, because a queue can have thousands of them.
            _ if cause == ProblemCause::Limit => {
                SharedCause::Queue(queue, format!("queue {name} {}", condition.as_str()))
            }
            _ => SharedCause::Queue(queue, format!("queue {name} {} {object}", cause.as_str())),
        }
    }
}
