//! Links from one client to each node. A link can hold data and deliver it after the sender has closed its connection,
//! as TCP does when packets are lost for a while.

use std::io;

use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::chaos::{ChaosResult, WAIT_TIMEOUT, require};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Held {
    Requests,
    Responses,
    /// Holds only the first write. Giving up on that write is then the client's only reason to end
    /// its write epoch.
    FirstWrite,
}

#[derive(Default)]
struct State {
    held: Option<Held>,
    /// The link that holds data. It is the first that carries a write, wherever the client sends that.
    link: Option<usize>,
    /// The number of writes to which a node has not responded yet.
    unanswered: usize,
}

pub(super) struct Links {
    /// Each listener, with the address of its node.
    ends: Vec<(TcpListener, String)>,
    /// The server list for the client.
    pub(super) urls: Vec<String>,
    state: watch::Sender<State>,
}

impl Links {
    pub(super) async fn open(nodes: &[String]) -> ChaosResult<Self> {
        let (mut ends, mut urls) = (Vec::new(), Vec::new());
        for node in nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            urls.push(format!("http://{}", listener.local_addr()?));
            ends.push((listener, node.trim_start_matches("http://").to_owned()));
        }
        let state = watch::Sender::default();
        Ok(Self { ends, urls, state })
    }

    pub(super) fn hold(&self, held: Held) {
        self.state.send_modify(|state| state.held = Some(held));
    }

    /// Waits until a link holds a write.
    pub(super) async fn until_held(&self) {
        self.until(|state| state.link.is_some()).await;
    }

    /// Delivers the held data, and waits until the nodes have handled it.
    pub(super) async fn release(&self) -> ChaosResult {
        let has_held = self.state.borrow().link.is_some();
        require(has_held, "the client sent no write through its links")?;
        self.state
            .send_modify(|state| (state.held, state.link) = (None, None));
        Ok(tokio::time::timeout(WAIT_TIMEOUT, self.until(|state| state.unanswered == 0)).await?)
    }

    async fn until(&self, condition: impl FnMut(&State) -> bool) {
        let _never_closed = self.state.subscribe().wait_for(condition).await.is_ok();
    }

    async fn passes(&self, link: usize, data: Held) {
        self.until(|state| (state.link, state.held) != (Some(link), Some(data)))
            .await;
    }

    /// Returns only with an error.
    pub(super) async fn serve(&self) -> ChaosResult {
        let accept =
            async |(link, (listener, node)): (usize, &(TcpListener, String))| -> ChaosResult {
                let mut connections = FuturesUnordered::new();
                loop {
                    tokio::select! {
                        client = listener.accept() => connections.push(self.carry(link, client?.0, node)),
                        Some(_closed) = connections.next() => {}
                    }
                }
            };
        try_join_all(self.ends.iter().enumerate().map(accept))
            .await
            .map(drop)
    }

    async fn carry(&self, link: usize, mut client: TcpStream, node: &str) -> io::Result<()> {
        loop {
            let request = read_message(&mut client).await?;
            let writes = usize::from(!request.starts_with("GET "));
            let mut is_first = false;
            self.state.send_modify(|state| {
                state.unanswered += writes;
                if writes > 0 && state.held.is_some() && state.link.is_none() {
                    (state.link, is_first) = (Some(link), true);
                }
            });
            if is_first {
                self.passes(link, Held::FirstWrite).await;
            }
            self.passes(link, Held::Requests).await;
            let exchange = async {
                let mut node = TcpStream::connect(node).await?;
                node.write_all(request.as_bytes()).await?;
                read_message(&mut node).await
            };
            let response = exchange.await;
            self.state.send_modify(|state| state.unanswered -= writes);
            self.passes(link, Held::Responses).await;
            // A client that learned the leader's own address would bypass the links.
            let response = response?.replace("\r\nx-leader", "\r\nx-hidden");
            client.write_all(response.as_bytes()).await?;
        }
    }
}

/// Reads one HTTP message. Neither the clients nor these endpoints pipeline or chunk their messages.
async fn read_message(from: &mut TcpStream) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4_096);
    loop {
        if from.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let text = String::from_utf8_lossy(&bytes);
        if let Some((head, _)) = text.split_once("\r\n\r\n") {
            let head = head.to_ascii_lowercase();
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
            if bytes.len() >= head.len() + 4 + length.unwrap_or(0) {
                return Ok(text.into_owned());
            }
        }
    }
}
