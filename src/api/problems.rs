//! Decides whether a schedule needs attention. The list of problems, the health of managed jobs, metrics and
//! notifications all ask [`Diagnosis::schedule`].
//!
//! Invariant: the result depends only on stored state and the time, so every node and every new leader agrees.

mod misses;
mod open_runs;
mod parents;

pub use open_runs::{HUNG_MIN, LATE_IF_BUSY};

use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_base::time::duration::rough;
use punctual_model::problem::MissCause;
use punctual_model::schedule::{PAUSED_BY_ITSELF, Schedule, ScheduleState, ScheduleStatus};
use punctual_state::reader::StateReader;

/// A cause that several schedules or jobs can have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedCause {
    /// Ready jobs of this queue do not start. The text names what blocks them.
    Waiting(QueueNo, String),
    /// Something in the tenant, which the text names, stops schedules from running.
    Tenant(String),
    /// The cluster is paused.
    ClusterPause,
}

/// What is wrong with a schedule or job.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The cause in one word.
    pub cause: &'static str,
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
    /// It concerns a run that is still open although a later one has succeeded.
    is_overtaken: bool,
}

impl Finding {
    fn new(cause: &'static str, since: Timestamp, what: String, next_step: String) -> Self {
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
        let is_waiting = matches!(self.shared, Some(SharedCause::Waiting(..)));
        self.is_overtaken || (is_waiting && now.since(self.since) < LATE_IF_BUSY)
    }
}

/// Examines schedules and jobs in one view of the state.
pub struct Diagnosis<'a> {
    pub reader: &'a StateReader<'a>,
    pub now: Timestamp,
}

impl Diagnosis<'_> {
    /// Returns the schedule's problem: why its due work has not succeeded, unless it is running or waiting as usual.
    pub fn schedule(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Option<Finding>, Fault> {
        let miss = misses::latest(status);
        let missed = miss.as_ref().map(|miss| self.missed(row, status, miss));
        if let ScheduleState::Paused(pause) = &status.state
            && pause.by == PAUSED_BY_ITSELF
        {
            let what = match status.failures_in_row {
                0 | 1 => "paused itself after failing".to_owned(),
                n => format!("paused itself after {n} failures in a row"),
            };
            let resume = self.command(row.tenant, &format!("schedule resume {}", row.id));
            let mut found = Finding::new(
                "paused_itself",
                pause.since,
                what,
                format!("fix the job, then run {resume}"),
            );
            if let Some(missed) = missed {
                (found.error, found.execution) = (missed.error, missed.execution);
            }
            return Ok(Some(found));
        }
        let open = self.open_runs(row, status)?;
        let has_failed = miss.is_some_and(|miss| miss.cause == MissCause::Failed);
        // An error says more than a wait, and the wait is reported for the queue anyway.
        let found = match open {
            Some(open) if open.is_minor(self.now) || (has_failed && open.shared.is_some()) => {
                missed.or(Some(open))
            }
            open => open.or(missed),
        };
        match found {
            Some(found) => Ok(Some(found)),
            None => Ok(self
                .stopped_parent(row, status)?
                .or_else(|| self.alarm(row, status))),
        }
    }

    fn alarm(&self, row: &Schedule, status: &ScheduleStatus) -> Option<Finding> {
        let alarm = status.alarm.filter(|alarm| alarm.due_key.is_none())?;
        let what = format!(
            "has not succeeded for {}",
            rough(self.now.since(alarm.since))
        );
        let explain = self.command(row.tenant, &format!("schedule explain {}", row.id));
        Some(Finding::new(
            "late",
            alarm.since,
            what,
            format!("run {explain}"),
        ))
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
