//! Prints the outcome of each job for the workers that start no local process, which are the HTTP and Kubernetes
//! workers.

use std::sync::Arc;

use crate::worker::run::JobReporter;
use punctual_client::worker::{Handler, Outcome, Work};

pub(super) struct Reporting<H> {
    pub(super) handler: Arc<H>,
    reporter: JobReporter,
}

impl<H> Reporting<H> {
    pub(super) fn new(handler: H, reporter: JobReporter) -> Self {
        let handler = Arc::new(handler);
        Self { handler, reporter }
    }
}

impl<H: Handler> Handler for Reporting<H> {
    async fn run(&self, work: Work) -> Outcome {
        let began = tokio::time::Instant::now();
        let outcome = self.handler.run(work.clone()).await;
        let ending = match &outcome {
            Outcome::Success { .. } => "succeeded",
            Outcome::Failure { error, .. } => error.message.as_deref().unwrap_or("failed"),
            Outcome::Release { reason, .. } => reason,
        };
        self.reporter.print_end(&work, ending, began.elapsed());
        outcome
    }
}
