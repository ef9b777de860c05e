//! Decides whether a schedule needs attention. The list of problems, the health of managed jobs, metrics and
//! notifications all ask [`Diagnosis::schedule`].
//!
//! Invariant: the result depends only on stored state, the time and the connected workers, so every new leader agrees.

mod misses;
pub mod node_warnings;
pub mod observations;
mod open_runs;
mod outdated_runs;
mod parents;
mod waits;

pub use open_runs::{HUNG_IF_NEW, HUNG_MAX, HUNG_MIN, silent_since};
pub use waits::{ConnectedWorkers, LATE_IF_BUSY, Obstacle, Wait, waiting_since};

use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::duration::rough;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::problem::ProblemCause;
use punctual_model::schedule::{PAUSED_BY_ITSELF, Schedule, ScheduleState, ScheduleStatus};
use punctual_state::http_target::http_target;
use punctual_state::problems::schedule_subject;
use punctual_state::reader::StateReader;

/// The subject of the problem of a paused cluster.
pub const CLUSTER_PAUSE: &str = "cluster pause";
/// A pause without an end time counts as forgotten after this long.
pub const FORGOTTEN_AFTER: Millis = Millis::hours(1);

/// The state of the search for problems that runs in the background.
#[derive(Debug, Default)]
pub struct ProblemWatch {
    /// Held for a whole round, so that an older result cannot overtake a newer one.
    pub round: tokio::sync::Mutex<()>,
    pub observations: parking_lot::Mutex<observations::Observations>,
    pub nodes: node_warnings::NodeReports,
}

/// A cause that several schedules or jobs can have in common. Its text is the *subject*, from which the problem's id is
/// derived. So findings with the same subject are one problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedCause {
    /// It affects jobs of this queue.
    Queue(QueueNo, String),
    /// It affects jobs of this queue, and maybe of others.
    Queues(QueueNo, String),
    /// It stops schedules from running.
    Schedules(String),
    /// This parent schedule does not succeed.
    Parent(ScheduleId),
}

/// Whether a name that a user chose freely can go into a next step, which people paste into a shell.
fn is_plain(name: &str) -> bool {
    !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
}

/// The latest scheduled time that was run or skipped, on the replicated clock.
fn latest_time(status: &ScheduleStatus) -> Option<Timestamp> {
    let ran = status.ran.iter().map(|(_, last)| *last);
    let all = ran.chain(status.last_skip.as_ref().map(|it| it.record.to));
    // A time lies beyond the cursor only after the clock was set back.
    let passed = all
        .filter(|at| *at <= status.cursor)
        .chain(status.decided_until);
    passed.max().map(|at| at.shifted(status.offset))
}

/// What is wrong with a schedule or job.
#[derive(Clone, Debug)]
pub struct Finding {
    pub cause: ProblemCause,
    /// The rest of a sentence that begins with the schedule's name.
    pub what: String,
    /// The job's own error. Only callers who may read payloads see it.
    pub error: String,
    pub next_step: String,
    /// When it began, on the replicated clock.
    pub since: Timestamp,
    pub execution: Option<ExecutionId>,
    pub error_group: Option<u64>,
    pub shared: Option<SharedCause>,
    /// When the pause that causes it began. A new pause is a new incident.
    pub paused_at: Option<Timestamp>,
    /// Until this time it may end by itself, so channels that follow problems are not told.
    pub notify_at: Timestamp,
    /// The latest time at which it cost a run.
    pub missed_at: Option<Timestamp>,
    /// The host, HTTP target or paused object that it concerns, for the title of a message.
    pub title: Option<String>,
    /// It concerns a ready job that has not started yet.
    pub is_waiting: bool,
    /// It may only follow from another finding with the same subject.
    pub is_consequence: bool,
    /// It concerns a run that is still open although a later one has succeeded.
    is_overtaken: bool,
}

impl Finding {
    #[must_use]
    pub fn new(cause: ProblemCause, since: Timestamp, what: String, next_step: String) -> Self {
        Self {
            cause,
            what,
            error: String::new(),
            next_step,
            since,
            execution: None,
            error_group: None,
            shared: None,
            paused_at: None,
            notify_at: match cause {
                ProblemCause::Paused => since.plus(FORGOTTEN_AFTER),
                ProblemCause::Retrying => since.plus(LATE_IF_BUSY),
                _ => Timestamp::MIN,
            },
            missed_at: None,
            title: None,
            is_waiting: false,
            is_consequence: false,
            is_overtaken: false,
        }
    }

    /// Describes the finding in a sentence about `subject`.
    #[must_use]
    pub fn sentence(&self, subject: &str, sees_payloads: bool) -> String {
        match sees_payloads && !self.error.is_empty() {
            true => format!("{subject} {}: {}", self.what, self.error),
            false => format!("{subject} {}", self.what),
        }
    }

    /// Whether it is worth showing, but should neither wake anyone nor fail a pipeline: a later run has succeeded, or
    /// the run has waited no longer than a restart of its workers takes.
    #[must_use]
    pub fn is_minor(&self, now: Timestamp) -> bool {
        self.is_overtaken || (self.is_waiting && now.since(self.since) < LATE_IF_BUSY)
    }

    /// The text from which the id of its problem is derived.
    #[must_use]
    pub fn subject(&self, tenant: TenantNo, schedule: Option<&ScheduleId>) -> String {
        match &self.shared {
            Some(
                SharedCause::Queue(_, it) | SharedCause::Queues(_, it) | SharedCause::Schedules(it),
            ) => it.clone(),
            Some(SharedCause::Parent(parent)) => schedule_subject(tenant, parent),
            None => schedule
                .map(|id| schedule_subject(tenant, id))
                .unwrap_or_default(),
        }
    }

    /// Names the target of a failing HTTP job. A target that accepts no connections is one cause for all its schedules.
    fn with_target(mut self, row: &Schedule) -> Self {
        let job = &row.spec.template;
        let is_failure = matches!(self.cause, ProblemCause::Failed | ProblemCause::Retrying);
        let Some(target) =
            http_target(job, &job.payload).filter(|_| is_failure && !self.error.is_empty())
        else {
            return self;
        };
        // The URL is part of the payload, so it is shown only with the error.
        self.error += &format!(" (target {target})");
        if self.error.starts_with("Connection:") {
            self.what = "failed to connect".to_owned();
            self.next_step = self
                .next_step
                .replace("fix the job", "fix the target or the URL");
            self.shared = Some(SharedCause::Schedules(format!(
                "{} target {target}",
                row.tenant.0
            )));
            self.title = Some(target);
        }
        self
    }
}

/// Examines schedules and jobs in one view of the state.
pub struct Diagnosis<'a> {
    pub reader: &'a StateReader<'a>,
    pub now: Timestamp,
    /// Only the leader knows the workers.
    pub workers: Option<&'a ConnectedWorkers>,
}

impl<'a> Diagnosis<'a> {
    /// A diagnosis that does not know the workers.
    #[must_use]
    pub const fn new(reader: &'a StateReader<'a>, now: Timestamp) -> Self {
        Self {
            reader,
            now,
            workers: None,
        }
    }

    /// Returns the schedule's main problem: why its due work has not succeeded, unless it is running or waiting as usual.
    pub fn schedule(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Option<Finding>, Fault> {
        Ok(self.findings(row, status)?.into_iter().next())
    }

    /// Returns one finding for each cause that affects the schedule, the most important first.
    pub fn findings(&self, row: &Schedule, status: &ScheduleStatus) -> Result<Vec<Finding>, Fault> {
        let missed = self.misses(row, status)?.into_iter();
        let mut all = Vec::from_iter(missed.map(|it| it.with_target(row)));
        if let Some(found) = self.paused_itself(row, status, all.first()) {
            return Ok(vec![found]);
        }
        if let Some(open) = self.open_runs(row, status)? {
            // An error says more than a wait, and the wait is reported for the queue anyway.
            let says_more =
                |it: &Finding| it.cause == ProblemCause::Failed || it.shared == open.shared;
            let is_second =
                open.is_minor(self.now) || (open.is_waiting && all.first().is_some_and(says_more));
            all.retain(|it| is_second || it.cause != ProblemCause::Overlap);
            all.insert(if is_second { all.len() } else { 0 }, open.with_target(row));
        }
        if all.is_empty() {
            all.extend(
                self.stopped_parent(row, status)?
                    .or_else(|| self.alarm(row, status)),
            );
        }
        let mut distinct = Vec::<Finding>::new();
        for found in all {
            let subject = |it: &Finding| it.subject(row.tenant, Some(&row.id));
            let Some(first) = distinct
                .iter_mut()
                .find(|it| subject(it) == subject(&found))
            else {
                distinct.push(found);
                continue;
            };
            first.notify_at = first.notify_at.min(found.notify_at);
            first.missed_at = first.missed_at.max(found.missed_at);
            if first.shared.is_some() {
                first.since = first.since.min(found.since);
            }
        }
        Ok(distinct)
    }

    fn paused_itself(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        missed: Option<&Finding>,
    ) -> Option<Finding> {
        let pause = match &status.state {
            ScheduleState::Paused(pause) if pause.by == PAUSED_BY_ITSELF => pause,
            _ => return None,
        };
        let what = match status.failures_in_row {
            0 | 1 => "paused itself after failing".to_owned(),
            n => format!("paused itself after {n} failures in a row"),
        };
        let resume = self.command(row.tenant, &format!("schedule resume {}", row.id));
        let next_step = format!("fix the job, then run {resume} and {}", self.trigger(row));
        let mut found = Finding::new(ProblemCause::PausedItself, pause.since, what, next_step);
        if let Some(missed) = missed.cloned() {
            found.error = missed.error;
            found.execution = missed.execution;
            found.shared = missed
                .shared
                .filter(|_| missed.cause == ProblemCause::Failed);
        }
        Some(found)
    }

    /// The command that runs the schedule's present definition.
    fn trigger(&self, row: &Schedule) -> String {
        self.command(row.tenant, &format!("schedule trigger {}", row.id))
    }

    /// The same, for a schedule whose open runs may be in the way.
    fn trigger_instead(&self, row: &Schedule) -> String {
        self.command(
            row.tenant,
            &format!("schedule trigger {} --cancel-outdated", row.id),
        )
    }

    fn alarm(&self, row: &Schedule, status: &ScheduleStatus) -> Option<Finding> {
        let alarm = status.alarm.filter(|alarm| alarm.due_key.is_none())?;
        let what = format!(
            "has not succeeded for {}",
            rough(self.now.since(alarm.since))
        );
        let explain = self.command(row.tenant, &format!("schedule explain {}", row.id));
        let mut found = Finding::new(
            ProblemCause::Late,
            alarm.since,
            what,
            format!("run {explain}"),
        );
        found.missed_at = latest_time(status);
        if !status.open.is_empty() {
            // The open run either ends this problem, or becomes one itself.
            found.notify_at = Timestamp::MAX;
        }
        Some(found)
    }

    /// Quotes a CLI command that acts in `tenant`.
    #[must_use]
    pub fn command(&self, tenant: TenantNo, words: &str) -> String {
        match self
            .reader
            .tenants
            .get(&tenant)
            .filter(|_| tenant != TenantNo::DEFAULT)
        {
            Some(row) => format!("`punctual {words} --tenant {}`", row.id),
            None => format!("`punctual {words}`"),
        }
    }
}
