//! Runs either side of a peer handshake over any stream, and decides whether the connection may be used. Both the TCP
//! transport and the simulation use it.

use super::super::transport::Lane;
use super::handshake::{self, Call, Hello, Welcome, say};
use super::presence::Presence;
use super::stream::{Stream, stream_of};
use punctual_base::canary::planted;
use punctual_base::rt::Runtime;

impl Presence {
    /// Runs the connecting side of a handshake. The error explains why the connection must not be used.
    pub(super) async fn call(
        &self,
        stream: &mut Stream,
        (to, lane): (u64, Lane),
        rt: &dyn Runtime,
    ) -> Result<(), String> {
        let nonce = [rt.random_u64(), rt.random_u64()];
        let hello = self.hello(to, lane, nonce);
        let answer = handshake::call(stream, &hello, &self.secrets).await?;
        self.heed(to, answer.welcome);
        if answer.welcome != Welcome::Ok {
            return Err(answer.welcome.to_caller().to_owned());
        }
        if hello.cluster_id != 0 && ![0, hello.cluster_id].contains(&answer.cluster_id) {
            return Err(Welcome::Cluster.to_caller().to_owned());
        }
        match self.meet(rt, to, answer.birth).await {
            true => Ok(()),
            false => Err(Welcome::Replaced.to_caller().to_owned()),
        }
    }

    /// Runs the listening side of a handshake, and returns `None` on rejection. Nothing that the caller sends can stop
    /// this node.
    pub(super) async fn hear(&self, stream: &mut Stream, rt: &dyn Runtime) -> Option<Hello> {
        let call = match Call::receive(stream).await {
            Ok(call) => call,
            Err(why) => {
                let why = why?;
                tracing::warn!(
                    "rejected a connection from another node: {}",
                    why.to_listener()
                );
                let _caller_gone = say(stream, &[why as u8]).await;
                return None;
            }
        };
        let hello = &call.hello;
        let nonce = [rt.random_u64(), rt.random_u64()];
        let answer = self.answer(&call, nonce);
        let proven = call.answer(stream, &answer, &self.secrets).await;
        let why = match (proven || planted("secret_not_checked"), answer.welcome) {
            (true, Welcome::Ok) => return Some(call.hello),
            (true, refused) => refused.to_listener(),
            // A caller with another secret hangs up, as does one that has waited too long.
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
    pub async fn visit(&self, host: &Self, to: u64, rt: &dyn Runtime) -> (bool, bool) {
        let (here, there) = tokio::io::duplex(2_048);
        let calling = async {
            self.call(&mut stream_of(here), (to, Lane::Control), rt)
                .await
                .is_ok()
        };
        let hearing = async {
            match host.hear(&mut stream_of(there), rt).await {
                Some(hello) => host.meet(rt, hello.from, hello.from_birth).await,
                None => false,
            }
        };
        futures::future::join(calling, hearing).await
    }
}
