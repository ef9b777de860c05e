//! Matches jobs against the kinds, labels and tenants that a claim accepts.

use std::collections::BTreeSet;

use crate::Claim;
use crate::ready_queue::JobClass;

use punctual_base::ids::{Kind, TenantNo};
use punctual_model::execution::Labels;
use punctual_model::host;
use punctual_model::suspicion::Suspicion;

/// Selects the jobs that a worker accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimFilter {
    /// Job kinds that the worker can run. `None` means all.
    pub kinds: Option<BTreeSet<Kind>>,
    /// The worker's labels, which are matched against a job's `requires`.
    pub labels: Labels,
    /// Tenants whose jobs the worker may get. `None` means all.
    pub tenants: Option<BTreeSet<TenantNo>>,
    /// The strongest suspicion among the jobs that the worker's process holds.
    pub holds: Option<Suspicion>,
    /// Whether to pass over the jobs that need a process to themselves.
    pub skips_isolated: bool,
}

impl ClaimFilter {
    #[must_use]
    pub fn of(claim: &Claim) -> Self {
        let kinds = claim.kinds.as_ref();
        Self {
            kinds: kinds.map(|kinds| kinds.iter().cloned().collect()),
            labels: claim.labels.clone(),
            tenants: claim.tenants.clone(),
            holds: None,
            skips_isolated: false,
        }
    }

    /// Whether the worker can run a job with this kind and these required labels. A worker's label may list several
    /// values (`ann,bob`) or match all (`*`).
    #[must_use]
    pub fn admits(&self, kind: &Kind, requires: &Labels) -> bool {
        host::admits(self.kinds.as_ref(), &self.labels, kind, requires)
    }

    pub(super) fn admits_class(&self, class: &JobClass) -> bool {
        self.admits(&class.kind, &class.requires)
            && (self.holds.is_none() || !Suspicion::separates(self.holds, class.suspicion))
            && !(self.skips_isolated && class.suspicion == Some(Suspicion::Isolated))
    }
}
