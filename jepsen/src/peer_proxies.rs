//! Lets tests cut, delay or throttle traffic between nodes, with a TCP proxy in front of each node's peer listener.
//!
//! The proxy reads the connecting node's id from the handshake (eight bytes at offset nine). Cutting `a → b` holds back
//! all bytes from node a to node b, whichever node opened the connection. As with dropped packets, connections stay
//! open, and the bytes arrive once the link is restored.
//!
//! A delay is latency: bytes arrive that much later, and the bytes behind them do not wait in turn.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::spawn;

/// Length of the handshake up to and including the connecting node's id.
const HEAD: usize = 17;
/// Offset of the connecting node's id in the handshake.
const CALLER: usize = 9;
/// A node that has replaced a lost disk keeps its configured id modulo this number.
pub(crate) const NODE_IDS: u64 = 10_000_000;
/// The most bytes in transit in one direction of a connection. It is Linux's default limit for a TCP send buffer.
const IN_TRANSIT_MAX: usize = 4 << 20;

/// A fault on the traffic from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkFault {
    Cut,
    NoNewConnections,
    Delayed(Duration),
    /// Bytes per second, on each connection.
    Limited(u64),
}

#[derive(Default)]
struct LinkRules {
    faults: BTreeMap<(u64, u64), LinkFault>,
    /// The delay between any two nodes, with or without faults.
    one_way: Duration,
}

impl LinkRules {
    fn delay(&self, from: u64, to: u64) -> Duration {
        match self.faults.get(&(from, to)) {
            Some(LinkFault::Delayed(by)) => self.one_way + *by,
            _ => self.one_way,
        }
    }
}

/// Controls the proxies between a cluster's nodes. The proxy tasks end with the test's runtime.
pub struct PeerProxies {
    rules: watch::Sender<LinkRules>,
}

impl Default for PeerProxies {
    fn default() -> Self {
        Self {
            rules: watch::channel(LinkRules::default()).0,
        }
    }
}

impl PeerProxies {
    /// Starts a proxy for `node`, whose peer listener is at `target`. Returns the proxy's address.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn start_proxy(&self, node: u64, target: SocketAddr) -> Result<SocketAddr, String> {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .map_err(|e| e.to_string())?;
        let address = listener.local_addr().map_err(|e| e.to_string())?;
        let rules = self.rules.subscribe();
        let _ends_with_the_runtime = spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _same = spawn(pass(stream, node, target, rules.clone()));
            }
        });
        Ok(address)
    }

    /// Blocks traffic from node `from` to node `to`.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.rules.send_modify(|rules| {
            rules.faults.insert((from, to), LinkFault::Cut);
        });
    }

    /// Closes the connections that node `from` opens to node `to` from now on.
    pub fn reject_connections(&self, from: u64, to: u64) {
        self.rules.send_modify(|rules| {
            rules.faults.insert((from, to), LinkFault::NoNewConnections);
        });
    }

    /// Blocks traffic between `a` and `b` in both directions.
    pub fn cut(&self, a: u64, b: u64) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Delays traffic between `a` and `b` in both directions.
    pub fn delay(&self, a: u64, b: u64, by: Duration) {
        self.rules.send_modify(|rules| {
            rules.faults.insert((a, b), LinkFault::Delayed(by));
            rules.faults.insert((b, a), LinkFault::Delayed(by));
        });
    }

    /// Limits the speed of each connection from node `from` to node `to`.
    pub fn limit(&self, from: u64, to: u64, bytes_per_second: u64) {
        self.rules.send_modify(|rules| {
            rules
                .faults
                .insert((from, to), LinkFault::Limited(bytes_per_second));
        });
    }

    /// Sets the round-trip time between all nodes. Faults add to it, and [`Self::heal`] keeps it.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.rules
            .send_modify(|rules| rules.one_way = round_trip / 2);
    }

    /// Removes all cuts, delays and limits.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| rules.faults.clear());
    }
}

async fn pass(
    mut caller: TcpStream,
    to: u64,
    target: SocketAddr,
    rules: watch::Receiver<LinkRules>,
) {
    let mut head = [0; HEAD];
    if caller.read_exact(&mut head).await.is_err() {
        return;
    }
    let Some(Ok(from)) = head.get(CALLER..).map(<[u8; 8]>::try_from) else {
        return;
    };
    let from = u64::from_le_bytes(from) % NODE_IDS;
    if rules.borrow().faults.get(&(from, to)) == Some(&LinkFault::NoNewConnections) {
        return;
    }
    let Ok(mut callee) = TcpStream::connect(target).await else {
        return;
    };
    if caller.set_nodelay(true).is_err() || callee.set_nodelay(true).is_err() {
        return;
    }
    if !let_through(from, to, HEAD, &mut rules.clone()).await
        || callee.write_all(&head).await.is_err()
    {
        return;
    }
    let (caller_reads, caller_writes) = caller.into_split();
    let (callee_reads, callee_writes) = callee.into_split();
    tokio::join!(
        pump(caller_reads, callee_writes, from, to, rules.clone()),
        pump(callee_reads, caller_writes, to, from, rules)
    );
}

/// Copies one direction of a connection. Cuts and delays apply to the end of the stream, as they do to data.
async fn pump(
    mut reads: OwnedReadHalf,
    mut writes: OwnedWriteHalf,
    from: u64,
    to: u64,
    mut rules: watch::Receiver<LinkRules>,
) {
    let capacity = &Semaphore::new(IN_TRANSIT_MAX);
    let (sent, mut in_transit) = mpsc::unbounded_channel();
    let send = async move {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let read = reads.read(&mut buffer).await.unwrap_or(0);
            if !let_through(from, to, read, &mut rules).await {
                return;
            }
            let permit = capacity
                .acquire_many(u32::try_from(read).unwrap_or(0))
                .await;
            let arrival = Instant::now() + rules.borrow().delay(from, to);
            let bytes = buffer.get(..read).unwrap_or_default().to_vec();
            if sent.send((arrival, bytes, permit)).is_err() || read == 0 {
                return;
            }
        }
    };
    let deliver = async move {
        while let Some((arrival, bytes, _permit)) = in_transit.recv().await {
            // Even a timer that is already due can take a millisecond.
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            if writes.write_all(&bytes).await.is_err() {
                break;
            }
        }
        // The other side may be gone already.
        let _closed = writes.shutdown().await;
    };
    let mut deliver = std::pin::pin!(deliver);
    tokio::select! {
        () = send => deliver.await,
        () = &mut deliver => {}
    }
}

/// Waits while the link is cut or busy. Returns `false` if the test is over.
async fn let_through(
    from: u64,
    to: u64,
    bytes: usize,
    rules: &mut watch::Receiver<LinkRules>,
) -> bool {
    loop {
        let way = rules.borrow_and_update().faults.get(&(from, to)).copied();
        match way {
            None | Some(LinkFault::NoNewConnections | LinkFault::Delayed(_)) => return true,
            Some(LinkFault::Limited(rate)) => {
                tokio::time::sleep(Duration::from_micros(bytes as u64 * 1_000_000 / rate)).await;
                return true;
            }
            Some(LinkFault::Cut) => {}
        }
        if rules.changed().await.is_err() {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_delay_applies_once_to_a_long_stream_and_outlasts_healing() {
        let one_way = Duration::from_millis(500);
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let links = PeerProxies::default();
        links.set_round_trip(2 * one_way);
        links.heal();
        let proxy = links.start_proxy(1, node.local_addr().unwrap()).await;
        let mut caller = TcpStream::connect(proxy.unwrap()).await.unwrap();
        // The proxy needs at least 48 reads for these bytes.
        let sent: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
        let (began, mut received) = (Instant::now(), Vec::new());
        let send = async {
            caller.write_all(&sent).await?;
            caller.shutdown().await
        };
        let receive = async { node.accept().await?.0.read_to_end(&mut received).await };
        tokio::try_join!(send, receive).unwrap();
        let took = began.elapsed();
        assert!(received == sent, "the bytes differ");
        assert!((one_way..24 * one_way).contains(&took), "{took:?}");
    }
}
