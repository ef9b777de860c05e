//! Defines the API type for the labels that a tenant indexes for fast searches.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The labels that a tenant indexes. Listing executions by `label=NAME=VALUE` uses the index of that label instead of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct IndexedLabels {
    /// Names of up to 4 labels. An empty list removes all of the tenant's indexes.
    pub labels: Vec<String>,
    /// The labels for which existing executions are still being indexed. Searches by these labels still scan.
    #[schema(read_only)]
    pub building: Vec<String>,
}

impl IndexedLabels {
    /// A request to index exactly these labels.
    #[must_use]
    pub const fn new(labels: Vec<String>) -> Self {
        Self {
            labels,
            building: Vec::new(),
        }
    }
}
