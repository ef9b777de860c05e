//! Detects other copies of this cluster: nodes that have its secret or its certificate authority, but another cluster id.
//! Restoring a backup makes such a copy, because the restored cluster gets a new id.
//!
//! Invariant: without a secret or TLS, nothing counts as a copy, because any caller could claim to be one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::super::ANY_NODE;
use super::super::transport::ConnectionKind;
use super::handshake::{self, HandshakeHello, HandshakeResponse};
use super::peer_identity::LocalPeer;
use super::stream::plain;
use punctual_base::rt::Runtime;

/// How long another copy of the cluster counts as running after the last contact. Nodes contact each other every ten
/// seconds, so a copy that is silent for this long has stopped.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The sender id in a probe, which is a handshake that looks for another copy of the cluster. No member has this id, so
/// the receiver neither rejects nor records the probe.
const NO_MEMBER: u64 = ANY_NODE;

/// The time and address of this node's last contact with another copy of its cluster. Clones share the same value.
#[derive(Clone, Debug, Default)]
pub struct CopyMeetings(Arc<Mutex<Option<(Instant, String)>>>);

impl CopyMeetings {
    /// Returns the address of another copy of this cluster, if there was contact with it within `REMEMBERED_FOR`.
    #[must_use]
    pub fn recent(&self) -> Option<String> {
        let (at, place) = self.0.lock().clone()?;
        (at.elapsed() < REMEMBERED_FOR).then_some(place)
    }
}

impl LocalPeer {
    fn can_recognise_copies(&self) -> bool {
        self.secrets.are_set() || self.tls.is_some()
    }

    /// Records that another copy of this cluster runs at `place`. Call it after a handshake in which both sides
    /// authenticated, but had different cluster ids.
    pub(super) fn note_copy(&self, place: String) {
        if self.can_recognise_copies() {
            *self.copies.0.lock() = Some((Instant::now(), place));
        }
    }

    /// Probes the node at `address`, and returns whether it belongs to the cluster with the id `cluster`. That node
    /// neither logs nor stores the probe.
    pub async fn finds_copy(&self, cluster: u64, address: &str, rt: &dyn Runtime) -> bool {
        // Send cluster id 0, as a node that has not joined yet does. The other node then responds with its own cluster
        // id.
        let hello = HandshakeHello {
            cluster_id: 0,
            ..self.probe(rt)
        };
        let response = self.exchange(&hello, address).await;
        cluster != 0 && response.is_some_and(|it| it.cluster_id == cluster)
    }

    /// Contacts another copy of this cluster at `address`, so that it learns that this copy is running too.
    pub async fn greet_copy(&self, address: &str, rt: &dyn Runtime) {
        let _always_rejected = self.exchange(&self.probe(rt), address).await;
    }

    fn probe(&self, rt: &dyn Runtime) -> HandshakeHello {
        let nonce = [rt.random_u64(), rt.random_u64()];
        HandshakeHello {
            from: NO_MEMBER,
            // Require no feature level, because the other copy of the cluster may run an older release.
            required_level: 0,
            ..self.hello(ANY_NODE, ConnectionKind::Control, nonce)
        }
    }

    async fn exchange(&self, hello: &HandshakeHello, address: &str) -> Option<HandshakeResponse> {
        if !self.can_recognise_copies() {
            return None;
        }
        let exchange = async {
            let mut stream = TcpStream::connect(address).await.and_then(plain).ok()?;
            if let Some(tls) = &self.tls {
                stream = tls.connect(address, stream).await.ok()?;
            }
            let response = handshake::initiate(&mut stream, hello, &self.secrets);
            response.await.ok()
        };
        timeout(PROBE_TIMEOUT, exchange).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_copy_is_forgotten() {
        let meetings = CopyMeetings::default();
        *meetings.0.lock() = Some((Instant::now(), "10.0.0.9".into()));
        assert_eq!(meetings.recent().as_deref(), Some("10.0.0.9"));
        tokio::time::advance(REMEMBERED_FOR).await;
        assert_eq!(meetings.recent(), None);
    }
}
