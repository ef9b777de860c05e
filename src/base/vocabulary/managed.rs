//! Defines the stored enum of managed resource kinds.
//!
//! The public [`super::ResourceKind`] cannot gain variants without breaking its users, so newer kinds exist only here.
//! The record format identifies types by name, so both enums have the same name.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ResourceKind as Released;
use super::words::{Values, words};

words! {
    /// The kind of object that a manifest describes.
    enum ResourceKind = Schedule {
        /// Weight and quotas of a tenant.
        Tenant: "Tenant",
        /// Limits of a queue.
        Queue: "Queue",
        /// Dates on which schedules do not fire; named `tenant/name`.
        Calendar: "Calendar",
        /// A schedule; named `tenant/name`.
        Schedule: "Schedule",
        /// Rules for plans.
        Policy: "Policy",
        /// Another system that runs schedules.
        Provider: "Provider",
        /// A destination for notifications; named `tenant/name`.
        Channel: "Channel",
        /// Limits and circuit breaker of a concurrency key; named `tenant/key`.
        ConcurrencyKey: "ConcurrencyKey",
        /// Circuit breaker of all jobs of one kind.
        JobKind: "JobKind",
    }
}

impl ResourceKind {
    /// Converts to the public enum; `None` if that enum lacks this kind.
    #[must_use]
    pub fn released(self) -> Option<Released> {
        Released::from_word(self.as_str())
    }
}

impl From<Released> for ResourceKind {
    fn from(kind: Released) -> Self {
        match kind {
            Released::Tenant => Self::Tenant,
            Released::Queue => Self::Queue,
            Released::Calendar => Self::Calendar,
            Released::Schedule => Self::Schedule,
            Released::Policy => Self::Policy,
            Released::Provider => Self::Provider,
        }
    }
}
