//! The handshake: who calls, who answers, and that both know the cluster's secret.
//!
//! Callers: `connect` ([`call`]), `listen` ([`Call::receive`], [`Call::answer`]). See the module above for the layout.
//! Invariants:
//! 1. Neither side acts on what the other one says before that has proven itself over every byte of both sides.
//! 2. Each side draws a number for each handshake, so a recorded one is of no use.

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
/// Versions of the protocol that are spoken here.
const VERSIONS: RangeInclusive<u8> = 4..=4;
/// Longest introduction, in bytes; a cluster's name is far shorter.
const HELLO_MAX: usize = 1_024;
/// How a listener that expects TLS begins its refusal; no [`Welcome`] may get this number.
const TLS_ALERT: u8 = 21;
/// Bytes of an [`Answer`].
const ANSWER: usize = 34;

/// What the listener says to a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Welcome {
    /// Come in.
    Ok = 0,
    /// Another version of the protocol. Says nothing else, because the caller could not read it.
    Version = 1,
    /// Another cluster.
    Cluster = 2,
    /// Meant for another node.
    Node = 3,
    /// The caller expects another data directory here than this node has.
    Replaced = 4,
    /// The caller has another data directory than the one known here under its number.
    Stranger = 5,
    /// The caller cannot read what this cluster writes.
    TooOld = 6,
    /// This node cannot read what the caller's cluster writes.
    TooOldHere = 7,
    /// The caller was removed from the cluster.
    Removed = 8,
    /// The caller is no member, names no cluster, and there is no secret that it could know.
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
    /// For the caller: why it was refused. "It" is the listener.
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

    /// For the listener's own log. "It" is the caller.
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

/// Who connects, to whom and for what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) lane: Lane,
    pub(super) from: u64,
    pub(super) to: u64,
    /// The caller's birth.
    pub(super) from_birth: u64,
    /// The birth that the caller knows of the node it calls; 0: none yet.
    pub(super) to_birth: u64,
    /// The highest feature level that the caller reads.
    pub(super) reads: u16,
    /// The feature level of its cluster, as far as it knows: what the node it calls must read.
    pub(super) needs: u16,
    /// The name of its cluster.
    pub(super) cluster: String,
    /// The number that its cluster drew; 0: none yet.
    pub(super) cluster_id: u64,
    /// Drawn for this handshake.
    pub(super) nonce: [u64; 2],
}

/// The highest version of the protocol that is spoken here and by a peer that speaks `theirs`.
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

    /// What follows the fields known here belongs to a newer version, which is not spoken then.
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

/// What the listener says of itself. All but `welcome` is zero in a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) welcome: Welcome,
    /// The version to speak.
    pub(super) version: u8,
    /// The listener's birth.
    pub(super) birth: u64,
    /// The number that its cluster drew; 0: none yet.
    pub(super) cluster_id: u64,
    /// Drawn for this handshake, in refusals too.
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

/// The calling side: says `hello` and answers what the listener, proven, says to it.
///
/// # Errors
/// In words: the connection broke, or the listener does not know the secret.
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

/// What a caller said, nothing of it proven yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) hello: Hello,
    pub(super) version: u8,
    /// The bytes of it.
    said: Vec<u8>,
}

impl Call {
    /// The listening side: reads a handshake. `Err(None)`: not our protocol, say nothing.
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

    /// Says `answer` and lets the caller prove itself; whether it did.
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
