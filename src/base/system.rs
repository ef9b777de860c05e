//! Defines the tenant, job kinds and queue names of the internal jobs that manage external schedulers (providers).

/// The tenant that owns the internal jobs that update and scan external schedulers. It is created when the first such
/// scheduler is added.
pub const TENANT: &str = "sys";
/// Job kind that runs one step of changing a job in an external scheduler.
pub const STEP: &str = "sys.step";
/// Job kind that lists the jobs in an external scheduler.
pub const SCAN: &str = "sys.scan";
/// Name prefix of the queue that holds the internal jobs for one external scheduler.
pub const QUEUE_PREFIX: &str = "sys.provider.";

/// The name of the queue for an external scheduler's internal jobs. The schedule that scans that scheduler has the same
/// name.
#[must_use]
pub fn queue(provider: &str) -> String {
    format!("{QUEUE_PREFIX}{provider}")
}
