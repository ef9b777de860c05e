//! Calls on brakes.

use serde::Serialize;

use super::lists::paged;
use super::{Answer, Client, Error, Method, segment};
use punctual_wire::{Brake, Page};

/// What a brake watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrakeOf<'a> {
    /// All work of a queue.
    Queue(&'a str),
    /// All work of a kind, in every queue.
    Kind(&'a str),
    /// All work with a concurrency key of the client's tenant.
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

    /// Sets a brake; `body` is a [`Brake`] or JSON of that form.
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

    /// Reads a brake; without one the mode is `off`.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `queue_not_found`.
    pub async fn get_brake(&self, of: BrakeOf<'_>) -> Result<Answer<Brake>, Error> {
        self.read(self.brake_path(of)).await
    }

    /// One page of the brakes that are not off.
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
