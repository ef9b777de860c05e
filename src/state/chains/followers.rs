//! Maintains the index from each parent schedule to the schedules that run after it, and checks new rules for cycles
//! and quotas.
//!
//! Invariants:
//! 1. A schedule is listed under each parent in its rule, whether or not that parent exists.
//! 2. There are no cycles.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::context::Context;
use crate::memory::MemoryState;
use crate::quotas::{has_shares, within, within_share};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::limits::{FOLLOWED_SCHEDULES, FOLLOWERS};
use punctual_base::rule::RuleSpec;
use punctual_base::width;
use punctual_model::chain::Followers;
use punctual_model::command::outcome::{Quota, Refusal};
use punctual_model::schedule::Schedule;
use punctual_store::{Family, keys};

impl MemoryState {
    /// The schedules that run after `parent`, by name.
    #[must_use]
    pub fn followers_of(&self, tenant: TenantNo, parent: &ScheduleId) -> Vec<ScheduleId> {
        let row = self.followers.get(&(tenant, parent.clone()));
        row.map(|row| row.schedules.iter().cloned().collect())
            .unwrap_or_default()
    }
}

/// Checks that giving `rule` to the schedule `id` creates no cycle and exceeds no quota.
///
/// # Errors
/// [`Refusal::ScheduleCycle`] or [`Refusal::QuotaExceeded`].
pub(crate) fn check(
    state: &MemoryState,
    tenant: TenantNo,
    id: &ScheduleId,
    rule: &RuleSpec,
) -> Result<(), Refusal> {
    let parents = rule.parent_ids();
    if parents.is_empty() {
        return Ok(());
    }
    if let Some(path) = cycle(state, tenant, id, parents) {
        return Err(Refusal::ScheduleCycle { path });
    }
    let mut new_rows = 0;
    for parent in parents {
        match state.followers.get(&(tenant, parent.clone())) {
            Some(row) if row.schedules.contains(id) => {}
            Some(row) => within(
                Quota::Followers,
                FOLLOWERS.max,
                width::to_u64(row.schedules.len()),
            )?,
            None => new_rows += 1,
        }
    }
    if new_rows == 0 {
        return Ok(());
    }
    let (quota, limit) = (Quota::FollowedSchedules, FOLLOWED_SCHEDULES.max);
    let total = width::to_u64(state.followers.len()) + new_rows - 1;
    // Skip the slow per-tenant count below half of the limit, where no tenant can exceed its share.
    if total < limit / 2 || !has_shares(state) {
        return within(quota, limit, total);
    }
    let others = width::to_u64(
        state
            .followers
            .keys()
            .filter(|(no, _)| *no != tenant)
            .count(),
    );
    within_share(quota, limit, total - others, others)
}

/// Returns the shortest cycle that would result if schedule `id` ran after `parents`, if there is one.
fn cycle(
    state: &MemoryState,
    tenant: TenantNo,
    id: &ScheduleId,
    parents: &[ScheduleId],
) -> Option<Vec<ScheduleId>> {
    let mut reached_from: BTreeMap<ScheduleId, ScheduleId> = BTreeMap::new();
    let mut queue = VecDeque::from([id.clone()]);
    while let Some(next) = queue.pop_front() {
        if parents.contains(&next) {
            let upwards = std::iter::successors(Some(&next), |one| reached_from.get(*one));
            return Some(std::iter::once(id).chain(upwards).cloned().collect());
        }
        for follower in state.followers_of(tenant, &next) {
            if !reached_from.contains_key(&follower) {
                reached_from.insert(follower.clone(), next.clone());
                queue.push_back(follower);
            }
        }
    }
    None
}

/// Adds a schedule to the follower list of each of its parents.
///
/// # Errors
/// A [`Fault`] if a row cannot be encoded.
pub(crate) fn add(context: &mut Context<'_>, schedule: &Schedule) -> Result<(), Fault> {
    change(context, schedule, |listed| {
        listed.insert(schedule.id.clone())
    })
}

/// Removes a schedule from the follower list of each of its parents.
///
/// # Errors
/// A [`Fault`] if a row cannot be encoded.
pub(crate) fn remove(context: &mut Context<'_>, schedule: &Schedule) -> Result<(), Fault> {
    change(context, schedule, |listed| listed.remove(&schedule.id))
}

fn change(
    context: &mut Context<'_>,
    schedule: &Schedule,
    edit: impl Fn(&mut BTreeSet<ScheduleId>) -> bool,
) -> Result<(), Fault> {
    let tenant = schedule.tenant;
    for parent in schedule.spec.rule.parent_ids() {
        let (name, key) = ((tenant, parent.clone()), keys::followers(tenant, parent));
        let mut row = context
            .state
            .followers
            .remove(&name)
            .unwrap_or_else(|| Followers {
                tenant,
                parent: parent.clone(),
                schedules: BTreeSet::new(),
            });
        edit(&mut row.schedules);
        if row.schedules.is_empty() {
            context.delete(Family::Meta, key);
        } else {
            context.put(Family::Meta, key, &row)?;
            context.state.followers.insert(name, row);
        }
    }
    Ok(())
}
