//! Defines a schedule's two rows: the definition, which users write, and the status, which firing updates. They are
//! separate so that firing rewrites only the smaller one.
//!
//! Invariant: `ScheduleStatus::next` is `Some` exactly when the schedule is active and has a future occurrence.
//! `due_key` is then the only stored timer for that occurrence.

mod day_tallies;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::day_tallies::DayTallies;
use crate::activity::OutcomeHours;
use crate::chain::ParentSkip;
use crate::due::DueKey;
use crate::execution::{Execution, ExecutionState};
use crate::host::EachHost;
use crate::notification::{Alarm, NoticeEvent, Notify, Told};
use crate::policy::{
    MisfirePolicy, OverlapPolicy, PastPolicy, PauseInfo, Preference, RetryPolicy, Timeouts,
};
use crate::problem::ScheduleEvidence;
use punctual_base::command_job::CRONTAB_LABEL;
use punctual_base::http_job;
use punctual_base::ids::{ExecutionId, Kind, OperationId, QueueNo, Revision, ScheduleId, TenantNo};
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::SkipReason;

/// The author recorded for a pause when a schedule pauses itself after too many failures.
pub const PAUSED_BY_ITSELF: &str = "schedule";
/// Maximum number of outcomes in [`ScheduleStatus::recent`].
pub const RECENT_MAX: usize = 10;
/// Maximum number of ranges in [`ScheduleStatus::ran`]. Beyond it, the two oldest are merged, including the gap between
/// them.
pub const RAN_MAX: usize = 4;
/// Maximum number of definition versions kept for the `…/generations` endpoint.
pub const GENERATIONS_MAX: u64 = punctual_base::limits::GENERATIONS_KEPT.max;

/// Describes a job to run. It is the template for a schedule's executions, and the content of a submitted execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTemplate {
    /// Handler that a worker must have.
    pub kind: Kind,
    /// JSON text of the payload; empty means `null`. From feature level 5, a NUL byte and the JSON text of
    /// `payload_types` may follow. At most 256 KiB in all.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    /// 0–9, 9 highest.
    pub priority: u8,
    /// Jobs with the same key share a concurrency limit.
    pub concurrency_key: Option<String>,
    /// Labels for filtering; at most 32.
    pub labels: BTreeMap<String, String>,
    /// Labels that a worker must have.
    pub requires: BTreeMap<String, String>,
    pub retry: RetryPolicy,
    pub timeouts: Timeouts,
    /// Notification settings for the executions and for their schedule.
    pub notify: Option<Notify>,
    /// Number of concurrency key slots that a lease uses; `None`: one.
    pub key_slots: Option<u32>,
    /// The workers that are offered the job first.
    pub prefers: Option<Box<Preference>>,
}

impl JobTemplate {
    /// Whether an HTTP worker runs this job.
    #[must_use]
    pub fn is_http_job(&self) -> bool {
        self.kind.as_str() == http_job::KIND && http_job::has_label(&self.requires)
    }
}

/// The user-defined settings of a schedule. Each change increments `generation`; firing never changes them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSpec {
    /// Free text, at most 1 KiB.
    pub description: String,
    pub template: JobTemplate,
    pub rule: RuleSpec,
    /// How missed occurrences are handled.
    pub misfire: MisfirePolicy,
    /// How an occurrence is handled while an earlier execution is still open.
    pub overlap: OverlapPolicy,
    /// How a one-time rule is handled if its time has already passed.
    pub past: PastPolicy,
    /// How long a completed schedule is kept.
    pub keep_for: Millis,
    /// Final failures in a row after which the schedule pauses itself.
    pub pause_after_failures: Option<u32>,
    /// Each occurrence runs once on every host.
    pub each: Option<EachHost>,
    /// Whether the job was written with the field `command`. Responses then show that field instead of the payload.
    pub has_command_field: bool,
    /// `None`: the default of [`ScheduleSpec::has_long_history`].
    pub long_history: Option<bool>,
    /// The schedule's group. Failures of a group's schedules are reported together, as one problem.
    pub group: Option<Kind>,
    /// The application's own name for the schedule within `group`. The schedule's id is derived from both by
    /// [`ScheduleId::of_key`], so a schedule with a key can change neither its key nor its group.
    pub key: Option<String>,
}

impl ScheduleSpec {
    /// Default time for which a completed schedule is kept.
    pub const KEEP_FOR: Millis = Millis::days(7);

    /// Creates a definition with defaults for everything but `template` and `rule`.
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
            has_command_field: false,
            long_history: None,
            group: None,
            key: None,
        }
    }

    /// Whether runs are kept longer if they are infrequent. By default, those of commands and of `punctual cron` are.
    #[must_use]
    pub fn has_long_history(&self) -> bool {
        self.long_history.unwrap_or_else(|| {
            self.has_command_field || self.template.requires.contains_key(CRONTAB_LABEL)
        })
    }
}

/// The definition row of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub tenant: TenantNo,
    /// Name, unique in the tenant.
    pub id: ScheduleId,
    /// Index of the Raft log entry that created the schedule, plus the offset that restoring a backup adds. It
    /// distinguishes the schedule from earlier ones with the same name.
    pub incarnation: u64,
    /// Version number of the definition, starting at 1.
    pub generation: u64,
    /// Revision of the last change of definition or state by a user.
    pub revision: Revision,
    /// Queue of its executions.
    pub queue: QueueNo,
    /// Creation time, on the cluster's replicated clock. Earlier scheduled times never count as missed runs.
    pub created_at: Timestamp,
    /// Time of the last change of definition, on the cluster's replicated clock.
    pub updated_at: Timestamp,
    pub spec: ScheduleSpec,
}

/// The number of schedules that a schedule group has in one queue. The row exists only while there are any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCount {
    pub schedules: u64,
}

/// Whether a schedule is active, paused or completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleState {
    /// The schedule fires normally.
    Active,
    /// The schedule does not fire. On resume, the times missed during the pause are recorded as skipped with the reason
    /// `paused`.
    Paused(PauseInfo),
    /// The schedule will never fire again, and is deleted after `keep_for`.
    Completed {
        /// Time of completion, on the cluster's replicated clock.
        at: Timestamp,
    },
}

/// A planned occurrence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// The scheduled time according to the rule.
    pub nominal_at: Timestamp,
    /// Scheduled time plus jitter.
    pub due_at: Timestamp,
}

/// The outcome of one of a schedule's recent executions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentOutcome {
    /// The scheduled time; `None` for a manually triggered run.
    pub nominal_at: Option<Timestamp>,
    pub execution: ExecutionId,
    /// Final state.
    pub state: ExecutionState,
    /// When the execution finished, on the cluster's replicated clock.
    pub finished_at: Timestamp,
}

/// The status row of a schedule, which changes when the schedule fires or one of its executions ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    pub state: ScheduleState,
    /// Every scheduled time up to and including this one has been run or skipped. The log entry that handles a time
    /// also advances this field.
    pub cursor: Timestamp,
    /// The next occurrence, as planned by the leader. `None` if the schedule is paused or completed, or has no future
    /// occurrence.
    pub next: Option<Planned>,
    /// The schedule's stored timer: for `next`, for the end of a timed pause, or for the removal of a completed
    /// schedule.
    pub due_key: Option<DueKey>,
    /// Executions created by the rule (not manual ones, not backfill); counts to `max_occurrences`.
    pub created_count: u64,
    /// Unfinished executions, including manual ones, oldest first. There are at most `max_open` (1,000), plus those
    /// that the overlap policy holds back.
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
    /// Skipped scheduled times by reason.
    pub skipped: BTreeMap<SkipReason, u64>,
    /// The latest skip record, which is extended in place by consecutive skips with the same reason. `None` once the
    /// rule has created a later execution.
    pub last_skip: Option<LastSkip>,
    /// The executions in `open` that wait for the others to end, oldest first. If there are any, at least one other
    /// execution is open.
    pub buffered: Vec<ExecutionId>,
    /// The progress of catching up missed times. It is ignored once the last of them has been handled.
    pub catching_up: Option<CatchingUp>,
    /// The latest notification sent for each event.
    pub told: BTreeMap<NoticeEvent, Told>,
    /// The timer for `not_succeeded_within`; `None` if that is not configured.
    pub alarm: Option<Alarm>,
    /// Outcome counts for the last [`DayTally::DAYS`] days, keyed by the day of the due time ([`DayTally::day_of`]).
    pub days: DayTallies,
    /// Time of the latest success, on the cluster's replicated clock.
    pub succeeded_at: Option<Timestamp>,
    /// The clock correction that `cursor` and `next` assume: adding these milliseconds converts them to the cluster's
    /// replicated clock. It equals the cluster's offset, except briefly after a correction.
    pub offset: i64,
    /// Ranges of consecutive scheduled times that have run, as (first, last) in ascending order; at most [`RAN_MAX`].
    /// These times do not run again if the clock is set back.
    pub ran: Vec<(Timestamp, Timestamp)>,
    /// The revision of the calendars and time zone data from which the next run was computed; see [`crate::calendars`].
    pub basis: Revision,
    /// Number of scheduled times skipped because of a parent schedule. They are not counted in `skipped`.
    pub parent_skips: u64,
    /// For a chained schedule, the latest scheduled time that was run or skipped. Earlier times can still be pending.
    pub decided_until: Option<Timestamp>,
    /// Roughly the longest time that recent successful runs took, in whole minutes.
    pub usual_minutes: u64,
    /// What has gone wrong since the latest success.
    pub evidence: Option<Box<ScheduleEvidence>>,
    /// The end of the latest mute, on the cluster's replicated clock. It may have passed.
    pub muted_until: Option<Timestamp>,
    /// The outcomes of the last day.
    pub hours: Option<OutcomeHours>,
    /// The bulk operation that paused the schedule, unless somebody has paused it individually since.
    pub paused_in_bulk: Option<OperationId>,
}

/// Outcome counts for a schedule's executions that were due on one day. They outlast the occurrence history, which
/// drops successful runs much sooner.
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

    /// The day of `at`, counted from 1970. It uses UTC, because the state machine does not use time zone data.
    #[must_use]
    pub const fn day_of(at: Timestamp) -> i64 {
        at.millis().div_euclid(86_400_000)
    }
}

impl ScheduleStatus {
    /// Counts an execution that became final at `now` in [`ScheduleStatus::days`].
    pub fn count_day(&mut self, execution: &Execution, now: Timestamp) {
        let day = self.days.get_or_insert(DayTally::day_of(
            execution.due_at.min(now).shifted(-self.offset),
        ));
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
            .retain(|day| (0..DayTally::DAYS).contains(&(today - day)));
    }

    /// The number of the schedule's runs, finished or open.
    #[must_use]
    pub fn run_count(&self) -> u64 {
        let finished = [
            self.succeeded,
            self.dead_lettered,
            self.cancelled,
            self.expired,
        ];
        let open = punctual_base::width::to_u64(self.open.len());
        finished.into_iter().fold(open, u64::saturating_add)
    }

    /// The end of the range in [`ScheduleStatus::ran`] that contains `nominal_at`.
    #[must_use]
    pub fn ran_until(&self, nominal_at: Timestamp) -> Option<Timestamp> {
        let mut runs = self.ran.iter().copied().chain(self.unlisted_run());
        runs.find(|(first, last)| (*first..=*last).contains(&nominal_at))
            .map(|(_, last)| last)
    }

    /// The range of times assumed to have run, for a schedule that fired before [`ScheduleStatus::ran`] existed: all
    /// times handled so far.
    #[must_use]
    pub fn unlisted_run(&self) -> Option<(Timestamp, Timestamp)> {
        (self.ran.is_empty() && self.created_count > 0).then_some((Timestamp::MIN, self.cursor))
    }

    /// Records that `nominal_at` ran, by extending the range that ends at `previous` or starting a new range.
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

    /// Creates the status of an active schedule whose times up to `cursor` count as handled, with no next run yet.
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
            days: DayTallies::EMPTY,
            succeeded_at: None,
            offset: 0,
            ran: Vec::new(),
            basis: Revision::new(0, 0),
            parent_skips: 0,
            decided_until: None,
            usual_minutes: 0,
            evidence: None,
            muted_until: None,
            hours: None,
            paused_in_bulk: None,
        }
    }
}

/// The remaining missed times of a catch-up that takes several commands. All of them will run, because the first
/// command already skipped those that the misfire policy drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchingUp {
    /// The last scheduled time to catch up.
    pub upto: Timestamp,
    /// When the next catch-up execution is due, according to `catch_up_rate`.
    pub due_at: Timestamp,
}

/// Where the latest skip record is stored, with its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSkip {
    /// Key of the occurrence history row in the history column family.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    pub record: SkipRecord,
}

/// A range of consecutive scheduled times that were skipped for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRecord {
    /// The first skipped time.
    pub from: Timestamp,
    /// The last skipped time.
    pub to: Timestamp,
    pub count: u64,
    /// `count` is a lower bound (counting stopped at a million steps).
    pub at_least: bool,
    pub reason: SkipReason,
    /// For `overlap`, the open execution that caused the skip.
    pub blocker: Option<ExecutionId>,
    /// For `dst_gap`, the local time that did not exist. Several times are written as `first/last`.
    pub local: Option<String>,
    /// The parent schedule that caused the skip. `reason` is then the placeholder `Superseded`, because older clients
    /// cannot parse new reasons.
    pub parent: Option<Box<ParentSkip>>,
}

impl SkipRecord {
    /// A skip of one scheduled time.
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

    /// The skip reason as shown in API responses.
    #[must_use]
    pub fn reason_name(&self) -> &'static str {
        self.parent
            .as_ref()
            .map_or(self.reason.as_str(), |parent| parent.reason.as_str())
    }
}
