//! Tests that every peer message survives a round trip, and that damaged messages are rejected.

use xxhash_rust::xxh3::xxh3_64;

use super::*;
use punctual_store::log::LogBody;

fn vote() -> LogVote {
    LogVote {
        term: 4,
        leader: 2,
        committed: true,
    }
}

fn position(index: u64) -> Position {
    Position {
        term: 4,
        leader: 2,
        index,
    }
}

fn requests() -> Vec<Request> {
    let bodies = [
        LogBody::Blank,
        LogBody::Membership(Bytes::from_static(b"members")),
        LogBody::Batch(Bytes::from_static(b"batch")),
    ];
    let records = bodies
        .into_iter()
        .zip(8..)
        .map(|(body, index)| LogRecord {
            position: position(index),
            body,
        })
        .collect();
    vec![
        Request::Append {
            vote: vote(),
            prev: Some(position(7)),
            commit: None,
            records,
        },
        Request::Vote {
            vote: vote(),
            last: None,
            transfer: true,
            pre: false,
        },
        Request::Transfer {
            from: vote(),
            to: 3,
            last: Some(position(1)),
        },
        Request::ReadIndex,
        Request::SnapshotBegin {
            vote: vote(),
            last: Some(position(9)),
            membership: Some((position(1), b"m".to_vec())),
            files: vec![("000001.sst".into(), 12), ("CURRENT".into(), 0)],
        },
        Request::SnapshotChunk {
            session: 5,
            file: 1,
            offset: 4096,
            checksum: 99,
            bytes: Bytes::from_static(b"data"),
        },
        Request::SnapshotEnd { session: 5 },
        Request::Forward(Bytes::from_static(b"request")),
        Request::Clock,
    ]
}

fn replies() -> Vec<Reply> {
    vec![
        Reply::Appended(None),
        Reply::Appended(Some(None)),
        Reply::Appended(Some(Some(position(3)))),
        Reply::Conflict,
        Reply::HigherVote(vote()),
        Reply::Voted {
            vote: vote(),
            granted: true,
            last: Some(position(2)),
        },
        Reply::Transferred(false),
        Reply::ReadIndex(77),
        Reply::Clock {
            wall: -1,
            digests: Vec::new(),
            reads: 2,
            own: Witnessed::default(),
            yours: Witnessed::default(),
        },
        Reply::NotLeader,
        Reply::NoQuorum,
        Reply::Session(3),
        Reply::Installed(vote()),
        Reply::Forwarded(Bytes::from_static(b"answer")),
        Reply::Failed("why".into()),
    ]
}

#[test]
fn every_message_comes_back_as_written() -> Result<(), Fault> {
    for request in requests() {
        assert_eq!(Request::decode(&request.encode())?, request);
    }
    for reply in replies() {
        assert_eq!(Reply::decode(&reply.encode())?, reply);
    }
    Ok(())
}

#[test]
fn a_clock_response_carries_log_positions() -> Result<(), Fault> {
    let answer = Reply::Clock {
        wall: 7,
        digests: vec![Digest {
            index: 5,
            scope: punctual_state::digest::Scope::Whole,
            sum: u64::MAX,
        }],
        reads: 2,
        own: Witnessed {
            vote: Some(vote()),
            last: None,
        },
        yours: Witnessed {
            vote: None,
            last: Some(9),
        },
    };
    assert_eq!(Reply::decode(&answer.encode())?, answer);
    Ok(())
}

#[test]
fn a_truncated_or_extended_message_is_rejected() {
    for bytes in requests().iter().map(Request::encode) {
        for len in 0..bytes.len() {
            assert!(Request::decode(&bytes[..len]).is_err());
        }
        let mut longer = bytes.to_vec();
        longer.push(0);
        assert!(Request::decode(&longer).is_err());
    }
    for bytes in replies().iter().map(Reply::encode) {
        for len in 0..bytes.len() {
            assert!(Reply::decode(&bytes[..len]).is_err());
        }
    }
}

/// A message with fields or variants from a newer version is rejected, with an error that says so.
#[test]
fn unknown_fields_and_kinds_are_named() {
    let clock = Request::Clock.encode();
    let [kind] = clock[..] else {
        panic!("a request without fields is its kind");
    };
    let mut vote = Reply::HigherVote(vote()).encode().to_vec();
    vote[1] = 4;
    vote.push(1);
    let answers = [
        Request::decode(&[kind + 50]).map(drop),
        Reply::decode(&vote).map(drop),
    ];
    for (answer, said) in answers
        .into_iter()
        .zip(["variant 58", "field 4 of LogVote"])
    {
        let is_named = matches!(&answer, Err(Fault::UnknownFormat(why)) if why.contains(said));
        assert!(is_named, "{answer:?}");
    }
}

#[test]
fn a_list_longer_than_its_message_is_rejected() {
    let heartbeat = heartbeat().encode();
    let (_, start) = heartbeat.split_last().expect("bytes");
    let endless = [start, &[1, 0, 0, 0xFE, 0xFF, 0xFF, 0xFF, 0xFF]].concat();
    assert!(Request::decode(&endless).is_err());
}

fn heartbeat() -> Request {
    Request::Append {
        vote: vote(),
        prev: None,
        commit: None,
        records: Vec::new(),
    }
}

/// Nodes of different releases must understand each other, so a message's encoding may only gain fields at its end.
#[test]
fn bytes_are_frozen() {
    assert_eq!(heartbeat().encode()[..], [0, 1, 3, 4, 2, 1]);
    let requests = requests().iter().map(Request::encode).collect::<Vec<_>>();
    let replies = replies().iter().map(Reply::encode).collect::<Vec<_>>();
    let sums = [requests, replies].map(|all| xxh3_64(&all.concat()));
    assert_eq!(
        sums,
        [14_431_620_872_869_025_020, 9_064_624_827_976_290_247]
    );
}
