//! Checks and orders the parents of chained schedules. A parent is a schedule that another one runs after. The state
//! machine rejects cycles.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::Api;
use crate::access::CallerPermissions;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::limits::CHAIN_REACH;
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::StateReader;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{Span, Warning};

/// A schedule with several parent schedules gets a warning if their times never match. The check tries at most this
/// many times of the first parent.
const TIMES_COMPARED: usize = 400;

/// Reads a schedule. Returns `None` if it does not exist, or if the caller cannot access its queue.
pub fn visible(
    reader: &StateReader<'_>,
    rights: &CallerPermissions,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
    let found = reader.schedule(tenant, id)?;
    Ok(found.filter(|(row, _)| rights.allows_work_in(reader, row.queue)))
}

/// Rejects a newly named parent that does not exist, unless `is_coming` says that the same request creates it. A parent that
/// the caller cannot access counts as missing, because its results would go to the caller's workers.
pub(crate) fn check_parents(
    reader: &StateReader<'_>,
    rights: &CallerPermissions,
    tenant: TenantNo,
    rule: &RuleSpec,
    former: Option<&RuleSpec>,
    is_coming: impl Fn(&ScheduleId) -> bool,
) -> Result<(), Error> {
    let mut issues = ValidationErrors::default();
    let known = former.map(RuleSpec::parent_ids).unwrap_or_default();
    for (i, parent) in rule.parent_ids().iter().enumerate() {
        let is_valid = known.contains(parent)
            || match reader.schedule(tenant, parent)? {
                Some((row, _)) => rights.allows_work_in(reader, row.queue),
                None => is_coming(parent),
            };
        if !is_valid {
            note_missing(&mut issues, i, parent.as_str());
        }
    }
    issues.finish()?;
    let is_unchanged = former.is_some_and(|former| former.when == rule.when);
    match rule.includes_upstream() && !is_unchanged {
        true => check_ancestors(reader, rights, tenant, rule),
        false => Ok(()),
    }
}

/// Rejects `include_upstream` if the caller cannot access an ancestor schedule, because the caller's workers would see
/// that schedule's failures.
fn check_ancestors(
    reader: &StateReader<'_>,
    rights: &CallerPermissions,
    tenant: TenantNo,
    rule: &RuleSpec,
) -> Result<(), Error> {
    let mut left = VecDeque::from(rule.parent_ids().to_vec());
    let mut seen = BTreeSet::new();
    while let Some(id) = left
        .pop_front()
        .filter(|_| seen.len() < CHAIN_REACH.longest())
    {
        let found = reader.schedule(tenant, &id)?;
        let Some((row, _)) = found.filter(|_| seen.insert(id)) else {
            continue;
        };
        if !rights.allows_work_in(reader, row.queue) {
            let detail = "include_upstream covers a schedule in a queue that the token cannot access; use a token for all \
                          queues of the chain";
            return Err(Error::new(Code::QueueNotAllowed, detail));
        }
        left.extend(row.spec.rule.parent_ids().iter().cloned());
    }
    Ok(())
}

/// Adds a validation error: entry `index` of `after_schedules` names no schedule.
pub fn note_missing(issues: &mut ValidationErrors, index: usize, parent: &str) {
    let detail = format!(
        "the schedule {parent} does not exist in this tenant; create it first, or correct the name"
    );
    let list = FieldPath::Root.key("after_schedules");
    issues.add(&list.index(index), "schedule_not_found", detail);
}

/// The compiled rule that determines a schedule's times; for a chained schedule, an ancestor's rule. Returns `None` if
/// the token cannot access the schedule. Must not be called with the state lock held.
pub fn times_of(
    api: &Api,
    rights: &CallerPermissions,
    tenant: &TenantId,
    id: &ScheduleId,
) -> Option<CompiledRule> {
    let reader = api.replica.read();
    let no = *reader.tenant_numbers.get(tenant)?;
    visible(&reader, rights, no, id).ok()??;
    let (source, status) = reader.time_source(no, id).ok()??;
    let calendars = Arc::clone(&reader.calendar_data);
    drop(reader);
    api.compiler
        .stored(&calendars, tenant, &source, status.basis)
        .ok()
}

/// A warning if the parents in `rule` share no upcoming time, so that every run would be skipped. `times` gives the rule of a
/// parent, if it is known.
pub fn mismatch_warning(
    rule: &RuleSpec,
    now: Timestamp,
    times: impl Fn(&ScheduleId) -> Option<CompiledRule>,
) -> Option<Warning> {
    let [first, others @ ..] = rule.parent_ids() else {
        return None;
    };
    if others.is_empty() || rule.includes_upstream() {
        return None;
    }
    let (own, window) = (times(first)?, rule.parent_window(1));
    let is_apart = |other: &&ScheduleId| {
        times(other).is_some_and(|other| !times_match(&own, &other, window, now))
    };
    let other = others.iter().find(is_apart)?;
    let (near, fix) = match rule.parents_within() {
        Some(window) => (
            format!("within {} of each other", Span::from(window)),
            "raise",
        ),
        None => ("in common".to_owned(), "set"),
    };
    Some(Warning {
        code: "parents_never_meet".to_owned(),
        detail: format!(
            "the parents {first} and {other} have no upcoming times {near}, so the schedule would never run; give them the \
             same times, or {fix} parents_within"
        ),
    })
}

/// Whether `other` has a scheduled time within `window` of an upcoming time of `first`. Also `true` if that cannot be
/// determined.
fn times_match(first: &CompiledRule, other: &CompiledRule, window: Millis, now: Timestamp) -> bool {
    if first.after_end().or(other.after_end()).is_some() {
        return window > Millis::ZERO;
    }
    let earliest = |at: Timestamp| at.minus(window).minus(Millis(1));
    let mut after = now;
    for _ in 0..TIMES_COMPARED {
        let Some(own) = first.next(after) else {
            return after == now;
        };
        match other.next(earliest(own.nominal)) {
            Some(near) if near.nominal <= own.nominal.plus(window) => return true,
            Some(near) => after = earliest(near.nominal),
            None => break,
        }
    }
    false
}

/// Computes each schedule's depth in its chain: the length of its longest path of ancestors. `parents` maps each
/// schedule to its parents. Parents without their own entry are ignored, and schedules in or below a cycle are left
/// out.
pub fn depths<K: Ord>(parents: &BTreeMap<K, Vec<K>>) -> BTreeMap<&K, u32> {
    let mut children: BTreeMap<&K, Vec<&K>> = BTreeMap::new();
    let mut waiting = BTreeMap::new();
    let mut level = Vec::new();
    for (key, own) in parents {
        for parent in own.iter().filter(|parent| parents.contains_key(parent)) {
            children.entry(parent).or_default().push(key);
            *waiting.entry(key).or_insert(0_usize) += 1;
        }
        level.extend((!waiting.contains_key(key)).then_some(key));
    }
    let (mut depths, mut depth) = (BTreeMap::new(), 0);
    while !level.is_empty() {
        for key in std::mem::take(&mut level) {
            depths.insert(key, depth);
            for child in children.remove(key).unwrap_or_default() {
                let left = waiting.entry(child).or_insert(1);
                *left -= 1;
                level.extend((*left == 0).then_some(child));
            }
        }
        depth += 1;
    }
    depths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_is_the_longest_path_and_a_cycle_has_none() {
        let parents = BTreeMap::from([
            ("a", vec!["b", "d"]),
            ("b", vec!["d"]),
            ("d", vec!["elsewhere"]),
            ("x", vec!["y"]),
            ("y", vec!["x", "d"]),
        ]);
        let found: Vec<_> = depths(&parents).into_iter().collect();
        assert_eq!(found, [(&"a", 2), (&"b", 1), (&"d", 0)]);
    }
}
