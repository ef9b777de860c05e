//! Defines label indexes, which let a tenant search its executions by a chosen label without scanning them all.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use punctual_base::ids::{TenantId, TenantNo};

/// A tenant's indexed labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelIndex {
    /// The state of each index, by label name.
    pub labels: BTreeMap<String, LabelState>,
    /// Whether the pass over existing executions has finished the open ones and reached history.
    pub in_history: bool,
    /// The key at which the pass over existing executions continues; empty at the start of the open executions and of
    /// history.
    pub cursor: Vec<u8>,
}

impl LabelIndex {
    /// Whether a pass over the existing executions is under way.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        self.labels
            .values()
            .any(|state| *state != LabelState::Ready)
    }
}

/// How much of one label's index exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LabelState {
    /// New executions are indexed, and a pass is adding the older ones. Searches still scan.
    Building,
    /// Every execution with the label is indexed.
    Ready,
    /// A pass is removing the entries.
    Dropping,
}

/// Replaces the set of labels that a tenant indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutIndexedLabels {
    pub tenant: TenantId,
    pub labels: BTreeSet<String>,
}

/// Takes one step of the pass that builds and drops a tenant's label indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceLabelIndex {
    pub tenant: TenantNo,
}
