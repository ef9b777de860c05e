//! Defines a problem as the finder holds it, and joins the cases that have one cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::NAMED_MAX;
use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::problem::{Acknowledgement, ProblemCause};
use punctual_state::problems::problem_id;
use punctual_validate::convert::filters::group_name;
use punctual_wire::v1::OpenProblem;
use punctual_wire::{Concern, ConcernObject as About};

/// An acknowledgement covers further missed runs for this long.
const ACKNOWLEDGED_FOR: Millis = Millis::days(1);

/// One tenant's part of a problem.
#[derive(Clone, Debug, Default)]
pub(crate) struct FoundProblem {
    pub(crate) shown: OpenProblem,
    pub(super) tenant: TenantNo,
    /// Changes when the problem returns or gets worse, which ends an acknowledgement.
    pub(super) incident: String,
    /// For a shared cause, the noun for what is counted. `shown.detail` then lacks its subject until [`merged`].
    pub(super) counted: Option<&'static str>,
    /// When a shared cause last reached another schedule, or was renewed.
    pub(super) grew_at: Option<Timestamp>,
    /// The latest time at which it cost a run.
    pub(super) missed_at: Option<Timestamp>,
    /// The latest success of a schedule that has been affected since. It shows that the cause went away and came back.
    pub(super) worked_at: Option<Timestamp>,
    pub(super) error_group: Option<u64>,
    /// The name of the stored count of failed jobs.
    pub(super) failed_jobs: Option<String>,
    /// Whether another case of the same problem would describe it better, as a parent does for its child.
    pub(super) is_consequence: bool,
    /// Whether it concerns only muted schedules.
    pub(super) is_muted: bool,
    /// Names it in the title of a message, if `shown.name` does not.
    pub(super) title: Option<String>,
    /// The description for channels, if `shown.detail` can name other tenants.
    pub(super) neutral_detail: Option<String>,
}

impl FoundProblem {
    /// `subject` determines the id.
    pub(super) fn new(tenant: TenantNo, subject: &str, concern: Concern) -> Self {
        let mut shown = OpenProblem::from(concern);
        shown.id = problem_id(subject);
        shown.can_acknowledge = true;
        Self {
            shown,
            tenant,
            ..Self::default()
        }
    }

    /// `None` for most states of managed resources and plans.
    pub(super) fn cause(&self) -> Option<ProblemCause> {
        ProblemCause::from_word(&self.shown.cause)
    }

    /// Adds another case of the same cause. Normally the older one describes both.
    pub(super) fn absorb(&mut self, mut other: Self) {
        let rank = |it: &Self| (it.is_consequence, it.shown.pending, it.shown.since);
        if rank(&other) < rank(self) {
            std::mem::swap(self, &mut other);
        }
        let is_equal = self.is_consequence == other.is_consequence;
        self.is_muted &= other.is_muted || !is_equal;
        self.grew_at = self.grew_at.max(other.grew_at);
        self.missed_at = self.missed_at.max(other.missed_at);
        self.worked_at = self.worked_at.max(other.worked_at);
        self.failed_jobs = self.failed_jobs.take().or(other.failed_jobs);
        let (own, other) = (&mut self.shown, other.shown);
        own.count += other.count;
        own.can_acknowledge &= other.can_acknowledge;
        own.pending &= other.pending;
        if own.tenant != other.tenant {
            (own.tenant, own.execution_id) = (None, None);
        }
        if own.name != other.name && is_equal && own.object != About::Queue {
            own.name.clear();
        }
        own.schedules.extend(other.schedules);
        own.schedules.sort();
        own.schedules.dedup();
        own.schedules.truncate(NAMED_MAX);
    }

    /// Whether the problem is still what the operator saw.
    pub(super) fn is_covered_by(&self, seen: &Acknowledgement, now: Timestamp) -> bool {
        if self.missed_at > Some(seen.at) && now.since(seen.at) >= ACKNOWLEDGED_FOR {
            return false;
        }
        match self.counted {
            // A shared cause is the same incident if it began earlier, and has reached no other schedule since.
            Some(_) => {
                self.shown
                    .since
                    .is_some_and(|since| since.0.logged() <= seen.at)
                    && self.grew_at <= Some(seen.at)
            }
            None => seen.incident == self.incident,
        }
    }

    /// The description, with the number of affected schedules or jobs.
    pub(super) fn detail(&self) -> String {
        let OpenProblem {
            detail,
            count,
            schedules,
            name,
            ..
        } = &self.shown;
        let others = Vec::from_iter(schedules.iter().map(String::as_str).filter(|it| it != name));
        match (self.counted, count, schedules.as_slice()) {
            (None, ..) if others.is_empty() => detail.clone(),
            (None, ..) => format!("{detail} (also stopped: {})", others.join(", ")),
            (Some(_), 1, [only]) => format!("{only} {detail}"),
            (Some(noun), 1, _) => format!("1 {noun} {detail}"),
            (Some(noun), _, []) => format!("{count} {noun}s {detail}"),
            (Some(noun), _, names) => {
                format!("{count} {noun}s, including {}, {detail}", names.join(", "))
            }
        }
    }

    /// Converts to the overview's form, which keeps the objects and conditions that released clients know.
    pub(crate) fn into_concern(self) -> Concern {
        use ProblemCause::{Failed, Hung, Late, Paused, PausedItself, Retrying};
        let cause = self.cause();
        let it = self.shown;
        let (object, id, condition) = match (it.object, cause, self.error_group) {
            (_, Some(Failed), Some(group)) => {
                (About::DeadLetters, group_name(group), Failed.as_str())
            }
            (object, Some(Paused | PausedItself), _) => (object, it.name, Paused.as_str()),
            (About::Queue, cause, _) if !matches!(cause, Some(Retrying | Hung)) => {
                (About::Queue, it.name, Late.as_str())
            }
            (About::Schedule, ..) if it.name.is_empty() => {
                let first = it.schedules.first().cloned().unwrap_or_default();
                (About::Schedule, first, it.cause.as_str())
            }
            (object, ..) => (object, it.name, it.cause.as_str()),
        };
        Concern {
            object,
            id,
            tenant: it.tenant.filter(|_| object != About::Queue),
            count: it.count,
            condition: condition.to_owned(),
            detail: it.detail,
        }
    }
}

/// Joins the tenants' parts of each problem, and sorts the problems by severity.
pub(crate) fn merged(parts: Vec<FoundProblem>) -> Vec<FoundProblem> {
    let mut all = BTreeMap::new();
    for part in parts {
        let key = (part.shown.id.clone(), part.shown.acknowledged_by.is_some());
        add_to(&mut all, key, part);
    }
    let mut all: Vec<FoundProblem> = all.into_values().collect();
    for problem in &mut all {
        problem.shown.detail = problem.detail();
    }
    all.sort_by_key(|FoundProblem { shown, .. }| {
        (
            shown.acknowledged_by.is_some(),
            shown.object,
            Reverse(shown.count),
            shown.since,
        )
    });
    all
}

pub(super) fn add_to<K: Ord>(all: &mut BTreeMap<K, FoundProblem>, key: K, new: FoundProblem) {
    match all.get_mut(&key) {
        Some(known) => known.absorb(new),
        None => drop(all.insert(key, new)),
    }
}
