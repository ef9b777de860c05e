//! Operations: one piece of bulk work, such as the replay of four hundred dead letters.
//!
//! Callers: `state` moves the record, `leader` reads it to make the next step, `api` shows it. Every node holds all of them in
//! memory. Invariants:
//! 1. `cursor` is the place up to which everything that the operation finds is dealt with. It moves in the entry that does it, compared
//!    and swapped on `steps`: a step that is repeated changes nothing.
//! 2. It finds only what was there before it and was not changed since: what has a smaller revision than its name.

use serde::{Deserialize, Serialize};

use crate::command::outcome::Refusal;
use crate::history::Actor;
use crate::policy::{Overlap, PauseInfo, RetryPolicy, Timeouts};
pub use punctual_base::ids::OperationId;
use punctual_base::ids::{QueueId, Revision, ScheduleId, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{CancelMode, ExecutionState, OperationAction};

/// Operations that a tenant may have under way.
pub const UNDER_WAY_MAX: u64 = punctual_base::limits::OPERATIONS_MAX.max;
/// Operations that the cluster keeps; for one more, the oldest that has ended goes.
pub const KEPT_MAX: usize = punctual_base::limits::OPERATIONS_KEPT.longest();
/// How long one is kept after its end.
pub const KEEP: Millis = Millis::days(30);
/// Executions of one operation that are open at a time: more of them would stand in the way of other work.
pub const OPEN_MAX: u64 = 1_000;
/// Executions after which the share of failures says something.
const JUDGED_FROM: u64 = 10;

/// Which work of a tenant is meant; `None` and an empty list: any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// States of executions.
    pub states: Vec<ExecutionState>,
    /// The schedule that made the execution.
    pub schedule: Option<ScheduleId>,
    /// The queue, also one of this name that was deleted.
    pub queue: Option<String>,
    /// The handler.
    pub kind: Option<String>,
    /// A label, and its value unless any will do.
    pub label: Option<(String, Option<String>)>,
    /// The group of dead letters.
    pub group: Option<u64>,
    /// Due at or after it.
    pub due_from: Option<Timestamp>,
    /// Due before it.
    pub due_to: Option<Timestamp>,
    /// The operation that made the execution.
    pub operation: Option<OperationId>,
}

/// The nominal times that a backfill runs: those of the schedule of its selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillRange {
    /// The first one at the earliest.
    pub from: Timestamp,
    /// All are before it.
    pub to: Timestamp,
    /// Instead of the schedule's own policy. Under any but `Allow` they run one after the other.
    pub overlap: Option<Overlap>,
    /// Leave out the times that have a successful or an open execution.
    pub skip_succeeded: bool,
    /// Also run the schedule's descendants, and the parents that any of them lacks.
    pub chain: bool,
}

impl BackfillRange {
    /// The cursor behind all its times.
    #[must_use]
    pub const fn end(&self) -> [u8; 8] {
        self.to.millis().to_be_bytes()
    }
}

/// What an update gives each schedule; `None`: that stays. Nothing here moves an occurrence, so apply needs no plan for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleChanges {
    /// Created if it does not exist.
    pub queue: Option<QueueId>,
    /// 0–9.
    pub priority: Option<u8>,
    /// The whole policy.
    pub retry: Option<RetryPolicy>,
    /// All three.
    pub timeouts: Option<Timeouts>,
}

/// What somebody wants done, to what, and how carefully.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationSpec {
    /// What is done.
    pub action: OperationAction,
    pub selection: Selection,
    /// Things dealt with in a second, at most.
    pub rate: u32,
    /// Executions that it makes first; it goes on when each has been tried. 0: none.
    pub canary: u32,
    /// It pauses itself when more of the executions that it makes fail at first, in percent.
    pub max_failed: u32,
    /// How running executions are cancelled.
    pub mode: CancelMode,
    /// What a backfill runs.
    pub range: Option<BackfillRange>,
    /// Time in which it comes up to `rate`, from its beginning and from each resume.
    pub ramp: Millis,
    /// What an update changes.
    pub changes: Option<ScheduleChanges>,
}

impl OperationSpec {
    /// The action and its filter as one line for the audit log, such as `replay queue="mail" kind="welcome"`.
    ///
    /// Apply stores this text, so a change to it needs a new feature level.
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

/// What the deletion of a tenant remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantDeletion {
    /// The operation is still shown when the tenant is gone.
    pub tenant: TenantId,
    /// Nothing is removed before this.
    pub hold_until: Timestamp,
    /// The pause that the tenant had, which an abort brings back.
    pub paused: Option<PauseInfo>,
}

/// Where an operation stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationState {
    /// It goes on.
    Running,
    /// It waits for somebody.
    Paused(PauseInfo),
    /// Everything is dealt with.
    Done {
        /// Log time.
        at: Timestamp,
    },
    /// Somebody ended it; what was done stays done.
    Aborted {
        /// Log time.
        at: Timestamp,
    },
}

/// What became of the executions that an operation made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// How many there are.
    pub made: u64,
    /// How many are final.
    pub ended: u64,
    /// How many have had their first attempt, or ended without one.
    pub tried: u64,
    /// How many failed at it.
    pub failed: u64,
}

impl Tally {
    /// What has come since `before`.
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
    /// Whose work it is about.
    pub tenant: TenantNo,
    /// What was asked for.
    pub spec: OperationSpec,
    /// Who asked.
    pub by: Actor,
    /// Why, in their words.
    pub reason: Option<String>,
    /// Log time.
    pub created_at: Timestamp,
    /// Where it stands.
    pub state: OperationState,
    /// What matched when it was made.
    pub matched: u64,
    /// There was more than that.
    pub at_least: bool,
    /// Steps carried out.
    pub steps: u64,
    /// The end of the key of what was dealt with last; empty: nothing yet.
    #[serde(with = "serde_bytes")]
    pub cursor: Vec<u8>,
    /// Things that it changed, or that were so already.
    pub done: u64,
    /// Things that were refused.
    pub refused: u64,
    /// Why, the last time.
    pub refusal: Option<Refusal>,
    /// Why the next thing cannot be dealt with yet.
    pub waits_for: Option<Refusal>,
    /// The executions that it made.
    pub executions: Tally,
    /// What they were when somebody last let it go on.
    pub resumed_from: Tally,
    /// Log time at which that was.
    pub resumed_at: Option<Timestamp>,
    /// Set if it deletes its tenant.
    pub deletion: Option<TenantDeletion>,
}

impl Operation {
    /// Log time of its end.
    #[must_use]
    pub const fn ended_at(&self) -> Option<Timestamp> {
        match self.state {
            OperationState::Done { at } | OperationState::Aborted { at } => Some(at),
            OperationState::Running | OperationState::Paused(_) => None,
        }
    }

    /// Whether an execution or schedule of this revision was there before it, and nobody changed it since.
    #[must_use]
    pub fn is_about(&self, revision: Revision) -> bool {
        revision < self.id.0
    }

    /// Things that it may deal with in a second at `now`: it grows evenly over the ramp, from one.
    #[must_use]
    pub fn rate_at(&self, now: Timestamp) -> u32 {
        let OperationSpec { rate, ramp, .. } = self.spec;
        let passed = now.since(self.resumed_at.unwrap_or(self.created_at));
        let grown = passed.0.saturating_mul(rate.into()).checked_div(ramp.0);
        let grown = grown.and_then(|grown| u32::try_from(grown).ok());
        grown.map_or(rate, |grown| grown.min(rate)).max(1)
    }

    /// Whether it takes steps at `now`.
    #[must_use]
    pub fn goes_on(&self, now: Timestamp) -> bool {
        let is_held = self
            .deletion
            .as_ref()
            .is_some_and(|deletion| now < deletion.hold_until);
        self.state == OperationState::Running && !is_held
    }

    /// Whether it is the backfill of a chain and waits for all its runs: after the times of its trial, and after its last time.
    #[must_use]
    pub fn awaits_chain(&self) -> bool {
        let Some(range) = self.spec.range.filter(|range| range.chain) else {
            return false;
        };
        let ends_trial = self.done == u64::from(self.spec.canary);
        (ends_trial || self.cursor == range.end()) && self.executions.made > self.executions.ended
    }

    /// How many executions it may make now.
    #[must_use]
    pub fn room(&self) -> u64 {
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

    /// Why it must not go on by itself: too many of its executions fail.
    #[must_use]
    pub fn objection(&self) -> Option<String> {
        let Tally { tried, failed, .. } = self.executions.since(self.resumed_from);
        let enough = match self.spec.canary {
            0 => JUDGED_FROM,
            canary => u64::from(canary).min(JUDGED_FROM),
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
    fn canaries_are_seen_through_before_more_are_made() {
        for (executions, room) in [
            (tally(0, 0, 0, 0), 3),
            (tally(2, 1, 1, 0), 1),
            (tally(3, 2, 2, 0), 0),
            (tally(3, 2, 3, 0), OPEN_MAX - 1),
            (tally(1_003, 3, 3, 0), 0),
        ] {
            assert_eq!(operation(3, executions).room(), room, "{executions:?}");
        }
        assert_eq!(operation(0, tally(0, 0, 0, 0)).room(), OPEN_MAX);
    }

    #[test]
    fn it_objects_when_too_many_fail_and_begins_anew_when_resumed() {
        for (canary, executions, objects) in [
            (0, tally(9, 9, 9, 9), false),
            (0, tally(10, 10, 10, 2), false),
            (0, tally(10, 10, 10, 3), true),
            (3, tally(3, 0, 3, 1), true),
            (500, tally(500, 0, 10, 3), true),
        ] {
            let operation = operation(canary, executions);
            assert_eq!(operation.objection().is_some(), objects, "{executions:?}");
        }
        let mut resumed = operation(3, tally(3, 0, 3, 3));
        resumed.resumed_from = resumed.executions;
        assert_eq!((resumed.objection(), resumed.room()), (None, 3));
    }
}
