//! The calls of a provider's worker. They may be repeated, and fail as [`Client::call`](crate::Client::call) does.

use super::{Answer, Call, Error, V1, segment};
use punctual_wire::v1::{ScanReport, StepReport};
use punctual_wire::{ScanAnswer, StepAnswer};

impl V1<'_> {
    /// Says what was observed for a step. The answer allows one call to the provider, or ends the lease.
    pub async fn report_step(
        self,
        queue: &str,
        body: &StepReport,
    ) -> Result<Answer<StepAnswer>, Error> {
        let path = format!("/v1/queues/{}/steps:report", segment(queue));
        self.client
            .call(Call::repeatable_post(path).json(body)?)
            .await
    }

    /// Hands over every job of the provider, and ends the lease of the scan.
    pub async fn report_scan(
        self,
        queue: &str,
        body: &ScanReport,
    ) -> Result<Answer<ScanAnswer>, Error> {
        let path = format!("/v1/queues/{}/scans:report", segment(queue));
        self.client
            .call(Call::repeatable_post(path).json(body)?)
            .await
    }
}
