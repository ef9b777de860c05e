//! Defines label indexes, which let a tenant search its executions by a chosen label without scanning them all.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use punctual_base::ids::{TenantId, TenantNo};

/// A tenant's indexed labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelIndex {
    /// The state of each index, by label name.
    pub labels: BTreeMap<String, LabelState>,
    /// Whether the background scan that updates the indexes is done with unfinished executions and has reached finished
    /// ones.
    pub in_history: bool,
    /// The storage key at which the background scan that updates the indexes continues. Empty when it starts on
    /// unfinished executions, and again when it starts on finished ones.
    pub cursor: Vec<u8>,
}

impl LabelIndex {
    /// Whether any label's index is still being built or removed.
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
    /// New executions are indexed, and older ones are being added in the background. Searches do not use the index yet.
    Building,
    /// Every execution with the label is indexed.
    Ready,
    /// The label is no longer indexed, and its index entries are being removed in the background.
    Dropping,
}

/// Replaces the set of labels that a tenant indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutIndexedLabels {
    pub tenant: TenantId,
    pub labels: BTreeSet<String>,
}

/// Runs the next step of the background scan that builds and removes a tenant's label indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceLabelIndex {
    pub tenant: TenantNo,
}
