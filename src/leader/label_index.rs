//! Paces the background scans that build and drop label indexes.
//!
//! The position of each scan is replicated, so a new leader continues it. One step is under way at a time, and tenants
//! take turns.

use std::time::Duration;

use punctual_base::ids::TenantNo;
use punctual_model::label_index::{AdvanceLabelIndex, LabelIndex};
use punctual_state::memory::MemoryState;
use tokio::time::Instant;

/// Pause between steps, which leaves most of the log's throughput to other work.
const BETWEEN_STEPS: Duration = Duration::from_millis(10);
/// How often to check for indexing work while idle. Also the delay before repeating a step that made no progress.
const IDLE: Duration = Duration::from_secs(1);

/// Decides when to propose the next step, and for which tenant.
#[derive(Debug, Default)]
pub(crate) struct LabelIndexer {
    next_check: Option<Instant>,
    /// The last step: its tenant, that tenant's index before the step, and when it was proposed.
    last: Option<(TenantNo, LabelIndex, Instant)>,
}

impl LabelIndexer {
    pub(crate) const fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.next_check.is_none_or(|at| at <= now)
    }

    /// The step to propose now, if any.
    pub(crate) fn step(&mut self, memory: &MemoryState, now: Instant) -> Option<AdvanceLabelIndex> {
        self.next_check = Some(now + BETWEEN_STEPS);
        if let Some((tenant, before, at)) = &self.last
            && memory
                .tenants
                .get(tenant)
                .is_some_and(|row| row.label_index.as_ref() == Some(before))
            && now < *at + IDLE
        {
            return None;
        }
        let previous = self.last.take().map(|(tenant, ..)| tenant);
        let changing = memory
            .tenants
            .iter()
            .filter_map(|(no, row)| Some((no, row.label_index.as_ref()?)))
            .filter(|(_, index)| index.is_changing());
        let Some((tenant, index)) = changing.min_by_key(|(no, _)| (Some(**no) <= previous, **no))
        else {
            self.next_check = Some(now + IDLE);
            return None;
        };
        self.last = Some((*tenant, index.clone(), now));
        Some(AdvanceLabelIndex { tenant: *tenant })
    }
}
