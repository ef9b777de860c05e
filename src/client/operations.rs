//! Calls on operations.

use super::{Answer, Client, Error, Method, V1, segment};
use punctual_wire::v1::{Backfill, Operation};
use punctual_wire::{Page, SteerOperation};

use super::lists::paged;

/// Where an operation is steered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steer {
    /// It stops until it is resumed.
    Pause,
    /// It goes on.
    Resume,
    /// It ends; what was done stays done.
    Abort,
}

impl V1<'_> {
    /// Begins an operation on the work of this client's tenant, unless the body names another. With `dry_run` the answer only says how
    /// much matches, and shows the first of it. `body` is a [`punctual_wire::CreateOperation`] or JSON of that form.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request` with the place of each mistake; 429 `quota_exceeded`.
    pub async fn create_operation<B: serde::Serialize + ?Sized + Sync>(
        self,
        body: &B,
        dry_run: bool,
    ) -> Result<Answer<Operation>, Error> {
        let call = Client::with_body(Method::Post, "/v1/operations".into(), body)?;
        self.client
            .call(call.query("dry_run", dry_run.then_some(true)))
            .await
    }

    /// Runs the nominal times of a past range of a schedule, as an operation.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `schedule_not_found`; 422 `invalid_request`.
    pub async fn backfill_schedule(
        self,
        schedule: &str,
        body: &Backfill,
        dry_run: bool,
    ) -> Result<Answer<Operation>, Error> {
        let path = self
            .client
            .tenant_path(&format!("schedules/{}:backfill", segment(schedule)));
        let call = Client::with_body(Method::Post, path, body)?;
        self.client
            .call(call.query("dry_run", dry_run.then_some(true)))
            .await
    }

    /// [`V1::backfill_schedule`] for the times that have not succeeded and are not open.
    ///
    /// # Errors
    /// As there; also 422 `invalid_request` if the range reaches back beyond the retention of successful executions.
    pub async fn backfill_gaps(
        self,
        schedule: &str,
        body: &Backfill,
        dry_run: bool,
    ) -> Result<Answer<Operation>, Error> {
        let path = self
            .client
            .tenant_path(&format!("schedules/{}:backfill", segment(schedule)));
        let call = Client::with_body(Method::Post, path, body)?.query("skip_succeeded", Some(true));
        self.client
            .call(call.query("dry_run", dry_run.then_some(true)))
            .await
    }

    /// An operation with its progress.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `operation_not_found`.
    pub async fn get_operation(self, operation: &str) -> Result<Answer<Operation>, Error> {
        self.client
            .read(format!("/v1/operations/{}", segment(operation)))
            .await
    }

    /// One page of the operations of this client's tenant, newest first.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_operations(
        self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Operation>>, Error> {
        let call = paged("/v1/operations", page_size, cursor);
        self.client
            .call(call.query("tenant", Some(self.client.tenant())))
            .await
    }

    /// Pauses, resumes or aborts an operation.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `operation_not_found`; 409 `operation_ended`.
    pub async fn steer_operation(
        self,
        operation: &str,
        to: Steer,
        body: &SteerOperation,
    ) -> Result<Answer<Operation>, Error> {
        let verb = match to {
            Steer::Pause => "pause",
            Steer::Resume => "resume",
            Steer::Abort => "abort",
        };
        let path = format!("/v1/operations/{}:{verb}", segment(operation));
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }
}
