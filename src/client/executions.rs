//! Calls on executions.

use std::time::Duration;

use serde::Serialize;

use super::{Answer, Call, Client, Error, Items, ListFilter, Method, V1, segment};
use punctual_wire::v1::{DeadLetterResults, Execution, SubmitBatchResult};
use punctual_wire::{
    Cancel, CancelResult, DeadLetterChoice, DeadLetterGroups, Explanation, Instant, Page, Replay,
    Reschedule, RetryNow,
};

/// Longest wait that one read asks for; longer waits are several reads.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Which executions a list shows.
#[derive(Clone, Debug, Default)]
pub struct ExecutionFilter {
    /// Only executions of the schedule of this name.
    pub schedule: Option<String>,
    /// Only dead letters of this group.
    pub group: Option<String>,
    /// Only executions that this operation made.
    pub operation: Option<String>,
    /// Only executions that were due at or after this instant.
    pub due_from: Option<Instant>,
    /// Only executions that were due before this instant.
    pub due_to: Option<Instant>,
    /// Only executions that ended at or after this instant.
    pub finished_from: Option<Instant>,
    /// Only executions that ended before this instant.
    pub finished_to: Option<Instant>,
    /// Only ids that begin with this.
    pub prefix: Option<String>,
    /// What lists of schedules and of executions share.
    pub list: ListFilter,
}

impl Client {
    fn execution_path(&self, execution: &str, rest: &str) -> String {
        self.tenant_path(&format!("executions/{}{rest}", segment(execution)))
    }

    /// Submits one execution and answers only its id, which costs the server less.
    ///
    /// # Errors
    /// As [`V1::submit_execution`].
    pub async fn submit_for_id<B: Serialize + ?Sized + Sync>(
        &self,
        body: &B,
    ) -> Result<String, Error> {
        let call = Self::with_body(Method::Post, self.tenant_path("executions"), body)?;
        let made = self
            .v1()
            .submit(call.header("prefer", Some("return=minimal")))
            .await?;
        Ok(made.value.execution_id)
    }

    /// How many dead letters failed alike, and since when.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn group_dead_letters(&self) -> Result<Answer<DeadLetterGroups>, Error> {
        self.read(self.tenant_path("dead-letters/groups")).await
    }

    /// What an execution waits for.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`.
    pub async fn explain_execution(&self, execution: &str) -> Result<Answer<Explanation>, Error> {
        self.read(self.execution_path(execution, ":explain")).await
    }

    /// Asks for an execution to be cancelled. One that is leased goes on until its worker has been told, unless
    /// `body.mode` is `now`.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`.
    pub async fn cancel_execution(
        &self,
        execution: &str,
        body: &Cancel,
    ) -> Result<Answer<CancelResult>, Error> {
        let path = self.execution_path(execution, ":cancel");
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Deletes a final execution from history.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`; 409 `not_final` while it is open.
    pub async fn delete_execution(
        &self,
        execution: &str,
    ) -> Result<Answer<serde_json::Value>, Error> {
        self.call(Call::new(
            Method::Delete,
            self.execution_path(execution, ""),
        ))
        .await
    }
}

impl V1<'_> {
    /// Submits work; `body` is a [`punctual_wire::SubmitExecution`] or JSON of that form. With `dry_run` nothing
    /// changes, and the answer is what the write would answer.
    ///
    /// Concurrent submissions of a client and its clones share batch requests; a lone one is sent at once.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request` with the place of each mistake; 409 `id_conflict` or
    /// `unique_key_held`, with its holder in `blocker`; 429 `quota_exceeded`.
    pub async fn submit_execution<B: Serialize + ?Sized + Sync>(
        self,
        body: &B,
        dry_run: bool,
    ) -> Result<Answer<Execution>, Error> {
        let call = Client::with_body(Method::Post, self.client.tenant_path("executions"), body)?;
        match dry_run {
            true => self.client.call(call.query("dry_run", Some(true))).await,
            false => self.submit(call).await,
        }
    }

    async fn submit(self, mut call: Call) -> Result<Answer<Execution>, Error> {
        call.is_batchable = true;
        let made: Answer<Execution> = self.client.call(call).await?;
        let has_id = !made.value.execution_id.is_empty();
        made.require(has_id, "an execution id")
    }

    /// [`V1::submit_execution`] for a `body` with a unique key and no other `on_conflict` than `buffer_one`.
    /// It replaces the execution with its key that has not started, so the latest payload runs next.
    ///
    /// # Errors
    /// As [`V1::submit_execution`].
    pub async fn submit_latest<B: Serialize + ?Sized + Sync>(
        self,
        body: &B,
        dry_run: bool,
    ) -> Result<Answer<Execution>, Error> {
        let call = Client::with_body(Method::Post, self.client.tenant_path("executions"), body)?;
        let call = call.query("keep_latest", Some(true));
        self.client
            .call(call.query("dry_run", dry_run.then_some(true)))
            .await
    }

    /// Submits up to 1,000 executions. Each is accepted or refused on its own, and the answers are in the same order.
    ///
    /// # Errors
    /// [`Error::Problem`] when the batch as a whole is refused; a refused item says so in its own result.
    pub async fn submit_executions<B: Serialize + Sync>(
        self,
        items: &[B],
    ) -> Result<Answer<SubmitBatchResult>, Error> {
        let path = self.client.tenant_path("executions:batch");
        let call = Client::with_body(Method::Post, path, &Items { items })?;
        let results: Answer<SubmitBatchResult> = self.client.call(call).await?;
        let is_whole = results.value.items.len() == items.len();
        results.require(is_whole, "a result for each item")
    }

    /// Reads an execution with its attempts. With a `wait`, answers when the execution is final, or after that time
    /// as it is then.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`.
    pub async fn get_execution(
        self,
        execution: &str,
        wait: Duration,
    ) -> Result<Answer<Execution>, Error> {
        let wait = wait.min(WAIT_MAX);
        let wait_ms = Some(wait.as_millis()).filter(|ms| *ms > 0);
        let call = Call::new(Method::Get, self.client.execution_path(execution, ""))
            .query("wait_ms", wait_ms)
            .waiting(wait);
        self.client.call(call).await
    }

    /// One page of executions: open ones first, then final ones.
    ///
    /// # Errors
    /// [`Error::Problem`]: 400 `invalid_parameter` for a filter that is not known, `invalid_cursor` for a cursor of
    /// another list.
    pub async fn list_executions(
        self,
        filter: &ExecutionFilter,
    ) -> Result<Answer<Page<Execution>>, Error> {
        self.search_executions(filter, None).await
    }

    /// [`V1::list_executions`], limited to executions whose id, kind or schedule name contains this text, ignoring case.
    ///
    /// # Errors
    /// As [`V1::list_executions`].
    pub async fn search_executions(
        self,
        filter: &ExecutionFilter,
        contains: Option<&str>,
    ) -> Result<Answer<Page<Execution>>, Error> {
        let call = filter.list.ask(self.client.tenant_path("executions"));
        let call = call.query("contains", contains);
        let call = call.query("schedule", filter.schedule.as_deref());
        let call = call
            .query("due_from", filter.due_from)
            .query("due_to", filter.due_to)
            .query("finished_from", filter.finished_from)
            .query("finished_to", filter.finished_to)
            .query("prefix", filter.prefix.as_deref());
        let call = call.query("operation", filter.operation.as_deref());
        self.client
            .call(call.query("group", filter.group.as_deref()))
            .await
    }

    /// Runs a dead letter again, as a new execution. One that was replayed answers with that replay, unless `body.force`.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`; 409 `not_dead_lettered`.
    pub async fn replay_execution(
        self,
        execution: &str,
        body: &Replay,
    ) -> Result<Answer<Execution>, Error> {
        let path = self.client.execution_path(execution, ":replay");
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }

    /// Ends a backoff or delay early. An execution that may run already, or does, stays as it is.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`; 409 `already_final`.
    pub async fn retry_execution_now(
        self,
        execution: &str,
        body: &RetryNow,
    ) -> Result<Answer<Execution>, Error> {
        let path = self.client.execution_path(execution, ":retry_now");
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }

    /// Moves the due time of an execution, or its next attempt.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`; 409 `already_final` or `execution_leased`.
    pub async fn reschedule_execution(
        self,
        execution: &str,
        body: &Reschedule,
    ) -> Result<Answer<Execution>, Error> {
        let path = self.client.execution_path(execution, ":reschedule");
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }

    /// Deletes up to 1,000 dead letters, each on its own; the answers are in the same order.
    ///
    /// # Errors
    /// [`Error::Problem`] when the call as a whole is refused; an id that is no dead letter says so in its own result.
    pub async fn discard_dead_letters(
        self,
        body: &DeadLetterChoice,
    ) -> Result<Answer<DeadLetterResults>, Error> {
        let path = self.client.tenant_path("dead-letters:discard");
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }

    /// Runs dead letters again: by id, each with a result of its own, or by filter, as an operation.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request`.
    pub async fn replay_dead_letters(
        self,
        body: &DeadLetterChoice,
    ) -> Result<Answer<DeadLetterResults>, Error> {
        let path = self.client.tenant_path("dead-letters:replay");
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }
}
