//! Decides whether a schedule needs attention. The list of problems, the health of managed jobs, metrics and
//! notifications all ask [`Diagnosis::schedule`].
//!
//! Invariant: the result depends only on stored state, the time and the connected workers, so every new leader agrees.

mod lost_runs;
mod misses;
mod open_runs;
mod outdated_runs;
mod parents;
mod recommended;
mod subjects;
mod waits;

pub use lost_runs::LeftOut;
pub(crate) use lost_runs::Lost;
pub use punctual_state::problems::hangs::{HUNG_IF_NEW, HUNG_MAX, HUNG_MIN};
pub use waits::{LATE_IF_BUSY, Wait, waiting_since};

use crate::ConnectedWorkers;
use crate::symptom::{Description, Title};
use crate::{NextStep, Subject, Symptom};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::problem::ProblemCause;
use punctual_model::schedule::{PAUSED_BY_ITSELF, Schedule, ScheduleState, ScheduleStatus};
use punctual_state::problems::has_recommended_rules;
use punctual_state::reader::StateReader;

/// A pause without an end time counts as forgotten after this long.
pub const FORGOTTEN_AFTER: Millis = Millis::hours(1);

/// A cause that several schedules or jobs can have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedCause {
    /// It affects jobs of this queue.
    Queue(QueueNo, Subject),
    /// It affects jobs of this queue, and maybe of others.
    Queues(QueueNo, Subject),
    /// It stops schedules from running.
    Schedules(Subject),
    /// This parent schedule does not succeed.
    Parent(ScheduleId),
}

impl SharedCause {
    pub(crate) fn subject(&self, tenant: TenantNo) -> Subject {
        match self {
            Self::Queue(_, it) | Self::Queues(_, it) | Self::Schedules(it) => it.clone(),
            Self::Parent(parent) => Subject::Schedule(tenant, parent.clone()),
        }
    }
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
    pub description: Description,
    pub next_step: NextStep,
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
    pub title: Option<Title>,
    /// It concerns a ready job that has not started yet.
    pub is_waiting: bool,
    /// It may only follow from another finding with the same subject.
    pub is_consequence: bool,
    /// It concerns a run that is still open although a later one has succeeded.
    is_overtaken: bool,
    /// The run that failed or was missed. `None` if `punctual problem rerun` does not apply to this kind of fault.
    pub(crate) lost: Option<Box<Lost>>,
    /// Whether the affected run is still open and uses an earlier definition of its schedule. `punctual problem rerun`
    /// replaces such a run.
    pub(crate) is_outdated: bool,
}

impl Finding {
    #[must_use]
    pub fn new(
        cause: ProblemCause,
        since: Timestamp,
        symptom: Symptom,
        next_step: NextStep,
    ) -> Self {
        Self {
            cause,
            description: symptom.into(),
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
            lost: None,
            is_outdated: false,
        }
    }

    /// Whether it is worth showing, but should neither wake anyone nor fail a pipeline: a later run has succeeded, or
    /// the run has waited no longer than a restart of its workers takes.
    #[must_use]
    pub fn is_minor(&self, now: Timestamp) -> bool {
        self.is_overtaken || (self.is_waiting && now.since(self.since) < LATE_IF_BUSY)
    }

    /// The subject of its problem, if it is a finding of the schedule `id`.
    #[must_use]
    pub fn subject(&self, tenant: TenantNo, id: &ScheduleId) -> Subject {
        self.shared.as_ref().map_or_else(
            || Subject::Schedule(tenant, id.clone()),
            |it| it.subject(tenant),
        )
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
        let mut all = Vec::new();
        for missed in self.misses(row, status)? {
            all.push(self.with_target(row, status, missed)?);
        }
        if let Some(found) = self.paused_itself(row, status, all.first()) {
            return Ok(vec![found]);
        }
        if let Some(open) = self.open_runs(row, status)? {
            // An error says more than a wait, and the wait is reported for the queue anyway.
            let says_more =
                |it: &Finding| it.cause == ProblemCause::Failed || it.shared == open.shared;
            let is_second =
                open.is_minor(self.now) || (open.is_waiting && all.first().is_some_and(says_more));
            // A run that was stuck before its worker went silent has not recovered.
            let was_stuck = |it: &Finding| {
                matches!(open.description.symptom, Symptom::LostContact { .. })
                    && it.since.plus(LATE_IF_BUSY) <= open.since
            };
            all.retain(|it| is_second || it.cause != ProblemCause::Overlap || was_stuck(it));
            all.insert(
                if is_second { all.len() } else { 0 },
                self.with_target(row, status, open)?,
            );
        }
        if all.is_empty() {
            all.extend(
                self.stopped_parent(row, status)?
                    .or_else(|| self.alarm(row, status)),
            );
        }
        let mut distinct = Vec::<Finding>::new();
        for mut found in all {
            if has_recommended_rules(self.reader, row.tenant)
                && let Some(until) = self.tolerated_until(row, status, &found)
            {
                found.notify_at = found.notify_at.max(until);
            }
            let subject = |it: &Finding| it.subject(row.tenant, &row.id);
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

    pub(crate) fn paused_itself(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        missed: Option<&Finding>,
    ) -> Option<Finding> {
        let pause = match &status.state {
            ScheduleState::Paused(pause) if pause.by == PAUSED_BY_ITSELF => pause,
            _ => return None,
        };
        let what = Symptom::PausedItself {
            failures: status.failures_in_row,
        };
        let next_step = NextStep::FixJob.then(match self.can_rerun(row.tenant) {
            true => NextStep::Rerun { resumes: true },
            false => NextStep::ResumeSchedule(row.id.clone()),
        });
        let mut found = Finding::new(ProblemCause::PausedItself, pause.since, what, next_step);
        if let Some(missed) = missed.cloned() {
            found.description.error = missed.description.error;
            found.description.target = missed.description.target;
            found.description.failed_host = missed.description.failed_host;
            found.execution = missed.execution;
            found.lost = missed.lost;
            found.shared = missed
                .shared
                .filter(|_| missed.cause == ProblemCause::Failed);
        }
        Some(found)
    }

    fn alarm(&self, row: &Schedule, status: &ScheduleStatus) -> Option<Finding> {
        let alarm = status.alarm.filter(|alarm| alarm.due_key.is_none())?;
        let what = Symptom::NotSucceeded(self.now.since(alarm.since));
        let mut found = Finding::new(
            ProblemCause::Late,
            alarm.since,
            what,
            NextStep::ExplainSchedule(row.id.clone()),
        );
        found.missed_at = latest_time(status);
        if !status.open.is_empty() {
            // The open run either ends this problem, or becomes one itself.
            found.notify_at = Timestamp::MAX;
        }
        Some(found)
    }

    pub(crate) fn queue_name(&self, queue: QueueNo) -> String {
        self.reader
            .queue_name(queue)
            .map(ToString::to_string)
            .unwrap_or_default()
    }
}
