//! Defines the flag that limits how long a submitted job runs.

use clap::Args;

use crate::flags::request_body::Body;

#[derive(Debug, Args)]
pub(crate) struct TimeLimitArgs {
    /// Time limit for one attempt.
    #[arg(long, value_name = "DURATION")]
    attempt_timeout: Option<String>,
}

impl TimeLimitArgs {
    pub(crate) fn apply_to(self, body: &mut Body) {
        body.set_in("timeouts", "attempt", self.attempt_timeout);
    }
}
