//! Schedules: the definition that people write and the status that firing moves.
//!
//! Callers: `state::schedules`, `state::firing`, `leader`, `api`. Two rows each, so that firing rewrites the small
//! one only. Invariant: `ScheduleStatus::next` is `Some` exactly when the schedule is active and has a future, and
//! then `due_key` is its one entry in the due index.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::chain::ParentSkip;
use crate::due::DueKey;
use crate::execution::{Execution, ExecutionState};
use crate::host::EachHost;
use crate::notice::{Alarm, NoticeEvent, Notify, Told};
use crate::policy::{
    MisfirePolicy, OverlapPolicy, PastPolicy, PauseInfo, Preference, RetryPolicy, Timeouts,
};
use punctual_base::http_job;
use punctual_base::ids::{ExecutionId, Kind, QueueNo, Revision, ScheduleId, TenantNo};
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::SkipReason;

/// Who paused a schedule that failed too often.
pub const PAUSED_BY_ITSELF: &str = "schedule";
/// Most outcomes kept in [`ScheduleStatus::recent`].
pub const RECENT_MAX: usize = 10;
/// Bound of [`ScheduleStatus::ran`]; the oldest two are joined, with what lies between them.
pub const RAN_MAX: usize = 4;
/// Most specifications kept for `…/generations`.
pub const GENERATIONS_MAX: u64 = punctual_base::limits::GENERATIONS_KEPT.max;

/// What to run: the template of a schedule's executions and the body of a submitted one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTemplate {
    /// Handler that a worker must have.
    pub kind: Kind,
    /// JSON text of the payload; empty means `null`. At most 256 KiB.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    /// 0–9, 9 highest.
    pub priority: u8,
    /// Limits how many run together.
    pub concurrency_key: Option<String>,
    /// For filters; at most 32 pairs.
    pub labels: BTreeMap<String, String>,
    /// Labels that a worker must show.
    pub requires: BTreeMap<String, String>,
    /// Retries.
    pub retry: RetryPolicy,
    /// Bounds on its duration.
    pub timeouts: Timeouts,
    /// What is told of its executions, and of the schedule itself.
    pub notify: Option<Notify>,
    /// Slots of its concurrency key that a lease takes; `None`: one.
    pub key_slots: Option<u32>,
    /// Workers that get it first.
    pub prefers: Option<Box<Preference>>,
}

impl JobTemplate {
    /// Whether an HTTP worker runs it.
    #[must_use]
    pub fn is_http_job(&self) -> bool {
        self.kind.as_str() == http_job::KIND && http_job::has_label(&self.requires)
    }
}

/// What a person defines. Counted by `generation`; firing never changes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSpec {
    /// Free text, at most 1 KiB.
    pub description: String,
    /// What to run.
    pub template: JobTemplate,
    pub rule: RuleSpec,
    /// Late occurrences.
    pub misfire: MisfirePolicy,
    /// Occurrences beside an open execution.
    pub overlap: OverlapPolicy,
    /// A one-time instant in the past.
    pub past: PastPolicy,
    /// How long a completed schedule is kept.
    pub keep_for: Millis,
    /// Final failures in a row after which the schedule pauses itself.
    pub pause_after_failures: Option<u32>,
    /// Each occurrence runs once on every host.
    pub each: Option<EachHost>,
}

impl ScheduleSpec {
    /// How long a completed schedule is kept unless it says otherwise.
    pub const KEEP_FOR: Millis = Millis::days(7);

    /// `template` by `rule`; everything else is as if it had been left out.
    #[must_use]
    pub fn new(template: JobTemplate, rule: RuleSpec) -> Self {
        Self {
            description: String::new(),
            template,
            rule,
            misfire: MisfirePolicy::default(),
            overlap: OverlapPolicy::default(),
            past: PastPolicy::default(),
            keep_for: Self::KEEP_FOR,
            pause_after_failures: None,
            each: None,
        }
    }
}

/// The definition row of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub tenant: TenantNo,
    /// Name, unique in the tenant.
    pub id: ScheduleId,
    /// Tells it from an earlier schedule of the same name: token (index with base) of the entry that created it.
    pub incarnation: u64,
    /// Accepted changes of the definition, from 1.
    pub generation: u64,
    /// The last change of definition or state by a person.
    pub revision: Revision,
    /// Queue of its executions.
    pub queue: QueueNo,
    /// Log time of creation. Nothing before it is ever caught up.
    pub created_at: Timestamp,
    /// Log time of the last change of definition.
    pub updated_at: Timestamp,
    /// What a person defined.
    pub spec: ScheduleSpec,
}

/// Where a schedule stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleState {
    /// It fires.
    Active,
    /// It does not fire until resumed. Nominal times of the span are skipped as `paused` at resume.
    Paused(PauseInfo),
    /// It will never fire again; deleted when `keep_for` has passed.
    Completed {
        /// Log time of completion.
        at: Timestamp,
    },
}

/// A planned occurrence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// The instant that the calendar gives.
    pub nominal_at: Timestamp,
    /// Nominal time plus jitter.
    pub due_at: Timestamp,
}

/// One of the last outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentOutcome {
    /// Which occurrence (`None`: triggered by hand).
    pub nominal_at: Option<Timestamp>,
    pub execution: ExecutionId,
    /// Final state.
    pub state: ExecutionState,
    /// Log time at which it became final.
    pub finished_at: Timestamp,
}

/// The status row of a schedule: what firing and finishing move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    /// Where it stands.
    pub state: ScheduleState,
    /// Every nominal time up to here (included) is decided. Moved only by the entry that decides.
    pub cursor: Timestamp,
    /// The next occurrence, planned by the leader. `None` while paused, completed, or without a future.
    pub next: Option<Planned>,
    /// Its one entry in the due index: of `next`, of the end of a timed pause, or of the removal of a completed schedule.
    pub due_key: Option<DueKey>,
    /// Executions created by the rule (not manual ones, not backfill); counts to `max_occurrences`.
    pub created_count: u64,
    /// Open executions, oldest first, manual ones too; at most `max_open` (1,000) beside those buffered.
    pub open: Vec<ExecutionId>,
    /// Dead letters since the last success or resume.
    pub failures_in_row: u32,
    /// The last outcomes, oldest first; at most [`RECENT_MAX`].
    pub recent: Vec<RecentOutcome>,
    /// Executions that ended `succeeded`.
    pub succeeded: u64,
    /// Executions that ended `dead_lettered`.
    pub dead_lettered: u64,
    /// Executions that ended `cancelled`.
    pub cancelled: u64,
    /// Executions that ended `expired`.
    pub expired: u64,
    /// Skipped nominal times by reason.
    pub skipped: BTreeMap<SkipReason, u64>,
    /// The latest skip record, extended in place while its neighbours are equal; `None` once the rule has created an
    /// execution after it.
    pub last_skip: Option<LastSkip>,
    /// Those of `open` that wait for the others to end, oldest first. While there are any, another one is open.
    pub buffered: Vec<ExecutionId>,
    /// A gap whose catching up goes on. Without a meaning once the cursor has reached its end.
    pub catching_up: Option<CatchingUp>,
    /// What was told, by event.
    pub told: BTreeMap<NoticeEvent, Told>,
    /// The watch over its successes; `None`: nobody asked for one.
    pub alarm: Option<Alarm>,
    /// Outcomes by the [`DayTally::day_of`] their due time, of [`DayTally::DAYS`] days at most.
    pub days: BTreeMap<i64, DayTally>,
    /// Log time of the latest success.
    pub succeeded_at: Option<Timestamp>,
    /// Cursor and planned times are calendar time: log time minus this. The cluster's offset, but for a moment after a correction.
    pub offset: i64,
    /// First and last nominal time of each unbroken run of occurrences, ascending; at most [`RAN_MAX`]. They are not created
    /// again when the cursor has gone back.
    pub ran: Vec<(Timestamp, Timestamp)>,
    /// Which calendars and zone data it is planned with: see [`crate::almanac`].
    pub basis: Revision,
    /// Nominal times that did not run because of its parents. They are not in `skipped`.
    pub parent_skips: u64,
    /// The latest nominal time that it ran or skipped as a chained schedule. Earlier ones can still be undecided.
    pub decided_until: Option<Timestamp>,
}

/// What became of the executions of a schedule that were due on one day. The ledger forgets successes much sooner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DayTally {
    pub succeeded: u32,
    /// The longest wait for a first lease.
    pub worst_lateness: Millis,
    /// Dead-lettered or expired.
    pub failed: u32,
    pub cancelled: u32,
}

impl DayTally {
    /// Days that are kept, today included.
    pub const DAYS: i64 = 35;

    /// Days since 1970 in UTC: apply knows no zones.
    #[must_use]
    pub const fn day_of(at: Timestamp) -> i64 {
        at.millis().div_euclid(86_400_000)
    }
}

impl ScheduleStatus {
    /// Counts an execution that became final at `now` in [`ScheduleStatus::days`].
    pub fn count_day(&mut self, execution: &Execution, now: Timestamp) {
        let day = self
            .days
            .entry(DayTally::day_of(
                execution.due_at.min(now).shifted(-self.offset),
            ))
            .or_default();
        let late = execution.started_at.map(|at| at.since(execution.due_at));
        day.worst_lateness = day.worst_lateness.max(late.unwrap_or_default());
        let count = match execution.state {
            ExecutionState::Succeeded => {
                self.succeeded_at = Some(now);
                &mut day.succeeded
            }
            ExecutionState::Cancelled => &mut day.cancelled,
            _ => &mut day.failed,
        };
        *count = count.saturating_add(1);
        let today = DayTally::day_of(now.shifted(-self.offset));
        self.days
            .retain(|day, _| (0..DayTally::DAYS).contains(&(today - day)));
    }

    /// The end of the run in [`ScheduleStatus::ran`] that holds `nominal_at`.
    #[must_use]
    pub fn ran_until(&self, nominal_at: Timestamp) -> Option<Timestamp> {
        let mut runs = self.ran.iter().copied().chain(self.unlisted_run());
        runs.find(|(first, last)| (*first..=*last).contains(&nominal_at))
            .map(|(_, last)| last)
    }

    /// Of a schedule that fired before [`ScheduleStatus::ran`] was kept, everything decided counts as run.
    #[must_use]
    pub fn unlisted_run(&self) -> Option<(Timestamp, Timestamp)> {
        (self.ran.is_empty() && self.created_count > 0).then_some((Timestamp::MIN, self.cursor))
    }

    /// Adds `nominal_at` to the run that ends at `previous`, or begins one.
    pub fn note_run(&mut self, previous: Option<Timestamp>, nominal_at: Timestamp) {
        self.ran.extend(self.unlisted_run());
        match self.ran.iter_mut().find(|run| Some(run.1) == previous) {
            Some(run) => run.1 = nominal_at,
            None => self.ran.push((nominal_at, nominal_at)),
        }
        self.ran.sort_unstable();
        if self.ran.len() > RAN_MAX {
            let oldest = self.ran.remove(0);
            if let Some(next) = self.ran.first_mut() {
                *next = (oldest.0, oldest.1.max(next.1));
            }
        }
    }

    /// The status of a schedule for which nothing is decided after `cursor` and nothing is planned.
    #[must_use]
    pub const fn new(cursor: Timestamp) -> Self {
        Self {
            state: ScheduleState::Active,
            cursor,
            next: None,
            due_key: None,
            created_count: 0,
            open: Vec::new(),
            failures_in_row: 0,
            recent: Vec::new(),
            succeeded: 0,
            dead_lettered: 0,
            cancelled: 0,
            expired: 0,
            skipped: BTreeMap::new(),
            last_skip: None,
            buffered: Vec::new(),
            catching_up: None,
            told: BTreeMap::new(),
            alarm: None,
            days: BTreeMap::new(),
            succeeded_at: None,
            offset: 0,
            ran: Vec::new(),
            basis: Revision::new(0, 0),
            parent_skips: 0,
            decided_until: None,
        }
    }
}

/// What is left of a gap that is caught up by more than one decision. All of it runs: what the policy gives up was skipped by
/// the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchingUp {
    /// Its last nominal time.
    pub upto: Timestamp,
    /// When the next of its executions is due, by `catch_up_rate`.
    pub due_at: Timestamp,
}

/// Where the latest skip record is stored, with its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSkip {
    /// Key of the ledger row in the history family.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    pub record: SkipRecord,
}

/// A run of neighbouring nominal times that did not run for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRecord {
    /// First nominal time of the run.
    pub from: Timestamp,
    /// Last nominal time of the run.
    pub to: Timestamp,
    pub count: u64,
    /// `count` is a lower bound (counting stopped at a million steps).
    pub at_least: bool,
    pub reason: SkipReason,
    /// The open execution in the way, for `overlap`.
    pub blocker: Option<ExecutionId>,
    /// The lost wall time, for `dst_gap`; of several, the first and the last with a slash between them.
    pub local: Option<String>,
    /// The parent that caused the skip. `reason` is then `Superseded` and has no meaning: released clients know no other reasons.
    pub parent: Option<Box<ParentSkip>>,
}

impl SkipRecord {
    /// A skip of one nominal time.
    #[must_use]
    pub const fn single(
        nominal_at: Timestamp,
        reason: SkipReason,
        blocker: Option<ExecutionId>,
    ) -> Self {
        Self {
            from: nominal_at,
            to: nominal_at,
            count: 1,
            at_least: false,
            reason,
            blocker,
            local: None,
            parent: None,
        }
    }

    /// The reason in responses.
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.parent
            .as_ref()
            .map_or(self.reason.as_str(), |parent| parent.reason.as_str())
    }
}
