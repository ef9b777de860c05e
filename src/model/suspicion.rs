//! Defines which jobs may have crashed their worker (suspects), and which of them may share a worker process.
//!
//! All jobs of a crashed worker lose their leases together, and would be retried together until all are dead letters. Only
//! the attempt that decides a job's fate runs apart, so the many healthy jobs of a killed worker still retry in parallel.
//! That attempt still shares its process with jobs that are not suspects. If they are lost with it, any of them may be the
//! cause, so the job gets one more attempt with a process to itself before it counts as poison.

use serde::{Deserialize, Serialize};

use crate::execution::Execution;
use punctual_base::ids::WorkerId;

/// How strictly a suspect is kept apart from other jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Suspicion {
    /// The job's last attempt ended without a report from its worker.
    Suspect,
    /// The job has lost a lease, and another loss would make it a dead letter.
    LastChance,
    /// Replaces `LastChance` in a lease whose process has lost another lease.
    Inconclusive,
    /// The job has reached `max_lease_losses`, but its last loss was inconclusive.
    Isolated,
}

impl Suspicion {
    #[must_use]
    pub fn of(job: &Execution) -> Option<Self> {
        let is_last = job.lease_losses > 0 && job.ends_at_next_loss();
        job.is_suspect.then_some(match is_last {
            true if job.lease_losses_in_row >= job.template.retry.max_lease_losses => {
                Self::Isolated
            }
            true => Self::LastChance,
            false => Self::Suspect,
        })
    }

    /// Whether two jobs must run in different processes.
    #[must_use]
    pub fn separates(one: Option<Self>, other: Option<Self>) -> bool {
        match one.max(other) {
            None | Some(Self::Suspect) => false,
            Some(Self::LastChance | Self::Inconclusive) => one.min(other).is_some(),
            Some(Self::Isolated) => true,
        }
    }
}

/// Names a worker's process. The libraries run one worker for each pool of slots, with ids of the form
/// `HOST-PID-RANDOM[.BOOT]`. Any other id counts as a process of its own.
#[must_use]
pub fn process_of(worker: &WorkerId) -> &str {
    let generated = || {
        let (process, rest) = worker.as_str().rsplit_once('-')?;
        let (pid, random) = (process.rsplit_once('-')?.1, rest.split('.').next()?);
        let is_random = random.len() >= 6 && random.bytes().all(|it| it.is_ascii_hexdigit());
        (is_random && pid.parse::<u32>().is_ok()).then_some(process)
    };
    generated().unwrap_or(worker.as_str())
}
