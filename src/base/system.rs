//! Defines the tenant, job kinds and queue names that the control plane uses for its own jobs.

/// The tenant that owns the control plane's step and scan jobs. It is created with the first provider.
pub const TENANT: &str = "sys";
/// Job kind that runs one step of a change at a provider.
pub const STEP: &str = "sys.step";
/// Job kind that scans a provider's jobs.
pub const SCAN: &str = "sys.scan";
/// Prefix of each provider's queue name.
pub const QUEUE_PREFIX: &str = "sys.provider.";

/// The queue of a provider. The schedule of its scans has the same name.
#[must_use]
pub fn queue(provider: &str) -> String {
    format!("{QUEUE_PREFIX}{provider}")
}
