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

use super::super::transport::ConnectionKind;
use super::secret::{HandshakeSide, PROOF, PeerSecrets};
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
const RESPONSE_BYTES: usize = 34;

/// Whether the listener accepts a connection, or why it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum HandshakeStatus {
    Ok = 0,
    /// There is no common protocol version. Nothing follows this byte, because the caller could not decode it.
    Version = 1,
    /// The caller belongs to another cluster.
    Cluster = 2,
    /// The caller expected another node at this address.
    Node = 3,
    /// The listener's data directory is not the one that the caller has recorded.
    ListenerReplaced = 4,
    /// The caller's data directory is not the one that the listener has recorded for its node id.
    CallerReplaced = 5,
    /// The connecting node's release is too old for the cluster's feature level (the version of its stored data).
    TooOld = 6,
    /// The listening node's release is too old for the cluster's feature level (the version of its stored data).
    TooOldHere = 7,
    /// The caller was removed from the cluster.
    Removed = 8,
    /// The caller is not a member and sent no matching cluster id, and no secret or TLS is configured to authenticate
    /// it.
    Unknown = 9,
}

const ALL: [HandshakeStatus; 10] = [
    HandshakeStatus::Ok,
    HandshakeStatus::Version,
    HandshakeStatus::Cluster,
    HandshakeStatus::Node,
    HandshakeStatus::ListenerReplaced,
    HandshakeStatus::CallerReplaced,
    HandshakeStatus::TooOld,
    HandshakeStatus::TooOldHere,
    HandshakeStatus::Removed,
    HandshakeStatus::Unknown,
];

const OTHER_CLUSTER: &str = "the other node belongs to another cluster, perhaps one with the same name: check cluster_name and the addresses";
const LOST_ITS_DATA: &str = "the other node came back with another data directory: remove it from the cluster, and let it join under a node_id that was \
    never used";

impl HandshakeStatus {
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
            Self::ListenerReplaced => LOST_ITS_DATA,
            Self::CallerReplaced => {
                "the other node has recorded another data directory for this node_id"
            }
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
            Self::ListenerReplaced => {
                "the other node knows this node_id with another data directory: if this node's disk was lost, remove it from \
                 the cluster, and let it join under a node_id that was never used"
            }
            Self::CallerReplaced => {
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
pub(super) struct HandshakeHello {
    pub(super) kind: ConnectionKind,
    pub(super) from: u64,
    pub(super) to: u64,
    /// The caller's data directory id.
    pub(super) from_directory_id: u64,
    /// The listener's data directory id as recorded by the caller, or 0 if unknown.
    pub(super) to_directory_id: u64,
    /// The highest feature level that the caller supports.
    pub(super) supported_level: u16,
    /// The cluster's feature level as known to the caller. The listener must support it.
    pub(super) required_level: u16,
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

impl HandshakeHello {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.u8(kind_byte(self.kind));
        w.u64(self.from);
        w.u64(self.to);
        w.u64(self.from_directory_id);
        w.u64(self.to_directory_id);
        w.u16(self.supported_level);
        w.u16(self.required_level);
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
            kind: kind_of(r.u8()?).ok_or_else(|| r.bad("names an unknown connection type"))?,
            from: r.u64()?,
            to: r.u64()?,
            from_directory_id: r.u64()?,
            to_directory_id: r.u64()?,
            supported_level: r.u16()?,
            required_level: r.u16()?,
            cluster: r.text()?,
            cluster_id: r.u64()?,
            nonce: [r.u64()?, r.u64()?],
        })
    }
}

fn kind_byte(priority: ConnectionKind) -> u8 {
    match priority {
        ConnectionKind::Log => 0,
        ConnectionKind::Control => 1,
        ConnectionKind::Snapshot => 2,
        ConnectionKind::Forward => 3,
    }
}

fn kind_of(byte: u8) -> Option<ConnectionKind> {
    ConnectionKind::ALL
        .into_iter()
        .find(|priority| kind_byte(*priority) == byte)
}

/// The listener's handshake message. A rejection carries only `status` and `nonce`; the other fields are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HandshakeResponse {
    pub(super) status: HandshakeStatus,
    /// The negotiated protocol version.
    pub(super) version: u8,
    /// The listener's data directory id.
    pub(super) directory_id: u64,
    /// The cluster's random id, or 0 if it has none yet.
    pub(super) cluster_id: u64,
    /// Random for each handshake, including rejected ones.
    pub(super) nonce: [u64; 2],
}

impl HandshakeResponse {
    fn encode(&self) -> Vec<u8> {
        let mut w = Writer::with_capacity(RESPONSE_BYTES);
        w.u8(self.status as u8);
        w.u8(self.version);
        w.u64(self.directory_id);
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
            status: welcome.ok_or_else(|| r.bad("rejects the connection for an unknown reason"))?,
            version: r.u8()?,
            directory_id: r.u64()?,
            cluster_id: r.u64()?,
            nonce: [r.u64()?, r.u64()?],
        })
    }
}

pub(super) async fn send<S: AsyncWrite + Unpin>(stream: &mut S, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Runs the connecting side of the handshake, and returns the listener's authenticated response.
///
/// # Errors
/// Returns a message if the connection breaks or the listener does not know the secret.
pub(super) async fn initiate<S>(
    stream: &mut S,
    hello: &HandshakeHello,
    secrets: &PeerSecrets,
) -> Result<HandshakeResponse, String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let broken = |error: io::Error| format!("the handshake with the other node failed: {error}");
    let hello = hello.encode();
    send(stream, &hello).await.map_err(broken)?;
    let first = stream.read_u8().await.map_err(broken)?;
    if first == HandshakeStatus::Version as u8 {
        return Err(HandshakeStatus::Version.to_caller().to_owned());
    }
    if first == TLS_ALERT {
        return Err("the other node has [peer_tls] configured, and this node does not".to_owned());
    }
    let mut said = vec![first];
    said.resize(RESPONSE_BYTES, 0);
    let rest = said.get_mut(1..).unwrap_or_default();
    stream.read_exact(rest).await.map_err(broken)?;
    let mut proofs = [0; 2 * PROOF];
    stream.read_exact(&mut proofs).await.map_err(broken)?;
    let secret = secrets
        .shared(HandshakeSide::Listener, &[&hello, &said], &proofs)
        .ok_or(
            "the other node has a different peer_secret, or only one of the two nodes has one",
        )?;
    let proof = secret.prove(HandshakeSide::Caller, &[&hello, &said]);
    send(stream, &proof).await.map_err(broken)?;
    let answer = HandshakeResponse::decode(&said).map_err(|fault| fault.to_string())?;
    if answer.status == HandshakeStatus::Ok && !VERSIONS.contains(&answer.version) {
        let version = answer.version;
        return Err(format!(
            "the other node chose version {version} of the peer protocol, which this node does not support"
        ));
    }
    Ok(answer)
}

/// A received handshake message that has not been authenticated yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IncomingHandshake {
    pub(super) hello: HandshakeHello,
    pub(super) version: u8,
    /// The message's raw bytes. Each side's proof that it knows the cluster's secret covers them.
    raw: Vec<u8>,
}

impl IncomingHandshake {
    /// Reads the caller's first message. `Err(None)` means that it is not this protocol and gets no response.
    pub(super) async fn receive<S>(stream: &mut S) -> Result<Self, Option<HandshakeStatus>>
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
            return Err(Some(HandshakeStatus::Version));
        }
        let oldest = stream.read_u8().await.map_err(|_| None)?;
        let version = common_version(&(oldest..=newest)).ok_or(Some(HandshakeStatus::Version))?;
        let len = stream.read_u16_le().await.map_err(|_| None)?;
        if usize::from(len) > HELLO_MAX {
            return Err(None);
        }
        let mut body = vec![0; usize::from(len)];
        stream.read_exact(&mut body).await.map_err(|_| None)?;
        let said = [&magic[..], &[newest, oldest], &len.to_le_bytes(), &body[..]].concat();
        let hello = HandshakeHello::decode(Bytes::from(body)).map_err(|_| None)?;
        Ok(Self {
            hello,
            version,
            raw: said,
        })
    }

    /// Sends the response, and returns whether the caller then proved that it knows the secret.
    pub(super) async fn respond<S>(
        &self,
        stream: &mut S,
        answer: &HandshakeResponse,
        secrets: &PeerSecrets,
    ) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut out = answer.encode();
        let proofs = secrets.prove(HandshakeSide::Listener, &[&self.raw, &out]);
        let said = out.clone();
        out.extend(proofs.concat());
        let mut proof = [0; PROOF];
        send(stream, &out).await.is_ok()
            && stream.read_exact(&mut proof).await.is_ok()
            && secrets
                .shared(HandshakeSide::Caller, &[&self.raw, &said], &proof)
                .is_some()
    }
}
