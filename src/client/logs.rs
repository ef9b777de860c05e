//! Client methods for reading, writing and limiting job logs.

use std::time::Duration;

use super::{Answer, Call, Client, Error, Method, segment};
use punctual_wire::{AppendLogs, AppendLogsResult, LogLimit, LogPage};

/// Maximum long-poll time of one request. It is below the usual read timeouts of proxies.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// Which part of a log to read.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LogQuery {
    /// An attempt number, or `all`. `None`: the latest attempt and those that follow it.
    pub attempt: Option<String>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Without a cursor: start this many bytes before the end.
    pub tail_bytes: Option<u64>,
    /// How long to wait for output, at most 20 s.
    pub wait: Duration,
}

fn limit_path(queue: &str) -> String {
    format!("/v1/queues/{}/log-limit", segment(queue))
}

impl Client {
    /// Reads a page of an execution's log. Its text is safe for a terminal.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `execution_not_found`; 403 `forbidden` if the token cannot see payloads.
    pub async fn execution_logs(
        &self,
        execution: &str,
        query: &LogQuery,
    ) -> Result<Answer<LogPage>, Error> {
        let wait = query.wait.min(WAIT_MAX);
        let path = self.tenant_path(&format!("executions/{}/logs", segment(execution)));
        let call = Call::new(Method::Get, path)
            .query("attempt", query.attempt.as_ref())
            .query("cursor", query.cursor.as_ref())
            .query("tail_bytes", query.tail_bytes)
            .query("wait_ms", Some(wait.as_millis()).filter(|ms| *ms > 0))
            .waiting(wait);
        let page: Answer<LogPage> = self.call(call).await?;
        let has_cursor = !page.value.next_cursor.is_empty();
        page.require(has_cursor, "a cursor")
    }

    /// Appends output to the logs of running jobs. The request is not retried automatically, but sending the same bytes
    /// again is safe.
    ///
    /// # Errors
    /// As [`Client::call_once`].
    pub async fn append_logs(&self, body: &AppendLogs) -> Result<Answer<AppendLogsResult>, Error> {
        let call = Call::repeatable_post("/v1/leases:log").json(body)?;
        let answer: Answer<AppendLogsResult> =
            self.call_once(call.within(Duration::from_secs(5))).await?;
        let is_whole = answer.value.results.len() == body.logs.len();
        answer.require(is_whole, "a result for each item")
    }

    /// Reads how much of each attempt's log a queue keeps.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `queue_not_found`.
    pub async fn get_log_limit(&self, queue: &str) -> Result<Answer<LogLimit>, Error> {
        self.read(limit_path(queue)).await
    }

    /// Sets how many bytes of each attempt's log a queue keeps. 0 turns logs off; `None` restores the default.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `queue_not_found`.
    pub async fn put_log_limit(
        &self,
        queue: &str,
        max_bytes: Option<u64>,
    ) -> Result<Answer<LogLimit>, Error> {
        let mut limit = LogLimit::default();
        limit.max_bytes = max_bytes;
        self.call(Self::with_body(Method::Put, limit_path(queue), &limit)?)
            .await
    }
}
