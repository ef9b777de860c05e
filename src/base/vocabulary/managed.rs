//! The kinds of managed resources, as they are stored.
//!
//! The public [`super::ResourceKind`] is released and exhaustive, so newer kinds exist only here. Stored records contain the
//! type's name, so the two types share it.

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
        /// Named `tenant/name`.
        Schedule: "Schedule",
        /// Rules for plans.
        Policy: "Policy",
        /// Another system that runs schedules.
        Provider: "Provider",
        /// A destination for notifications; named `tenant/name`.
        Channel: "Channel",
    }
}

impl ResourceKind {
    /// The same kind in the public enum, if that has it.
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
