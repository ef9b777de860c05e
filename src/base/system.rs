//! The names under which the control plane does its own work. Callers: apply, `api`, workers of providers.

/// Owns the executions of steps and scans. It is created with the first provider.
pub const TENANT: &str = "sys";
/// Kind of a step.
pub const STEP: &str = "sys.step";
/// Kind of a scan.
pub const SCAN: &str = "sys.scan";
/// In front of a provider's name in that of its queue.
pub const QUEUE_PREFIX: &str = "sys.provider.";

/// The queue of a provider. The schedule of its scans has the same name.
#[must_use]
pub fn queue(provider: &str) -> String {
    format!("{QUEUE_PREFIX}{provider}")
}
