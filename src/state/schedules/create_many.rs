//! Creates many schedules with one command.

use std::collections::BTreeSet;

use super::put;
use crate::apply::{self, Apply, ApplyResult, split_rejection};
use crate::context::Context;
use crate::control;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{CreateSchedules, PutSchedule};
use punctual_model::command::{Expect, Idempotency};
use punctual_store::{Family, View as _, keys};

/// Number of names that are looked up together. Each may turn out to have a row with a large payload.
const LOOKED_UP_AT_ONCE: usize = 16;

impl Apply for CreateSchedules {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        if let Some(tenant) = self.tenant(rows.state) {
            for key in self.items().filter_map(|item| item.idempotency) {
                rows.idempotency(tenant, key);
            }
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let unused = count_unused_names(context, tenant, self)?;
        let (mut count, mut names) = (0, BTreeSet::new());
        'all: for group in &self.groups {
            let Some(first) = group.items.first() else {
                continue;
            };
            let mut put = PutSchedule {
                tenant: self.tenant.clone(),
                id: first.id.clone(),
                queue: group.queue.clone(),
                spec: group.spec.clone(),
                plan: first.plan,
                seen: None,
                expect: Expect::Absent,
                dropped: Vec::new(),
                kept: None,
                create_paused: self.create_paused,
                basis: group.basis,
            };
            for item in &group.items {
                (put.id, put.plan) = (item.id.clone(), item.plan);
                put.spec.template.payload.clone_from(&item.payload);
                put.spec.key.clone_from(&item.key);
                put.spec.rule.when = item.when.as_ref().unwrap_or(&group.spec.rule.when).clone();
                let is_new = names.len() < unused && names.insert(&item.id);
                if !is_new || !create(context, tenant, &put, item.idempotency)? {
                    break 'all;
                }
                count += 1;
            }
        }
        let revision = context.revision();
        Ok(Outcome::SchedulesCreated { count, revision })
    }
}

/// Counts the items before the first whose name belongs to a schedule or a managed resource.
fn count_unused_names(
    context: &Context<'_>,
    tenant: TenantNo,
    command: &CreateSchedules,
) -> Result<usize, Fault> {
    // Only plans create managed resources, and the first plan writes this row.
    let has_plans = context
        .txn
        .contains(Family::Live, &[keys::control::STATE])?;
    let items: Vec<_> = command.items().enumerate().collect();
    for some in items.chunks(LOOKED_UP_AT_ONCE) {
        let mut wanted = Vec::with_capacity(2 * some.len());
        for (at, item) in some {
            wanted.push((keys::schedule(tenant, &item.id), *at));
            if has_plans {
                wanted.push((
                    keys::control::resource(&control::schedule(&command.tenant, &item.id)),
                    *at,
                ));
            }
        }
        wanted.sort_unstable();
        wanted.dedup_by(|a, b| a.0 == b.0);
        let keys: Vec<&[u8]> = wanted.iter().map(|(key, _)| key.as_slice()).collect();
        let rows = context.txn.rows(Family::Live, &keys)?;
        let used = rows.iter().zip(&wanted).filter(|(row, _)| row.is_some());
        if let Some(first) = used.map(|(_, (_, at))| *at).min() {
            return Ok(first);
        }
    }
    Ok(items.len())
}

/// Returns whether the schedule was created. If not, nothing has changed.
fn create(
    context: &mut Context<'_>,
    tenant: TenantNo,
    put: &PutSchedule,
    key: Option<Idempotency>,
) -> Result<bool, Fault> {
    if let Some(key) = key
        && apply::stored_outcome(context, tenant, key)?.is_some()
    {
        return Ok(false);
    }
    let result = split_rejection(put::write(context, tenant, put, None))?;
    if let (Ok(outcome), Some(key)) = (&result, key) {
        apply::store_outcome(context, tenant, key, outcome)?;
    }
    Ok(result.is_ok())
}
