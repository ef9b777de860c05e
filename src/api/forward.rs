//! Encodes the requests that followers forward to the leader over [`punctual_raft::Forward`], and their responses.
//! [`ForwardReceiver`] handles them on the leader.
//!
//! Invariant: a forwarded request is never forwarded again.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bincode::Options;
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::Api;
use crate::access::recorder::receive_records;
use crate::access::{self, Credential};
use crate::dispatch::RequestOrigin;
use crate::idempotency::fingerprint;
use crate::reply::Reply;
use crate::request::Request;
use punctual_base::framing::bincode;
use punctual_base::time::Timestamp;
use punctual_raft::ForwardHandler;
use punctual_validate::problem::{Code, Error};

/// The format version, which is the first byte of requests and responses. A new layout needs a new number.
const FORMAT: u8 = 1;
/// Maximum message size: the largest body, plus headers.
const MESSAGE_MAX: u64 = 9 * 1024 * 1024;
/// The internal header that carries the caller's credential. Clients cannot set it, because it is not in
/// [`crate::request::HEADERS`].
const CREDENTIAL: &str = "credential";
/// Timeout for a forwarded request that is always quick, such as a submission.
pub const DEADLINE: Duration = Duration::from_secs(20);
/// Timeout for a forwarded request that may be slow, such as a plan. It matches a client's longest attempt. The request
/// ends sooner if the client gives up or the leader is lost.
pub const SLOW_DEADLINE: Duration = Duration::from_secs(300);
/// Timeout for a forwarded long poll, which waits up to 60 s for jobs or a result.
pub const WAITING_DEADLINE: Duration = Duration::from_secs(75);

#[derive(Serialize, Deserialize)]
struct RequestMessage<'a> {
    method: &'a str,
    path: &'a str,
    query: &'a str,
    headers: Vec<(&'a str, &'a str)>,
    #[serde(with = "serde_bytes")]
    body: &'a [u8],
    request_id: &'a str,
}

#[derive(Serialize, Deserialize)]
struct ReplyMessage<'a> {
    status: u16,
    content_type: &'a str,
    headers: Cow<'a, [(Cow<'static, str>, String)]>,
    #[serde(with = "serde_bytes")]
    body: &'a [u8],
}

fn encode<T: Serialize>(message: &T, body_bytes: usize) -> Result<Bytes, Error> {
    // Reserve extra space for a typical path and headers.
    let mut out = Vec::with_capacity(body_bytes + 256);
    out.push(FORMAT);
    bincode(MESSAGE_MAX)
        .serialize_into(&mut out, message)
        .map_err(|_| {
            Error::new(
                Code::BodyTooLarge,
                "the request is too large to be forwarded",
            )
        })?;
    Ok(Bytes::from(out))
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let (format, rest) = bytes.split_first()?;
    if *format != FORMAT {
        return None;
    }
    bincode(MESSAGE_MAX).deserialize(rest).ok()
}

/// Encodes a request for forwarding.
///
/// # Errors
/// `body_too_large`.
pub fn encode_request(request: &Request) -> Result<Bytes, Error> {
    let credential = request.credential.to_peer();
    let headers = request
        .headers
        .iter()
        .map(|(name, value)| (&**name, &**value));
    let headers = headers.chain(credential.as_deref().map(|text| (CREDENTIAL, text)));
    let message = RequestMessage {
        method: &request.method,
        path: &request.path,
        query: &request.query,
        headers: headers.collect(),
        body: &request.body,
        request_id: &request.request_id,
    };
    encode(&message, request.body.len())
}

/// Decodes the leader's response.
///
/// # Errors
/// `internal` if the bytes cannot be decoded, for example because the leader runs another version.
pub fn decode_reply(bytes: &Bytes) -> Result<Reply, Error> {
    let message: ReplyMessage<'_> = decode(bytes).ok_or_else(|| {
        Error::new(
            Code::Internal,
            "the leader's response cannot be read; check that both nodes run the same version",
        )
    })?;
    Ok(Reply {
        status: message.status,
        content_type: message.content_type.to_owned().into(),
        headers: message.headers.into_owned(),
        body: bytes.slice_ref(message.body),
        stream: None,
    })
}

fn encode_reply(reply: &Reply) -> Bytes {
    let message = ReplyMessage {
        status: reply.status,
        content_type: &reply.content_type,
        headers: Cow::Borrowed(&reply.headers),
        body: &reply.body,
    };
    encode(&message, reply.body.len()).unwrap_or_default()
}

/// The encoded response to forwarded requests while this node's API is still starting.
#[must_use]
pub fn starting_response() -> Bytes {
    let error = Error::new(
        Code::NoLeader,
        "the leader is still starting; nothing was done",
    );
    encode_reply(&Reply::problem(&error, ""))
}

/// Handles the requests that other nodes forward to this node.
pub struct ForwardReceiver(Arc<Api>);

impl ForwardReceiver {
    #[must_use]
    pub fn new(api: Arc<Api>) -> Self {
        Self(api)
    }
}

impl ForwardHandler for ForwardReceiver {
    fn handle(&self, from: u64, request: Bytes) -> BoxFuture<'static, Bytes> {
        let api = Arc::clone(&self.0);
        Box::pin(async move {
            let Some(message) = decode::<RequestMessage<'_>>(&request) else {
                let error = Error::new(
                    Code::Internal,
                    format!("node {from} uses a different protocol version"),
                );
                return encode_reply(&Reply::problem(&error, ""));
            };
            let mut headers = message.headers;
            let place = headers.iter().position(|(name, _)| *name == CREDENTIAL);
            let credential = place.map(|place| headers.swap_remove(place).1);
            if message.path == crate::problems::node_warnings::PATH {
                api.problems.nodes.receive(from, message.body);
                return encode_reply(&Reply::empty());
            }
            if message.path == crate::node_settings::PATH {
                api.settings.receive(from, message.body);
                return encode_reply(&Reply::empty());
            }
            if message.path == access::NOTES_PATH {
                return encode_reply(
                    &receive_records(&api, &request.slice_ref(message.body)).await,
                );
            }
            let request = Request {
                method: message.method.to_owned(),
                path: message.path.to_owned(),
                query: message.query.to_owned(),
                headers: headers
                    .iter()
                    .map(|&(name, value)| (name.into(), value.into()))
                    .collect(),
                credential: credential.map_or(Credential::None, Credential::of_peer),
                body: request.slice_ref(message.body),
                request_id: message.request_id.to_owned(),
                began: Timestamp::EPOCH,
            };
            encode_reply(&api.respond(request, RequestOrigin::Peer).await)
        })
    }
}

/// Adds `X-Leader-Id`, which differs between clusters and between terms, unless the cluster has no id yet.
///
/// Behind a proxy or a tunnel, the address in `X-Leader` may lead to another cluster. A forwarded response and the leader's
/// own `/readyz` carry the same value, so a client can check the address before it sends its token there.
pub fn with_leader_id(api: &Api, reply: Reply, term: u64) -> Reply {
    let cluster = api.replica.memory().cluster.id;
    if cluster == 0 {
        return reply;
    }
    let id = fingerprint(format!("leader {cluster} {term}").as_bytes());
    reply.with("x-leader-id", format!("{id:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_layout_that_earlier_releases_read() {
        let request = Request {
            method: "PUT".into(),
            path: "/p".into(),
            query: "q".into(),
            credential: Credential::Token([0x0a; 32]),
            body: Bytes::from_static(b"{}"),
            request_id: "r".into(),
            ..Request::default()
        };
        let headers = vec![("credential", "0a".repeat(32))];
        let fields = ("PUT", "/p", "q", headers, b"{}".to_vec(), "r");
        assert_eq!(
            encode_request(&request).unwrap(),
            encode(&fields, 0).unwrap()
        );
        let reply = Reply::raw(412, "text/plain", "no").with("etag", "1");
        let fields = (412_u16, "text/plain", vec![("etag", "1")], b"no".to_vec());
        assert_eq!(encode_reply(&reply), encode(&fields, 0).unwrap());
    }

    #[test]
    fn requests_and_responses_round_trip_between_nodes() {
        let request = Request {
            method: "PUT".into(),
            path: "/v1/x".into(),
            headers: vec![("if-match".into(), "\"1\"".into())],
            body: Bytes::from_static(b"{}"),
            ..Request::default()
        };
        let bytes = encode_request(&request).unwrap();
        let message: RequestMessage<'_> = decode(&bytes).unwrap();
        assert_eq!((message.method, message.body), ("PUT", b"{}" as &[u8]));
        let reply =
            Reply::raw(412, "text/plain", "no").etag(punctual_base::ids::Revision::new(7, 0));
        assert_eq!(decode_reply(&encode_reply(&reply)).unwrap(), reply);
        let early = decode_reply(&starting_response()).unwrap();
        assert_eq!(
            (early.status, early.header("retry-after")),
            (503, Some("1"))
        );
        assert!(decode_reply(&Bytes::from_static(b"\x02nonsense")).is_err());
    }
}
