//! Supports manifests of kinds that cannot be added to the public enum [`ResourceKind`](crate::ResourceKind) without
//! breaking its users.
//!
//! Such a manifest has no `kind`, and its name starts with the kind: `Channel/billing/ops`. Older clients can read that
//! form. Files and requests may also use `kind: Channel` with the plain name.

use serde::Deserialize;

use crate::{DriftClass, Json, Manifest};
use punctual_base::vocabulary::managed::ResourceKind;

impl Manifest {
    /// An empty manifest for a resource of any kind.
    #[doc(hidden)]
    #[must_use]
    pub fn of(kind: ResourceKind, name: &str) -> Self {
        Self {
            kind: kind.released(),
            name: match kind.released() {
                Some(_) => name.to_owned(),
                None => format!("{}/{name}", kind.as_str()),
            },
            ..Self::default()
        }
    }

    /// The kind and name of the resource that the manifest describes; `None` if the kind is missing.
    #[doc(hidden)]
    #[must_use]
    pub fn resource(&self) -> Option<(ResourceKind, &str)> {
        if let Some(kind) = self.kind {
            return Some((kind.into(), &self.name));
        }
        let (word, name) = self.name.split_once('/')?;
        let kind = ResourceKind::from_word(word).filter(|kind| kind.released().is_none())?;
        Some((kind, name))
    }
}

/// The input form of a [`Manifest`], whose `kind` also accepts the newer resource kinds.
#[derive(Default, Deserialize)]
#[serde(default, rename = "Manifest")]
pub(crate) struct Written {
    kind: Option<ResourceKind>,
    name: String,
    spec: Json,
    provider: Option<String>,
    class: Option<String>,
    region: Option<String>,
    protect: Option<bool>,
    orphan: Option<bool>,
    expected_version: Option<u64>,
    external_name: Option<String>,
    disabled: Option<bool>,
    drift: Option<DriftClass>,
    ignore_fields: Option<Vec<String>>,
}

impl From<Written> for Manifest {
    fn from(written: Written) -> Self {
        Self {
            kind: written.kind.and_then(ResourceKind::released),
            name: match written.kind {
                Some(kind) => Self::of(kind, &written.name).name,
                None => written.name,
            },
            spec: written.spec,
            provider: written.provider,
            class: written.class,
            region: written.region,
            protect: written.protect,
            orphan: written.orphan,
            expected_version: written.expected_version,
            external_name: written.external_name,
            disabled: written.disabled,
            drift: written.drift,
            ignore_fields: written.ignore_fields,
        }
    }
}
