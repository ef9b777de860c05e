//! Defines bulk operations, such as replaying all dead letters that match a filter. Every node keeps all operations in
//! memory.
//!
//! Invariants:
//! 1. Every matching object up to `cursor` has been processed. The log entry that processes objects also moves the
//!    cursor, with a compare-and-swap on `steps`, so a repeated step changes nothing.
//! 2. An operation affects only objects that existed before it and have not changed since: those whose revision is
//!    smaller than the operation's id.

use serde::{Deserialize, Serialize};

use crate::command::outcome::Refusal;
use crate::history::Actor;
use crate::policy::{Overlap, PauseInfo, RetryPolicy, Timeouts};
use crate::rerun::ProblemWork;
pub use punctual_base::ids::OperationId;
use punctual_base::ids::{Kind, QueueId, Revision, ScheduleId, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{CancelMode, ExecutionState, OperationAction};

/// Maximum number of operations in progress per tenant.
pub const UNDER_WAY_MAX: u64 = punctual_base::limits::OPERATIONS_MAX.max;
/// Maximum number of operations that the cluster keeps. Beyond it, the oldest finished operation is removed.
pub const KEPT_MAX: usize = punctual_base::limits::OPERATIONS_KEPT.longest();
/// How long a finished operation is kept.
pub const KEEP: Millis = Millis::days(30);
/// Maximum number of open executions per operation, so that an operation does not crowd out other jobs.
pub const OPEN_MAX: u64 = 1_000;
/// Minimum number of attempted executions for the failure rate to be meaningful.
const FAILURE_SAMPLE_MIN: u64 = 10;

/// The filter that selects a bulk operation's objects. `None` and an empty list match everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Matches executions in any of these states.
    pub states: Vec<ExecutionState>,
    /// The schedule that made the execution.
    pub schedule: Option<ScheduleId>,
    /// The queue name, which also matches deleted queues of that name.
    pub queue: Option<String>,
    /// The job kind.
    pub kind: Option<String>,
    /// A label name and, optionally, the value that it must have.
    pub label: Option<(String, Option<String>)>,
    /// Matches the dead letters in this group of similar errors.
    pub group: Option<u64>,
    /// Matches executions, or schedules with a run, due at or after this time.
    pub due_from: Option<Timestamp>,
    /// Matches executions, or schedules with a run, due before this time.
    pub due_to: Option<Timestamp>,
    /// The operation that made the execution.
    pub operation: Option<OperationId>,
    /// Matches the schedules of every tenant. The cursor then starts with [`tenant_cursor`].
    pub all_tenants: bool,
    /// Matches the schedules that have less jitter than this.
    pub jitter_below: Option<Millis>,
    /// Matches the schedules of this schedule group.
    pub schedule_group: Option<Kind>,
    /// If set, the operation selects the runs and jobs that failed or were missed because of this problem. It then does
    /// not select dead letters as usual.
    pub problem: Option<Box<ProblemWork>>,
}

/// Length of the tenant's number in the cursor of an operation on all tenants.
const TENANT_DIGITS: usize = 10;

/// The position of an operation on all tenants after the schedule `name` of `tenant`. An empty name is before the first.
#[must_use]
pub fn tenant_cursor(tenant: TenantNo, name: &[u8]) -> Vec<u8> {
    [format!("{:0TENANT_DIGITS$}", tenant.0).as_bytes(), name].concat()
}

/// Splits a [`tenant_cursor`] into its tenant and name.
#[must_use]
pub fn split_tenant_cursor(cursor: &[u8]) -> Option<(TenantNo, &[u8])> {
    let (digits, name) = cursor.split_at_checked(TENANT_DIGITS)?;
    let number = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some((TenantNo(number), name))
}

/// The period and options of a backfill. The operation's selection names the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillRange {
    /// Start of the period (inclusive).
    pub from: Timestamp,
    /// End of the period (exclusive).
    pub to: Timestamp,
    /// Overrides the schedule's overlap policy. With any policy but `Allow`, the times run one after another.
    pub overlap: Option<Overlap>,
    /// Leave out the times that have a successful or an open execution.
    pub skip_succeeded: bool,
    /// Also run the schedules chained after this one, and any runs of their other parents that are missing.
    pub chain: bool,
}

impl BackfillRange {
    /// The value of [`Operation::cursor`] once the backfill has processed the whole period.
    #[must_use]
    pub const fn end(&self) -> [u8; 8] {
        self.to.millis().to_be_bytes()
    }
}

/// The settings that a bulk update changes in each schedule; `None` leaves a setting unchanged. None of them affects
/// scheduled times, so the update cannot lose or repeat a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleChanges {
    /// The new queue, which is created if it does not exist.
    pub queue: Option<QueueId>,
    /// The new priority, 0–9.
    pub priority: Option<u8>,
    /// Replaces the whole retry policy.
    pub retry: Option<RetryPolicy>,
    /// Replaces all three timeouts.
    pub timeouts: Option<Timeouts>,
    /// The new jitter of each rule that accepts jitter.
    pub jitter: Option<Millis>,
    /// The schedule group to move the matched schedules to. A schedule that has a `key` is not moved, because its id is
    /// derived from its group.
    pub group: Option<Kind>,
}

/// The definition of a bulk operation: its action, filter and safety limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationSpec {
    pub action: OperationAction,
    pub selection: Selection,
    /// Maximum number of items processed per second.
    pub rate: u32,
    /// Number of trial executions to create first. The operation continues once each has been attempted; 0: no trial.
    pub canary: u32,
    /// The operation pauses itself when more than this percentage of its executions fail their first attempt.
    pub max_failed: u32,
    /// How running executions are cancelled.
    pub mode: CancelMode,
    /// For a backfill, the period to run.
    pub range: Option<BackfillRange>,
    /// Time over which the operation ramps up to `rate`, after its start and after each resume.
    pub ramp: Millis,
    /// For a schedule update, the settings to change.
    pub changes: Option<ScheduleChanges>,
}

impl OperationSpec {
    /// The jitter that the operation sets.
    #[must_use]
    pub fn jitter(&self) -> Option<Millis> {
        self.changes.as_ref()?.jitter
    }

    /// The action and its filter as one line for the audit log, such as `replay queue="mail" kind="welcome"`.
    ///
    /// The state machine stores this text, so a change to it needs a new data version (feature level).
    #[must_use]
    pub fn summary(&self) -> String {
        let filter = &self.selection;
        let states: Vec<_> = filter.states.iter().map(|state| state.as_str()).collect();
        let label = |(name, value): &(String, Option<String>)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        };
        let skips = self.range.is_some_and(|range| range.skip_succeeded);
        let is_chain = self.range.is_some_and(|range| range.chain);
        let parts = [
            ("state", (!states.is_empty()).then(|| states.join(","))),
            (
                "schedule",
                filter.schedule.as_ref().map(ToString::to_string),
            ),
            ("queue", filter.queue.clone()),
            ("kind", filter.kind.clone()),
            ("label", filter.label.as_ref().map(label)),
            ("group", filter.group.map(|group| format!("{group:016x}"))),
            ("due_from", filter.due_from.map(|at| at.to_string())),
            ("due_to", filter.due_to.map(|at| at.to_string())),
            ("operation", filter.operation.map(|id| id.to_string())),
            ("from", self.range.map(|range| range.from.to_string())),
            ("to", self.range.map(|range| range.to.to_string())),
            ("skip_succeeded", skips.then(|| "true".to_owned())),
            ("chain", is_chain.then(|| "true".to_owned())),
            ("all_tenants", filter.all_tenants.then(|| "true".to_owned())),
            (
                "jitter_below_ms",
                filter.jitter_below.map(|it| it.0.to_string()),
            ),
            ("jitter_ms", self.jitter().map(|it| it.0.to_string())),
            (
                "schedule_group",
                filter.schedule_group.as_ref().map(ToString::to_string),
            ),
            ("problem", filter.problem.as_ref().map(|it| it.id.clone())),
        ];
        let mut line = self.action.as_str().to_owned();
        for (name, value) in parts {
            // Not `{:?}`: its escapes follow the compiler's Unicode tables, which differ between builds.
            let escaped = value.map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
            line.extend(escaped.map(|text| format!(" {name}=\"{text}\"")));
        }
        line
    }
}

/// The extra state of an operation that deletes a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantDeletion {
    /// The tenant's name, so that the operation can still be shown after the tenant is gone.
    pub tenant: TenantId,
    /// No data is removed before this time.
    pub hold_until: Timestamp,
    /// The tenant's pause before the deletion, which an abort restores.
    pub paused: Option<PauseInfo>,
}

/// The state of a bulk operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationState {
    Running,
    /// Stopped until a user resumes the operation.
    Paused(PauseInfo),
    /// All items have been processed.
    Done {
        /// Time of completion, on the cluster's replicated clock.
        at: Timestamp,
    },
    /// A user aborted the operation. Processed items are not rolled back.
    Aborted {
        /// Time of the abort, on the cluster's replicated clock.
        at: Timestamp,
    },
}

/// Counts the executions that a bulk operation created, by progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Executions created.
    pub made: u64,
    /// Executions that have finished.
    pub ended: u64,
    /// Executions that have had their first attempt, or ended without one.
    pub tried: u64,
    /// Executions whose first attempt failed.
    pub failed: u64,
}

impl Tally {
    /// The increase of each counter since `before`.
    fn since(self, before: Self) -> Self {
        Self {
            made: self.made.saturating_sub(before.made),
            ended: self.ended.saturating_sub(before.ended),
            tried: self.tried.saturating_sub(before.tried),
            failed: self.failed.saturating_sub(before.failed),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OperationId,
    /// The tenant whose objects the operation changes.
    pub tenant: TenantNo,
    pub spec: OperationSpec,
    /// Who created the operation.
    pub by: Actor,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    pub state: OperationState,
    /// Number of objects that matched when the operation was created.
    pub matched: u64,
    /// Whether counting stopped early, so that more than `matched` objects matched.
    pub at_least: bool,
    /// Number of steps applied so far.
    pub steps: u64,
    /// Where the operation continues: the end of the last processed item's storage key. Empty before the first item.
    #[serde(with = "serde_bytes")]
    pub cursor: Vec<u8>,
    /// Number of items that were changed or already had the requested state.
    pub done: u64,
    /// Number of items that were rejected.
    pub refused: u64,
    /// The reason for the latest rejection.
    pub refusal: Option<Refusal>,
    /// Why the next item cannot be processed yet.
    pub waits_for: Option<Refusal>,
    /// Counts of the executions that the operation created.
    pub executions: Tally,
    /// The value of `executions` at the last resume.
    pub resumed_from: Tally,
    /// Time of the last resume, on the cluster's replicated clock.
    pub resumed_at: Option<Timestamp>,
    /// Set if the operation deletes its tenant.
    pub deletion: Option<TenantDeletion>,
}

impl Operation {
    /// When the operation finished or was aborted, on the cluster's replicated clock.
    #[must_use]
    pub const fn ended_at(&self) -> Option<Timestamp> {
        match self.state {
            OperationState::Done { at } | OperationState::Aborted { at } => Some(at),
            OperationState::Running | OperationState::Paused(_) => None,
        }
    }

    /// Whether an execution or schedule with this revision existed before the operation and has not changed since.
    #[must_use]
    pub fn applies_to(&self, revision: Revision) -> bool {
        revision < self.id.0
    }

    /// The cursor after an item of the current step, given that item's own cursor. A step covers only one tenant.
    #[must_use]
    pub fn cursor_after(&self, item: Vec<u8>) -> Vec<u8> {
        // An operation that reruns a problem's jobs does not advance its cursor here, and so searches the same page
        // again. Jobs that it has already rerun no longer match, so none is rerun twice.
        if self.spec.selection.problem.is_some() {
            return self.cursor.clone();
        }
        match split_tenant_cursor(&self.cursor).filter(|_| self.spec.selection.all_tenants) {
            Some((tenant, _)) => tenant_cursor(tenant, &item),
            None => item,
        }
    }

    /// The items allowed per second at `now`. The rate grows linearly over the ramp, starting at one.
    #[must_use]
    pub fn rate_at(&self, now: Timestamp) -> u32 {
        let OperationSpec { rate, ramp, .. } = self.spec;
        let passed = now.since(self.resumed_at.unwrap_or(self.created_at));
        let grown = passed.0.saturating_mul(rate.into()).checked_div(ramp.0);
        let grown = grown.and_then(|grown| u32::try_from(grown).ok());
        grown.map_or(rate, |grown| grown.min(rate)).max(1)
    }

    /// Whether the operation is running at `now`, and is not waiting out the grace period before a tenant is deleted.
    #[must_use]
    pub fn is_active_at(&self, now: Timestamp) -> bool {
        let is_held = self
            .deletion
            .as_ref()
            .is_some_and(|deletion| now < deletion.hold_until);
        self.state == OperationState::Running && !is_held
    }

    /// Whether this is a backfill of chained schedules that is waiting for all its runs to end. It waits after the
    /// first `canary` scheduled times, which serve as a trial, and again after the last one.
    #[must_use]
    pub fn awaits_chain(&self) -> bool {
        let Some(range) = self.spec.range.filter(|range| range.chain) else {
            return false;
        };
        let ends_trial = self.done == u64::from(self.spec.canary);
        (ends_trial || self.cursor == range.end()) && self.executions.made > self.executions.ended
    }

    /// The number of executions that the operation may create now.
    #[must_use]
    pub fn remaining_capacity(&self) -> u64 {
        if self.awaits_chain() {
            return 0;
        }
        let now = self.executions.since(self.resumed_from);
        let canary = u64::from(self.spec.canary);
        if now.tried < canary {
            return canary.saturating_sub(now.made);
        }
        let open = self.executions.made.saturating_sub(self.executions.ended);
        OPEN_MAX.saturating_sub(open)
    }

    /// The reason to pause the operation automatically, if too many of its executions have failed.
    #[must_use]
    pub fn auto_pause_reason(&self) -> Option<String> {
        let Tally { tried, failed, .. } = self.executions.since(self.resumed_from);
        let enough = match self.spec.canary {
            0 => FAILURE_SAMPLE_MIN,
            canary => u64::from(canary).min(FAILURE_SAMPLE_MIN),
        };
        let is_over = failed * 100 > tried * u64::from(self.spec.max_failed);
        (tried >= enough && is_over).then(|| format!("{failed} of {tried} executions failed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(canary: u32, executions: Tally) -> Operation {
        Operation {
            id: OperationId::default(),
            tenant: TenantNo::DEFAULT,
            spec: OperationSpec {
                action: OperationAction::Replay,
                selection: Selection::default(),
                rate: 1,
                canary,
                max_failed: 20,
                mode: CancelMode::default(),
                range: None,
                ramp: Millis::ZERO,
                changes: None,
            },
            by: Actor::Anonymous,
            reason: None,
            created_at: Timestamp::EPOCH,
            state: OperationState::Running,
            matched: 0,
            at_least: false,
            steps: 0,
            cursor: Vec::new(),
            done: 0,
            refused: 0,
            refusal: None,
            waits_for: None,
            executions,
            resumed_from: Tally::default(),
            resumed_at: None,
            deletion: None,
        }
    }

    fn tally(made: u64, ended: u64, tried: u64, failed: u64) -> Tally {
        Tally {
            made,
            ended,
            tried,
            failed,
        }
    }

    #[test]
    fn the_summary_quotes_each_part_of_the_filter() {
        let mut spec = operation(0, Tally::default()).spec;
        assert_eq!(spec.summary(), "replay");
        spec.selection.kind = Some("mail".into());
        spec.selection.label = Some(("team".into(), Some(r#"a" queue="b\"#.into())));
        let expected = r#"replay kind="mail" label="team=a\" queue=\"b\\""#;
        assert_eq!(spec.summary(), expected);
    }

    #[test]
    fn canaries_are_attempted_before_more_executions_are_created() {
        for (executions, space_left) in [
            (tally(0, 0, 0, 0), 3),
            (tally(2, 1, 1, 0), 1),
            (tally(3, 2, 2, 0), 0),
            (tally(3, 2, 3, 0), OPEN_MAX - 1),
            (tally(1_003, 3, 3, 0), 0),
        ] {
            assert_eq!(
                operation(3, executions).remaining_capacity(),
                space_left,
                "{executions:?}"
            );
        }
        assert_eq!(
            operation(0, tally(0, 0, 0, 0)).remaining_capacity(),
            OPEN_MAX
        );
    }

    #[test]
    fn too_many_failures_pause_the_operation_and_resume_resets_the_count() {
        for (canary, executions, objects) in [
            (0, tally(9, 9, 9, 9), false),
            (0, tally(10, 10, 10, 2), false),
            (0, tally(10, 10, 10, 3), true),
            (3, tally(3, 0, 3, 1), true),
            (500, tally(500, 0, 10, 3), true),
        ] {
            let operation = operation(canary, executions);
            assert_eq!(
                operation.auto_pause_reason().is_some(),
                objects,
                "{executions:?}"
            );
        }
        let mut resumed = operation(3, tally(3, 0, 3, 3));
        resumed.resumed_from = resumed.executions;
        assert_eq!(
            (resumed.auto_pause_reason(), resumed.remaining_capacity()),
            (None, 3)
        );
    }
}
