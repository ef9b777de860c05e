//! Client methods for circuit breakers, which the API calls brakes.

use serde::Serialize;

use super::lists::paged;
use super::{Answer, Client, Error, Method, segment};
use punctual_wire::{Brake, Page};

/// The set of jobs that a circuit breaker watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrakeOf<'a> {
    /// All jobs in a queue.
    Queue(&'a str),
    /// All jobs of one kind, in every queue.
    Kind(&'a str),
    /// All jobs of the client's tenant that have this concurrency key.
    Key(&'a str),
}

impl Client {
    fn brake_path(&self, of: BrakeOf<'_>) -> String {
        match of {
            BrakeOf::Queue(name) => format!("/v1/queues/{}/brake", segment(name)),
            BrakeOf::Kind(name) => format!("/v1/kinds/{}/brake", segment(name)),
            BrakeOf::Key(name) => self.tenant_path(&format!("keys/{}/brake", segment(name))),
        }
    }

    /// Configures a circuit breaker. `body` is a [`Brake`] or JSON of that form.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request`; 404 `queue_not_found`.
    pub async fn put_brake<B: Serialize + ?Sized + Sync>(
        &self,
        of: BrakeOf<'_>,
        body: &B,
    ) -> Result<Answer<Brake>, Error> {
        self.call(Self::with_body(Method::Put, self.brake_path(of), body)?)
            .await
    }

    /// Reads a circuit breaker. If none is configured, the mode is `off`.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `queue_not_found`.
    pub async fn get_brake(&self, of: BrakeOf<'_>) -> Result<Answer<Brake>, Error> {
        self.read(self.brake_path(of)).await
    }

    /// Lists one page of the circuit breakers whose mode is not `off`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_brakes(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Brake>>, Error> {
        self.call(paged("/v1/brakes", page_size, cursor)).await
    }
}
