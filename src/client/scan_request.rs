//! Client method for requesting a scan of an external scheduler's jobs. It returns the same errors as [`Client::call`].

use super::{Answer, Call, Client, Error, segment};

impl Client {
    /// Tells the server that an external scheduler's jobs have changed, so that it schedules a scan. `queue` is the
    /// queue of that scheduler's worker.
    pub async fn request_scan(&self, queue: &str) -> Result<Answer<()>, Error> {
        let path = format!("/v1/queues/{}/scans:request", segment(queue));
        self.call(Call::repeatable_post(path)).await
    }
}
