//! Exposes the limits of the HTTP API, as `GET /v1/limits` returns them. The server and clients share one table. It is
//! defined in `base`, because the limits also apply to names, rules and stored values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use punctual_base::limits::*;

/// One limit, as returned by `GET /v1/limits`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Limit {
    /// The limit's name, such as `payload_bytes`.
    pub name: String,
    /// The smallest allowed value. `null` means zero.
    #[serde(default)]
    pub min: Option<u64>,
    /// Greatest allowed value.
    pub max: u64,
    /// The unit of `min` and `max`: `bytes`, `items`, `ms`, `characters`, `levels`, `thousandths` or `percent`.
    pub unit: String,
    /// What the limit applies to.
    pub description: String,
}

/// Response body of `GET /v1/limits`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Limits {
    /// All limits, sorted by name.
    pub limits: Vec<Limit>,
    /// Default values of omitted fields and parameters, keyed by `Type.field` or `query.parameter`.
    #[serde(default)]
    pub defaults: BTreeMap<String, crate::Json>,
}

/// Builds the response of `GET /v1/limits`.
#[must_use]
pub fn served(defaults: BTreeMap<String, crate::Json>) -> Limits {
    let mut limits: Vec<Limit> = TABLE
        .iter()
        .map(|bound| Limit {
            name: bound.name.to_ascii_lowercase(),
            min: (bound.min > 0).then_some(bound.min),
            max: bound.max,
            unit: bound.unit.to_owned(),
            description: bound.about.to_owned(),
        })
        .collect();
    limits.sort_by(|a, b| a.name.cmp(&b.name));
    Limits { limits, defaults }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_limits_match_the_api_contract() {
        let served = served(BTreeMap::new());
        let max = |name: &str| served.limits.iter().find(|l| l.name == name).map(|l| l.max);
        assert_eq!(max("payload_bytes"), Some(256 * 1024));
        assert_eq!(max("result_bytes"), Some(64 * 1024));
        assert_eq!(max("progress_bytes"), Some(16 * 1024));
        assert_eq!(max("body_bytes"), Some(8 * 1024 * 1024));
        assert_eq!(max("batch_items"), Some(1_000));
        assert_eq!(max("wait_ms"), Some(60_000));
        assert_eq!(max("lease_ms"), Some(86_400_000));
    }
}
