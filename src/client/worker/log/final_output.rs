//! Attaches the remaining log output of finished jobs to claim and report requests. A problem with the output never
//! causes a job's outcome to be lost.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::REQUEST_BYTES;
use crate::{Answer, Call, Client, Error};
use punctual_wire::{AppendLogs, LogItem};

/// Maximum time that a report is delayed to send the log output that does not fit into its request.
const SURPLUS_TIME: Duration = Duration::from_secs(1);

/// A request body with log output attached.
#[derive(Serialize)]
struct WithLogs<'a, B> {
    #[serde(flatten)]
    body: &'a B,
    logs: Vec<LogItem>,
}

/// Bytes of output in `items`.
pub(in crate::worker) fn size_of(items: &[LogItem]) -> usize {
    let encoded = items.iter().filter_map(|item| item.data.as_ref());
    encoded.map(|data| data.len() / 4 * 3).sum()
}

/// Sends the request `call` with `body` and the job output in `logs`. If it is rejected, sends it again without the
/// output.
pub(in crate::worker) async fn post_with_logs<B: Serialize + Sync, T: DeserializeOwned>(
    client: &Client,
    call: Call,
    worker_id: &str,
    body: &B,
    logs: Vec<LogItem>,
) -> Result<Answer<T>, Error> {
    if !logs.is_empty() {
        let (surplus, kept) = split(logs);
        let _shown_as_dropped =
            tokio::time::timeout(SURPLUS_TIME, append(client, worker_id, surplus)).await;
        let request = WithLogs { body, logs: kept };
        match client.call_once(call.clone().json(&request)?).await {
            Err(error) if matches!(error.status(), Some(400 | 413 | 422)) => {
                tracing::warn!(%error, "a report with logs was rejected; sending it without them");
            }
            answer => return answer,
        }
    }
    client.call_once(call.json(body)?).await
}

/// Splits log output into the items that do not fit into one request, and those that do. Each job's last item stays in
/// the request, because the server learns the log's length from it.
fn split(logs: Vec<LogItem>) -> (Vec<LogItem>, Vec<LogItem>) {
    let (mut surplus, mut kept, mut size) = (Vec::new(), Vec::new(), size_of(&logs));
    let mut all = logs.into_iter().peekable();
    while let Some(item) = all.next() {
        let has_successor = all.peek().is_some_and(|next| {
            (&next.execution_id, next.fencing_token) == (&item.execution_id, item.fencing_token)
        });
        if size > REQUEST_BYTES && has_successor {
            size -= size_of(std::slice::from_ref(&item));
            surplus.push(item);
        } else {
            kept.push(item);
        }
    }
    (surplus, kept)
}

async fn append(client: &Client, worker_id: &str, surplus: Vec<LogItem>) {
    // Eight items of at most 64 KiB fill a request.
    for items in surplus.chunks(8) {
        let mut body = AppendLogs::default();
        worker_id.clone_into(&mut body.worker_id);
        body.logs = items.to_vec();
        if !client
            .append_logs(&body)
            .await
            .is_ok_and(|answer| answer.value.retry_after_ms == 0)
        {
            return;
        }
    }
}
