//! Implements the handshake in which two nodes identify themselves and prove that they know the cluster's secret. The
//! parent module describes the layout.
//!
//! Invariants:
//! 1. Neither side acts on the other's message before checking its proof, which covers every byte sent by both sides.
//! 2. Each side uses a new nonce for each handshake, so a recorded handshake cannot be replayed.

use std::io;
use std::ops::RangeInclusive;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::super::transport::Lane;
use super::secret::{PROOF, PeerSecrets, Side};
use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};

/// First bytes of a connection.
const MAGIC: [u8; 4] = *b"PNCT";
/// Protocol versions that this node supports.
const VERSIONS: RangeInclusive<u8> = 4..=4;
/// Maximum size of a [`HandshakeHello`] in bytes. This leaves ample space for the cluster name.
const HELLO_MAX: usize = 1_024;
/// First byte of a TLS alert, which a TLS listener sends to a plain TCP client. No [`HandshakeStatus`] may use this
/// value.
const TLS_ALERT: u8 = 21;
/// Encoded size of a [`HandshakeResponse`].
const ANSWER: usize = 34;

/// Whether the listener accepts a connection, or why it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Welcome {
    Ok = 0,
    /// There is no common protocol version. Nothing follows this byte, because the caller could not decode it.
    Version = 1,
    /// The caller belongs to another cluster.
    Cluster = 2,
    /// The caller expected another node at this address.
    Node = 3,
    /// The listener's data directory is not the one that the caller has recorded.
    Replaced = 4,
    /// The caller's data directory is not the one that the listener has recorded for its node id.
    Stranger = 5,
    /// The caller does not support the cluster's feature level.
    TooOld = 6,
    /// The listener does not support the cluster's feature level.
    TooOldHere = 7,
    /// The caller was removed from the cluster.
    Removed = 8,
    /// The caller is not a member and sent no matching cluster id, and no secret or TLS is configured to authenticate
    /// it.
    Unknown = 9,
}

const ALL: [Welcome; 10] = [
    Welcome::Ok,
    Welcome::Version,
    Welcome::Cluster,
    Welcome::Node,
    Welcome::Replaced,
    Welcome::Stranger,
    Welcome::TooOld,
    Welcome::TooOldHere,
    Welcome::Removed,
    Welcome::Unknown,
];

const OTHER_CLUSTER: &str = "the other node belongs to another cluster, perhaps one with the same name: check cluster_name and the addresses";
const LOST_ITS_DATA: &str = "the other node came back with another data directory: remove it from the cluster, and let it join under a node_id that was \
    never used";

impl Welcome {
    /// The error message for the connecting node.
    pub(super) const fn to_caller(self) -> &'static str {
        match self {
            Self::Ok => "welcome",
            Self::Version => {
                "the other node uses another version of the peer protocol: upgrade one of the two nodes"
            }
            Self::Cluster => OTHER_CLUSTER,
            Self::Node => {
                "an unexpected node is listening at this address: check node_id and the addresses"
            }
            Self::Replaced => LOST_ITS_DATA,
            Self::Stranger => "the other node has recorded another data directory for this node_id",
            Self::TooOld => "this node runs a version that is too old for the cluster",
            Self::TooOldHere => {
                "the other node runs a version that is too old for the cluster: start it with the version of the other nodes"
            }
            Self::Removed => "this node was removed from the cluster",
            Self::Unknown => "the other node does not know this node as a member of its cluster",
        }
    }

    /// The log message for the listening node.
    pub(super) const fn to_listener(self) -> &'static str {
        match self {
            Self::Ok | Self::Version | Self::Cluster => self.to_caller(),
            Self::Node => {
                "a connecting node expected another node at this address: check node_id and the addresses"
            }
            Self::Replaced => {
                "the other node knows this node_id with another data directory: if this node's disk was lost, remove it from \
                 the cluster, and let it join under a node_id that was never used"
            }
            Self::Stranger => {
                "a connecting node has a different data directory than its node_id had before: if that node's disk was lost, \
                 let it join under a node_id that was never used"
            }
            Self::TooOld => Self::TooOldHere.to_caller(),
            Self::TooOldHere => {
                "this node runs a version that is too old for its cluster: upgrade this node"
            }
            Self::Removed => "a connecting node was removed from the cluster: stop it",
            Self::Unknown => "a connecting node is not a member of this cluster",
        }
    }
}

/// The first handshake message, which identifies the caller, the expected listener and the connection kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) lane: Lane,
    pub(super) from: u64,
    pub(super) to: u64,
    /// The caller's data directory id.
    pub(super) from_birth: u64,
    /// The listener's data directory id as recorded by the caller, or 0 if unknown.
    pub(super) to_birth: u64,
    /// The highest feature level that the caller supports.
    pub(super) reads: u16,
    /// The cluster's feature level as known to the caller. The listener must support it.
    pub(super) needs: u16,
    /// The name of the caller's cluster.
    pub(super) cluster: String,
    /// The cluster's random id, or 0 if it has none yet.
    pub(super) cluster_id: u64,
    /// Random for each handshake.
    pub(super) nonce: [u64; 2],
}

/// The highest protocol version that both this node and the peer support.
pub(super) fn common_version(theirs: &RangeInclusive<u8>) -> Option<u8> {
    let version = *VERSIONS.end().min(theirs.end());
    (VERSIONS.contains(&version) && theirs.contains(&version)).then_some(version)
}

impl Hello {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.u8(lane_byte(self.lane));
        w.u64(self.from);
        w.u64(self.to);
        w.u64(self.from_birth);
        w.u64(self.to_birth);
        w.u16(self.reads);
        w.u16(self.needs);
        w.text(&self.cluster);
        w.u64(self.cluster_id);
        for half in self.nonce {
            w.u64(half);
        }
        let body = w.finish();
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&[*VERSIONS.end(), *VERSIONS.start()]);
        let len = u16::try_from(body.len()).unwrap_or(u16::MAX);
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(&body);
        out
    }

    /// Decodes the message. Trailing bytes are ignored, because they belong to a newer protocol version.
    fn decode(body: Bytes) -> Result<Self, Fault> {
        let mut r = Reader::new(body, "handshake");
        Ok(Self {
            lane: lane_of(r.u8()?).ok_or_else(|| r.bad("names an unknown connection type"))?,
            from: r.u64()?,
            to: r.u64()?,
            from_birth: r.u64()?,
            to_birth: r.u64()?,
            reads: r.u16()?,
            needs: r.u16()?,
            cluster: r.text()?,
            cluster_id: r.u64()?,
            nonce: [r.u64()?, r.u64()?],
        })
    }
}

fn lane_byte(lane: Lane) -> u8 {
    match lane {
        Lane::Log => 0,
        Lane::Control => 1,
        Lane::Snapshot => 2,
        Lane::Forward => 3,
    }
}

fn lane_of(byte: u8) -> Option<Lane> {
    Lane::ALL.into_iter().find(|lane| lane_byte(*lane) == byte)
}

/// The listener's handshake message. A rejection carries only `status` and `nonce`; the other fields are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) welcome: Welcome,
    /// The negotiated protocol version.
    pub(super) version: u8,
    /// The listener's data directory id.
    pub(super) birth: u64,
    /// The cluster's random id, or 0 if it has none yet.
    pub(super) cluster_id: u64,
    /// Random for each handshake, including rejected ones.
    pub(super) nonce: [u64; 2],
}

impl Answer {
    fn encode(&self) -> Vec<u8> {
        let mut w = Writer::with_capacity(ANSWER);
        w.u8(self.welcome as u8);
        w.u8(self.version);
        w.u64(self.birth);
        w.u64(self.cluster_id);
        for half in self.nonce {
            w.u64(half);
        }
        w.finish()
    }

    fn decode(said: &[u8]) -> Result<Self, Fault> {
        let mut r = Reader::new(Bytes::copy_from_slice(said), "response to a handshake");
        let byte = r.u8()?;
        let welcome = ALL.into_iter().find(|welcome| *welcome as u8 == byte);
        Ok(Self {
            welcome: welcome
                .ok_or_else(|| r.bad("rejects the connection for an unknown reason"))?,
            version: r.u8()?,
            birth: r.u64()?,
            cluster_id: r.u64()?,
            nonce: [r.u64()?, r.u64()?],
        })
    }
}

pub(super) async fn say<S: AsyncWrite + Unpin>(stream: &mut S, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Runs the connecting side of the handshake, and returns the listener's authenticated response.
///
/// # Errors
/// Returns a message if the connection breaks or the listener does not know the secret.
pub(super) async fn call<S>(
    stream: &mut S,
    hello: &Hello,
    secrets: &PeerSecrets,
) -> Result<Answer, String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let broken = |error: io::Error| format!("the handshake with the other node failed: {error}");
    let hello = hello.encode();
    say(stream, &hello).await.map_err(broken)?;
    let first = stream.read_u8().await.map_err(broken)?;
    if first == Welcome::Version as u8 {
        return Err(Welcome::Version.to_caller().to_owned());
    }
    if first == TLS_ALERT {
        return Err("the other node has [peer_tls] configured, and this node does not".to_owned());
    }
    let mut said = vec![first];
    said.resize(ANSWER, 0);
    let rest = said.get_mut(1..).unwrap_or_default();
    stream.read_exact(rest).await.map_err(broken)?;
    let mut proofs = [0; 2 * PROOF];
    stream.read_exact(&mut proofs).await.map_err(broken)?;
    let secret = secrets
        .shared(Side::Listener, &[&hello, &said], &proofs)
        .ok_or(
            "the other node has a different peer_secret, or only one of the two nodes has one",
        )?;
    let proof = secret.prove(Side::Caller, &[&hello, &said]);
    say(stream, &proof).await.map_err(broken)?;
    let answer = Answer::decode(&said).map_err(|fault| fault.to_string())?;
    if answer.welcome == Welcome::Ok && !VERSIONS.contains(&answer.version) {
        let version = answer.version;
        return Err(format!(
            "the other node chose version {version} of the peer protocol, which this node does not support"
        ));
    }
    Ok(answer)
}

/// A received handshake message that has not been authenticated yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) hello: Hello,
    pub(super) version: u8,
    /// The message's raw bytes, which the proofs cover.
    said: Vec<u8>,
}

impl Call {
    /// Reads the caller's first message. `Err(None)` means that it is not this protocol and gets no response.
    pub(super) async fn receive<S>(stream: &mut S) -> Result<Self, Option<Welcome>>
    where
        S: AsyncRead + Unpin,
    {
        let mut magic = [0; 4];
        stream.read_exact(&mut magic).await.map_err(|_| None)?;
        if magic != MAGIC {
            return Err(None);
        }
        let newest = stream.read_u8().await.map_err(|_| None)?;
        if newest < *VERSIONS.start() {
            return Err(Some(Welcome::Version));
        }
        let oldest = stream.read_u8().await.map_err(|_| None)?;
        let version = common_version(&(oldest..=newest)).ok_or(Some(Welcome::Version))?;
        let len = stream.read_u16_le().await.map_err(|_| None)?;
        if usize::from(len) > HELLO_MAX {
            return Err(None);
        }
        let mut body = vec![0; usize::from(len)];
        stream.read_exact(&mut body).await.map_err(|_| None)?;
        let said = [&magic[..], &[newest, oldest], &len.to_le_bytes(), &body[..]].concat();
        let hello = Hello::decode(Bytes::from(body)).map_err(|_| None)?;
        Ok(Self {
            hello,
            version,
            said,
        })
    }

    /// Sends the response, and returns whether the caller then proved that it knows the secret.
    pub(super) async fn answer<S>(
        &self,
        stream: &mut S,
        answer: &Answer,
        secrets: &PeerSecrets,
    ) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut out = answer.encode();
        let proofs = secrets.prove(Side::Listener, &[&self.said, &out]);
        let said = out.clone();
        out.extend(proofs.concat());
        let mut proof = [0; PROOF];
        say(stream, &out).await.is_ok()
            && stream.read_exact(&mut proof).await.is_ok()
            && secrets
                .shared(Side::Caller, &[&self.said, &said], &proof)
                .is_some()
    }
}
