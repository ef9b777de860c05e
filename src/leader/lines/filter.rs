//! Which work a claim asks for.

use std::collections::BTreeSet;

use crate::Claim;

use punctual_base::ids::{Kind, TenantNo};
use punctual_model::execution::Labels;
use punctual_model::host;

/// What a worker takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Filter {
    /// Handlers it has; `None`: all.
    pub kinds: Option<BTreeSet<Kind>>,
    /// What it shows to `requires`.
    pub labels: Labels,
    /// Tenants whose work it may get; `None`: all.
    pub tenants: Option<BTreeSet<TenantNo>>,
}

impl Filter {
    /// What a claim asks for.
    #[must_use]
    pub fn of(claim: &Claim) -> Self {
        let kinds = claim.kinds.as_ref();
        Self {
            kinds: kinds.map(|kinds| kinds.iter().cloned().collect()),
            labels: claim.labels.clone(),
            tenants: claim.tenants.clone(),
        }
    }

    /// Whether the worker may take work of this kind that requires these labels. It may show several values (`ann,bob`) or all (`*`).
    #[must_use]
    pub fn admits(&self, kind: &Kind, requires: &Labels) -> bool {
        host::admits((self.kinds.as_ref(), &self.labels), kind, requires)
    }
}
