//! Maintains the label index as executions change, and builds or drops it for existing executions.
//!
//! An index entry is stored with its execution: in `live` while the execution is open, then in the same `history`
//! bucket, so both expire together. A rebuild visits open executions before the history. [`remove`] and [`add`] handle
//! executions that end during the rebuild.

use std::ops::ControlFlow;

use crate::admin::written;
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::history::{HistoryBucket, first_row, kept_range, past_its_tag};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::quotas;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::limits::INDEXED_LABELS;
use punctual_base::width;
use punctual_model::command::outcome::{Outcome, Quota, Written};
use punctual_model::execution::{Execution, FinalExecution};
use punctual_model::label_index::{AdvanceLabelIndex, LabelIndex, LabelState, PutIndexedLabels};
use punctual_model::retention::RetentionClass;
use punctual_store::keys::{self, HistoryKey};
use punctual_store::{Direction, Family, KeyRange, View, value};

/// Maximum number of executions that one indexing step visits.
pub(crate) const STEP_ROWS: usize = 120;
/// A step also ends after it has read this many bytes.
const STEP_BYTES: usize = 2 << 20;
/// Maximum number of labels in a tenant's index, including those still being dropped. It allows replacing all labels at
/// once.
pub(crate) const LISTED_MAX: u64 = 2 * INDEXED_LABELS.max;

/// Returns `execution`'s label index keys, for the labels whose indexing state passes `wanted`. `place` is its location
/// in the history, or `None` if it has not finished.
pub(crate) fn entries(
    state: &MemoryState,
    execution: &Execution,
    place: Option<HistoryBucket>,
    wanted: impl Fn(LabelState) -> bool,
) -> Vec<Vec<u8>> {
    let labels = &execution.template.labels;
    if labels.is_empty() {
        return Vec::new();
    }
    let row = state.tenants.get(&execution.tenant);
    let index = row.and_then(|row| row.label_index.as_ref());
    let listed = index.into_iter().flat_map(|index| &index.labels);
    let key = |name: &String| {
        let mut key = keys::label_prefix(place, execution.tenant, name, labels.get(name)?);
        key.extend_from_slice(execution.id.as_str().as_bytes());
        Some(key)
    };
    let listed = listed.filter(|(_, state)| wanted(**state));
    listed.filter_map(|(name, _)| key(name)).collect()
}

pub(crate) const fn family(place: Option<HistoryBucket>) -> Family {
    match place {
        None => Family::Live,
        Some(_) => Family::History,
    }
}

/// Adds index entries for an execution in the history bucket `place`, or for an open execution if `place` is `None`.
pub(crate) fn add(context: &mut Context<'_>, execution: &Execution, place: Option<HistoryBucket>) {
    let wanted = |state| state != LabelState::Dropping;
    for key in entries(context.state, execution, place, wanted) {
        context.txn.put(family(place), key, Vec::new());
    }
}

/// Removes an execution's index entries from the history bucket `place`, or from the live rows if `place` is `None`.
pub(crate) fn remove(
    context: &mut Context<'_>,
    execution: &Execution,
    place: Option<HistoryBucket>,
) {
    for key in entries(context.state, execution, place, |_| true) {
        context.delete(family(place), key);
    }
}

fn index_of(context: &Context<'_>, tenant: TenantNo) -> LabelIndex {
    let row = context.state.tenants.get(&tenant);
    row.and_then(|row| row.label_index.clone())
        .unwrap_or_default()
}

impl Apply for PutIndexedLabels {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let before = index_of(context, tenant).labels;
        let mut labels = before.clone();
        for (name, state) in &mut labels {
            if !self.labels.contains(name) {
                *state = LabelState::Dropping;
            }
        }
        for name in &self.labels {
            if labels.get(name) != Some(&LabelState::Ready) {
                labels.insert(name.clone(), LabelState::Building);
            }
        }
        let revision = context.revision();
        if labels == before {
            return Ok(written(Written::Unchanged, revision));
        }
        let others = width::to_u64(labels.len().saturating_sub(1));
        quotas::within(Quota::IndexedLabels, LISTED_MAX, others)?;
        if let Some(row) = context.tenant_mut(tenant) {
            // Restart the index rebuild, because the executions visited so far were indexed with the old set of labels.
            row.label_index = Some(LabelIndex {
                labels,
                ..LabelIndex::default()
            });
        }
        context.audit(tenant, "tenant.index_labels", self.tenant.to_string())?;
        Ok(written(Written::Updated, revision))
    }
}

impl Apply for AdvanceLabelIndex {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let mut index = index_of(context, self.tenant);
        if !index.is_changing() {
            return Ok(Outcome::Done);
        }
        let mut step = IndexingStep {
            tenant: self.tenant,
            cursor: std::mem::take(&mut index.cursor),
            rows: 0,
            bytes: 0,
        };
        if !index.in_history && step.visit_open(context)? {
            index.in_history = true;
            step.cursor.clear();
        }
        if index.in_history && step.visit_history(context)? {
            index
                .labels
                .retain(|_, state| *state != LabelState::Dropping);
            for state in index.labels.values_mut() {
                *state = LabelState::Ready;
            }
            index.in_history = false;
        } else {
            index.cursor = step.cursor;
        }
        if let Some(row) = context.tenant_mut(self.tenant) {
            row.label_index = Some(index);
        }
        Ok(Outcome::Done)
    }
}

/// One step of rebuilding a tenant's label index. Each `visit` method returns whether it reached the end of its range.
struct IndexingStep {
    tenant: TenantNo,
    cursor: Vec<u8>,
    rows: usize,
    bytes: usize,
}

impl IndexingStep {
    fn visit_open(&mut self, context: &mut Context<'_>) -> Result<bool, Fault> {
        let prefix = [&[keys::EXECUTION], self.tenant.0.to_be_bytes().as_slice()].concat();
        self.visit(context, &prefix, None)
    }

    /// Continues the index rebuild through the tenant's finished executions. It skips other tenants' rows and empty
    /// time buckets, with a few seeks for each non-empty bucket.
    fn visit_history(&mut self, context: &mut Context<'_>) -> Result<bool, Fault> {
        for class in RetentionClass::all() {
            let mut range = kept_range(&context.state.cluster, class);
            range.from = range.from.max(self.cursor.clone());
            while range.to.as_ref().is_none_or(|to| range.from < *to)
                && let Some((key, _)) = first_row(&context.txn, Family::History, &range)?
            {
                let found = HistoryKey::read(&key);
                let found = found.ok_or_else(|| {
                    Fault::corrupt("a stored key of the execution history is too short")
                })?;
                let prefix = keys::final_prefix(class, found.bucket, self.tenant);
                if !self.visit(context, &prefix, Some((class, found.bucket)))? {
                    return Ok(false);
                }
                let next = keys::history_bucket(class, found.bucket.saturating_add(1));
                range.from = next.max(past_its_tag(&key));
            }
        }
        Ok(true)
    }

    fn visit(
        &mut self,
        context: &mut Context<'_>,
        prefix: &[u8],
        place: Option<HistoryBucket>,
    ) -> Result<bool, Fault> {
        let mut range = KeyRange::prefix(prefix);
        range.from = range.from.max(self.cursor.clone());
        if range.to.as_ref().is_some_and(|to| range.from >= *to) {
            return Ok(true);
        }
        let (mut rows, mut is_complete) = (Vec::new(), true);
        let mut take = |key: &[u8], bytes: &[u8]| {
            if self.rows >= STEP_ROWS || self.bytes >= STEP_BYTES {
                (self.cursor, is_complete) = (key.to_vec(), false);
                return ControlFlow::Break(());
            }
            self.rows += 1;
            self.bytes += bytes.len();
            rows.push(bytes.to_vec());
            ControlFlow::Continue(())
        };
        let family = family(place);
        View::scan(&context.txn, family, &range, Direction::Forward, &mut take)?;
        for bytes in rows {
            let execution: Execution = match place {
                None => value::decode(&bytes)?,
                Some(_) => value::decode::<FinalExecution>(&bytes)?.execution,
            };
            let of = |wanted| entries(context.state, &execution, place, |state| state == wanted);
            let (added, dropped) = (of(LabelState::Building), of(LabelState::Dropping));
            for key in added {
                context.txn.put(family, key, Vec::new());
            }
            for key in dropped {
                context.delete(family, key);
            }
        }
        Ok(is_complete)
    }
}

#[cfg(test)]
mod tests;
