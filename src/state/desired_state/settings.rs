//! Lists the optional settings of resources, such as a queue's circuit breaker. Each has its own
//! endpoint, and a manifest manages it only while the manifest's `spec` contains its field.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;

use punctual_model::control::ResourceKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    Brake,
    DeadLetterLimit,
    LogLimit,
    IndexedLabels,
}

impl Setting {
    /// The settings that a resource of this kind can have.
    #[must_use]
    pub const fn of(kind: ResourceKind) -> &'static [Self] {
        match kind {
            ResourceKind::Queue => &[Self::Brake, Self::DeadLetterLimit, Self::LogLimit],
            ResourceKind::Tenant => &[Self::IndexedLabels],
            ResourceKind::ConcurrencyKey | ResourceKind::JobKind => &[Self::Brake],
            _ => &[],
        }
    }

    /// The setting's field in a manifest's `spec`.
    #[must_use]
    pub const fn field(self) -> &'static str {
        match self {
            Self::Brake => "brake",
            Self::DeadLetterLimit => "dead_letter_limit",
            Self::LogLimit => "log_limit",
            Self::IndexedLabels => "indexed_labels",
        }
    }

    /// Returns the optional settings whose fields appear in `spec`, a manifest's JSON. The manifest manages only those.
    #[must_use]
    pub fn managed_by(kind: ResourceKind, spec: &str) -> Vec<Self> {
        let mut settings = Self::of(kind).to_vec();
        if !settings.is_empty() {
            let fields: BTreeMap<String, IgnoredAny> =
                serde_json::from_str(spec).unwrap_or_default();
            settings.retain(|setting| fields.contains_key(setting.field()));
        }
        settings
    }
}
