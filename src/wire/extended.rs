//! Response fields that were added to released types. Those types are exhaustive, so the additions stand beside them.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::Instant;

/// A released response type together with the fields that it gained. In JSON both are one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Extended<T, A> {
    /// The released fields.
    #[serde(flatten)]
    pub base: T,
    /// The added fields. They have their defaults if the server is older.
    #[serde(flatten)]
    pub added: A,
}

impl<T, A> Extended<T, A> {
    /// Joins the two.
    pub const fn new(base: T, added: A) -> Self {
        Self { base, added }
    }
}

/// Parses the object once for each part, because serde's `flatten` cannot read a type that contains a [`Json`](crate::Json).
impl<'de, T: DeserializeOwned, A: DeserializeOwned> Deserialize<'de> for Extended<T, A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Box::<RawValue>::deserialize(deserializer)?;
        Ok(Self {
            base: serde_json::from_str(object.get()).map_err(D::Error::custom)?,
            added: serde_json::from_str(object.get()).map_err(D::Error::custom)?,
        })
    }
}

/// Fields added to [`AuditRecord`](crate::AuditRecord).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AuditRecordAdded {
    /// For `operation.create`: the bulk operation's action and filter, such as `replay kind="mail"`. Otherwise `null`.
    pub filter: Option<String>,
    /// The provider's error, or the fields that a write replaced. `null` if the token cannot read payloads.
    pub detail: Option<String>,
}

/// Fields added to [`QueueStats`](crate::QueueStats).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueStatsAdded {
    /// The queue's dead letter limit, and how many dead letters the server removed.
    pub dead_letters: DeadLetterStats,
}

/// A queue's dead letter limit, and how many dead letters of all tenants the server removed from the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeadLetterStats {
    /// Maximum number of dead letters that each tenant keeps in the queue. `null`: no limit.
    pub max: Option<u64>,
    /// Dead letters removed because their retention ended.
    pub expired: u64,
    /// Dead letters removed because of `max`.
    pub dropped: u64,
    /// When the server last removed one for either reason.
    pub last_removed_at: Option<Instant>,
}
