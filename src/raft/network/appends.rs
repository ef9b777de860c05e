//! Sends log entries to a follower, without waiting for the response to one append before it sends the next.
//!
//! Invariant: a stream of appends ends at its first failure, and the responses to its other requests are dropped.

use std::time::Duration;

use futures::stream::{Stream, StreamExt};
use openraft::error::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use super::pipeline::Pipeline;
use super::{PeerClient, RpcFailure, unexpected_reply};
use crate::message::{Reply, Request};
use crate::runtime::NodeRuntime;
use crate::transport::ConnectionKind;
use crate::types::{TypeConfig, from_position, from_vote, to_position, to_record, to_vote};
use punctual_store::log::Position;

/// How long a new commit index is held back, so that it can be sent together with new entries.
const COMMIT_LINGER: Duration = Duration::from_millis(1);

type AppendResponse<R> = Result<AppendResult<TypeConfig<R>>, RpcFailure<R>>;

/// An append that is ready to be sent.
pub(super) struct Append {
    request: Request,
    prev: Option<Position>,
    last: Option<Position>,
    bytes: u64,
    /// Whether the append was cut short to suit the link's speed. openraft then starts a new stream for the remaining
    /// entries.
    is_partial: bool,
}

impl Append {
    /// Sends the append and waits for the follower's response. `ahead` is the size in bytes of the earlier appends that
    /// are still in flight.
    pub(super) async fn send<R: NodeRuntime>(
        self,
        client: &PeerClient<R>,
        ahead: u64,
    ) -> AppendResponse<R> {
        let within = match client.kind {
            // Votes and polls share the control connection, and any missed deadline closes it. So give an append on
            // that connection as long as a vote request gets. A shorter deadline could make votes and polls fail too.
            ConnectionKind::Control => client.settings.vote_deadline(),
            _ => client.settings.append_deadline(),
        };
        let reply = client.call_behind(ahead, client.kind, &self.request, within);
        match (reply.await?, self.prev) {
            (Reply::Appended(None), _) => Ok(Ok(self.last.as_ref().map(from_position))),
            (Reply::Appended(Some(upto)), _) => Ok(Ok(upto.as_ref().map(from_position))),
            // Report the log conflict as a network error, because it may be false: this append may have overtaken an
            // earlier one, for example on a new connection. If the earlier append succeeded, a conflict would make
            // openraft conclude that the follower has lost entries. A real conflict is found again by the next stream
            // of appends.
            (Reply::Conflict, _) if ahead > 0 => {
                let why = "the append arrived before an earlier one";
                Err(RPCError::Network(NetworkError::from_string(why)))
            }
            (Reply::Conflict, Some(prev)) => Ok(Err(AppendError::Conflict {
                log_id: from_position(&prev),
                hint: None,
            })),
            (Reply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(from_vote(&vote)))),
            (other, _) => Err(unexpected_reply(&other)),
        }
    }
}

impl<R: NodeRuntime> PeerClient<R> {
    /// Builds an append from as many of the entries in `rpc` as the link's speed allows, and at least one.
    pub(super) fn prepare_append(&self, rpc: AppendEntriesRequest<TypeConfig<R>>) -> Append {
        let (space, count) = (self.speeds.piece_bytes(self.to), rpc.entries.len());
        let (mut records, mut bytes) = (Vec::with_capacity(count), 0);
        for record in rpc.entries.into_iter().map(to_record) {
            if bytes + record.weight() > space && !records.is_empty() {
                break;
            }
            bytes += record.weight();
            records.push(record);
        }
        let prev = rpc.prev_log_id.as_ref().map(to_position);
        Append {
            prev,
            last: records.last().map(|record| record.position).or(prev),
            bytes,
            is_partial: records.len() < count,
            request: Request::Append {
                vote: to_vote(&rpc.vote),
                prev,
                commit: rpc.leader_commit.as_ref().map(to_position),
                records,
            },
        }
    }

    /// Sends `appends`, and returns their responses in the same order.
    pub(super) fn send_appends<'s>(
        &'s self,
        appends: impl Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 's,
    ) -> impl Stream<Item = AppendResponse<R>> + Send + 's {
        let appends = skip_empty_appends(appends, |rpc| rpc.entries.is_empty()).boxed();
        let start = (appends, Pipeline::new(), true);
        futures::stream::unfold(Some(start), move |state| async move {
            let (mut appends, mut pipeline, mut has_more) = state?;
            loop {
                let may_send = has_more && pipeline.has_space(self);
                tokio::select! {
                    biased;
                    Some(response) = pipeline.next() => {
                        let goes_on = matches!(response, Ok(Ok(_)));
                        return Some((response, goes_on.then_some((appends, pipeline, has_more))));
                    }
                    rpc = appends.next(), if may_send => {
                        let append = rpc.map(|rpc| self.prepare_append(rpc));
                        has_more = append.as_ref().is_some_and(|it| !it.is_partial);
                        if let Some(append) = append {
                            pipeline.push(append.bytes, append.send(self, pipeline.bytes()));
                        }
                    }
                    else => return None,
                }
            }
        })
    }
}

/// Filters a stream of appends to save messages. An append with no entries, which carries only the commit index, is
/// dropped if another append follows within [`COMMIT_LINGER`]. Under load, this halves the messages. A stream's last
/// append, such as a heartbeat or probe, is sent immediately.
fn skip_empty_appends<T>(
    appends: impl Stream<Item = T> + Unpin,
    is_empty: fn(&T) -> bool,
) -> impl Stream<Item = T> {
    futures::stream::unfold(appends.fuse(), move |mut appends| async move {
        let mut append = appends.next().await?;
        if is_empty(&append)
            && let Ok(Some(next)) = tokio::time::timeout(COMMIT_LINGER, appends.next()).await
        {
            append = next;
        }
        Some((append, appends))
    })
}

#[cfg(test)]
mod tests;
