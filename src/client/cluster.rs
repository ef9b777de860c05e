//! Calls on the cluster.

use std::time::Duration;

use futures::{StreamExt as _, stream};

use super::call::Verdict;
use super::transport::Body;
use super::{Answer, Call, Client, Error, Method, segment};
use punctual_wire::{
    AddMember, Cluster, LeaderClock, Member, Overview, TransferLeadership, Transferred,
};

/// A new member first gets the whole log or a snapshot.
const MEMBER_WAIT: Duration = Duration::from_secs(300);
/// A backup begins when everything in the node's memory is on its disk.
const BACKUP_WAIT: Duration = Duration::from_secs(60);

/// A backup on its way: a tar archive.
pub struct Backup {
    /// Bytes in all, as far as the server says.
    pub total: Option<u64>,
    server: String,
    body: Body,
}

impl Backup {
    /// The next piece; `None` when all of it came.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when it broke off: what came is no backup, and has to be asked for again.
    pub async fn piece(&mut self) -> Result<Option<bytes::Bytes>, Error> {
        let piece = self.body.next().await.transpose();
        piece.map_err(|cause| Error::Unavailable {
            server: self.server.clone(),
            cause: format!("the backup download was interrupted: {cause}"),
            retry_after: None,
        })
    }
}

impl Client {
    /// The cluster as the answering node sees it, also when that node is cut off from all others: then it is needed
    /// most.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn cluster(&self) -> Result<Answer<Cluster>, Error> {
        let call = Call::new(Method::Get, "/v1/cluster");
        self.call(call.query("consistency", Some("stale"))).await
    }

    /// What needs somebody, and the last hour.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn overview(&self) -> Result<Answer<Overview>, Error> {
        self.call(Call::new(Method::Get, "/v1/overview")).await
    }

    /// Adds an empty node that was started with `join`; answers when it votes.
    ///
    /// # Errors
    /// [`Error::Problem`]: 409 `membership_refused` when the node cannot be reached or its number was used before;
    /// `membership_in_progress`; `member_behind` when it needs longer to catch up: ask again.
    pub async fn add_member(&self, body: &AddMember) -> Result<Answer<Member>, Error> {
        let call = Self::with_body(Method::Post, "/v1/cluster/members".into(), body)?;
        self.call(call.waiting(MEMBER_WAIT)).await
    }

    /// Removes a node, dead or alive. Its number is never used again.
    ///
    /// # Errors
    /// [`Error::Problem`]: 409 `membership_refused` when the rest could not go on; `membership_in_progress`.
    pub async fn remove_member(&self, node: u64) -> Result<Answer<serde_json::Value>, Error> {
        let path = format!("/v1/cluster/members/{}:remove", segment(&node.to_string()));
        self.call(Call::new(Method::Post, path).waiting(MEMBER_WAIT))
            .await
    }

    /// Hands leadership to another node.
    ///
    /// # Errors
    /// [`Error::Problem`] when the target is no voter or too far behind.
    pub async fn transfer_leadership(
        &self,
        body: &TransferLeadership,
    ) -> Result<Answer<Transferred>, Error> {
        let path = "/v1/cluster:transfer-leadership".to_owned();
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Vouches for the leader's wall clock as it is now.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn accept_clock(&self) -> Result<Answer<LeaderClock>, Error> {
        self.call(Call::new(Method::Post, "/v1/cluster:accept-clock"))
            .await
    }

    /// Takes a snapshot on the answering node.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn snapshot(&self) -> Result<Answer<serde_json::Value>, Error> {
        self.call(Call::new(Method::Post, "/v1/cluster:snapshot").waiting(MEMBER_WAIT))
            .await
    }

    /// Asks for a backup; each server of the list is asked once.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn backup(&self) -> Result<Backup, Error> {
        self.download(Call::new(Method::Get, "/v1/cluster/backup"))
            .await
    }

    /// Some entries of a node's log from index `from` on, in the node's own format.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn log(&self, from: u64) -> Result<Vec<u8>, Error> {
        let call = Call::new(Method::Get, "/v1/cluster/log").query("from_index", Some(from));
        let (mut body, mut bytes) = (self.download(call).await?, Vec::new());
        while let Some(piece) = body.piece().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }

    async fn download(&self, call: Call) -> Result<Backup, Error> {
        let mut left = self.servers.len();
        loop {
            left = left.saturating_sub(1);
            let (at, server) = self.servers.current();
            let request = self.request(&call, server, BACKUP_WAIT);
            let opened = self.transport.open(request).await;
            let (answer, body) = match opened {
                Ok((response, body)) => (Ok(response), body),
                Err(error) => (Err(error), stream::empty().boxed()),
            };
            match call.judge(server, answer) {
                Verdict::Done(response) => {
                    let total = response.header("content-length");
                    return Ok(Backup {
                        total: total.and_then(|text| text.parse().ok()),
                        server: server.to_owned(),
                        body,
                    });
                }
                Verdict::Refused(error) => return Err(error),
                Verdict::Again { error, .. } if left == 0 => return Err(error),
                Verdict::Again { .. } => self.servers.leave(at),
            }
        }
    }
}
