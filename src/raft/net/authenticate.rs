//! Runs either side of a peer handshake over any stream, and decides whether the connection may be used. Both the TCP
//! transport and the simulation use it.

use std::net::IpAddr;

use super::super::configured_id;
use super::super::transport::ConnectionKind;
use super::handshake::{self, HandshakeHello, HandshakeStatus, IncomingHandshake, send};
use super::peer_identity::LocalPeer;
use super::stream::{Stream, stream_of};
use punctual_base::canary::planted;
use punctual_base::rt::Runtime;

impl LocalPeer {
    /// Runs the connecting side of a handshake. The error explains why the connection must not be used.
    pub(super) async fn initiate_handshake(
        &self,
        stream: &mut Stream,
        to: u64,
        priority: ConnectionKind,
        rt: &dyn Runtime,
    ) -> Result<(), String> {
        let nonce = [rt.random_u64(), rt.random_u64()];
        let hello = self.hello(to, priority, nonce);
        let answer = handshake::initiate(stream, &hello, &self.secrets).await?;
        self.record_status(to, answer.status);
        if answer.status == HandshakeStatus::Cluster && (self.membership)().members.contains(&to) {
            self.note_copy(format!("the address of node {}", configured_id(to)));
        }
        if answer.status != HandshakeStatus::Ok {
            return Err(answer.status.to_caller().to_owned());
        }
        if hello.cluster_id != 0 && ![0, hello.cluster_id].contains(&answer.cluster_id) {
            return Err(HandshakeStatus::Cluster.to_caller().to_owned());
        }
        match self.check_directory_id(rt, to, answer.directory_id).await {
            true => Ok(()),
            false => Err(HandshakeStatus::ListenerReplaced.to_caller().to_owned()),
        }
    }

    /// Runs the listening side of a handshake, and returns `None` on rejection. Nothing that the caller sends can stop
    /// this node.
    pub(super) async fn accept_handshake(
        &self,
        stream: &mut Stream,
        caller: Option<IpAddr>,
        rt: &dyn Runtime,
    ) -> Option<HandshakeHello> {
        let call = match IncomingHandshake::receive(stream).await {
            Ok(call) => call,
            Err(why) => {
                let why = why?;
                tracing::warn!(
                    "rejected a connection from another node: {}",
                    why.to_listener()
                );
                let _caller_gone = send(stream, &[why as u8]).await;
                return None;
            }
        };
        let hello = &call.hello;
        let nonce = [rt.random_u64(), rt.random_u64()];
        let answer = self.response_to(&call, nonce);
        let proven = call.respond(stream, &answer, &self.secrets).await;
        let is_copy =
            proven && answer.status == HandshakeStatus::Cluster && hello.cluster == self.cluster;
        if let Some(ip) = caller.filter(|_| is_copy) {
            self.note_copy(ip.to_canonical().to_string());
        }
        let why = match (proven || planted("secret_not_checked"), answer.status) {
            (true, HandshakeStatus::Ok) => return Some(call.hello),
            (true, refused) => refused.to_listener(),
            // The cause is ambiguous: the connecting node disconnects both when its secret differs and when it times
            // out.
            (false, _) => {
                "the handshake failed: the network is slow, or the other node has a different peer_secret or none"
            }
        };
        let (from, cluster) = (hello.from, &hello.cluster);
        tracing::warn!(
            from,
            cluster,
            "rejected a connection from another node: {why}"
        );
        None
    }

    /// Runs an in-memory handshake with `host`, expected to be node `to`. Returns whether this side and `host` each
    /// accept it.
    pub async fn handshake_in_memory(
        &self,
        host: &Self,
        to: u64,
        rt: &dyn Runtime,
    ) -> (bool, bool) {
        let (here, there) = tokio::io::duplex(2_048);
        let calling = async {
            self.initiate_handshake(&mut stream_of(here), to, ConnectionKind::Control, rt)
                .await
                .is_ok()
        };
        let hearing = async {
            match host.accept_handshake(&mut stream_of(there), None, rt).await {
                Some(hello) => {
                    host.check_directory_id(rt, hello.from, hello.from_directory_id)
                        .await
                }
                None => false,
            }
        };
        futures::future::join(calling, hearing).await
    }
}
