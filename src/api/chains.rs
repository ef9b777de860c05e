//! Checks and orders the parents of chained schedules.
//!
//! Callers: the actions that save schedules, plans, and the endpoint that shows a chain. The state machine rejects cycles.

use std::collections::BTreeMap;

use crate::access::Rights;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::rule::RuleSpec;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::Reader;
use punctual_validate::issues::{At, Issues};
use punctual_validate::problem::Error;

/// The parents that a rule names, if any.
pub fn parents_of(rule: &RuleSpec) -> &[ScheduleId] {
    rule.parents().map_or(&[], |(parents, _)| parents)
}

/// A schedule, unless it does not exist or the caller cannot access its queue.
pub fn visible(
    reader: &Reader<'_>,
    rights: &Rights,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
    let found = reader.schedule(tenant, id)?;
    Ok(found.filter(|(row, _)| rights.reaches_work_in(reader, row.queue)))
}

/// Rejects a newly named parent that does not exist, unless `is_coming` says that the same request creates it. A parent that
/// the caller cannot access counts as missing, because its results would go to the caller's workers.
pub(crate) fn check_parents(
    (reader, rights): (&Reader<'_>, &Rights),
    tenant: TenantNo,
    (rule, former): (&RuleSpec, Option<&RuleSpec>),
    is_coming: impl Fn(&ScheduleId) -> bool,
) -> Result<(), Error> {
    let mut issues = Issues::default();
    let known = former.map(parents_of).unwrap_or_default();
    for (i, parent) in parents_of(rule).iter().enumerate() {
        let is_valid = known.contains(parent)
            || match reader.schedule(tenant, parent)? {
                Some((row, _)) => rights.reaches_work_in(reader, row.queue),
                None => is_coming(parent),
            };
        if !is_valid {
            note_missing(&mut issues, i, parent.as_str());
        }
    }
    issues.finish()
}

/// Notes that entry `index` of `after_schedules` names no schedule.
pub fn note_missing(issues: &mut Issues, index: usize, parent: &str) {
    let detail = format!(
        "the schedule {parent} does not exist in this tenant; create it first, or correct the name"
    );
    let list = At::Root.key("after_schedules");
    issues.add(&list.index(index), "schedule_not_found", detail);
}

/// The length of the longest path of parents above each key of `parents`. Parents that are not keys are ignored, and keys in
/// or below a cycle are left out.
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
