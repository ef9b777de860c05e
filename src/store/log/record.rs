//! Encodes and decodes the stored values of the Raft log: votes, entries and the last purged position (the watermark).
//! Each value has an envelope (format byte, kind, version, body, checksum) that is independent of the Raft library's
//! types.
//!
//! Invariants:
//! 1. A released layout never changes; a change needs a new version. The tests contain the golden bytes.
//! 2. Each entry's checksum is seeded with the previous entry's checksum. So a lost, repeated or reordered entry is
//!    detected even if every single entry is intact.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{LogBody, LogRecord, LogVote, Position};
use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};

/// First byte of every value of the log.
const FORMAT: u8 = 0xA7;
const VERSION: u8 = 1;
const KIND_VOTE: u16 = 1;
const KIND_PURGED: u16 = 2;
const KIND_BLANK: u16 = 16;
const KIND_MEMBERSHIP: u16 = 17;
const KIND_BATCH: u16 = 18;

/// A log entry together with its byte offset and checksums in this node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    pub record: LogRecord,
    /// Number of log bytes before this entry.
    pub offset: u64,
    /// Checksum of the previous entry, even if that entry has been purged.
    pub before: u64,
    /// Checksum of this entry, seeded with `before`.
    pub chain: u64,
}

/// Marks where the log begins, by describing the last entry that was purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgeWatermark {
    /// Last purged entry.
    pub position: Position,
    /// Checksum that seeds the checksum of the first remaining entry.
    pub chain: u64,
    /// Number of log bytes up to and including the last purged entry.
    pub offset: u64,
}

fn envelope(w: &mut Writer, kind: u16) {
    w.u8(FORMAT);
    w.u16(kind);
    w.u8(VERSION);
}

fn open_envelope(r: &mut Reader) -> Result<u16, Fault> {
    let format = r.u8()?;
    let kind = r.u16()?;
    let version = r.u8()?;
    if format != FORMAT || version != VERSION {
        return Err(Fault::UnknownFormat(format!(
            "the Raft log has a record that this version cannot read (format {format}, kind {kind}, version {version})"
        )));
    }
    Ok(kind)
}

/// Writes a position: three integers.
pub fn put_position(w: &mut Writer, position: &Position) {
    w.u64(position.term);
    w.u64(position.leader);
    w.u64(position.index);
}

/// Reads what [`put_position`] wrote.
///
/// # Errors
/// [`Fault::Corrupt`] when the bytes end too early.
pub fn take_position(r: &mut Reader) -> Result<Position, Fault> {
    Ok(Position {
        term: r.u64()?,
        leader: r.u64()?,
        index: r.u64()?,
    })
}

fn seal(mut w: Writer, seed: u64) -> (Vec<u8>, u64) {
    let sum = xxh3_64_with_seed(w.written(), seed);
    w.u64(sum);
    (w.finish(), sum)
}

fn check(bytes: &Bytes, seed: u64, what: &'static str) -> Result<(Bytes, u64), Fault> {
    let Some(split) = bytes.len().checked_sub(8) else {
        return Err(Fault::corrupt(format!(
            "{what}: the stored data ends too early"
        )));
    };
    let body = bytes.slice(..split);
    let stored = Reader::new(bytes.slice(split..), what).u64()?;
    if xxh3_64_with_seed(&body, seed) != stored {
        return Err(Fault::corrupt(format!("{what}: wrong checksum")));
    }
    Ok((body, stored))
}

/// Encodes a vote and appends its checksum.
pub fn encode_vote(vote: &LogVote) -> Vec<u8> {
    let mut w = Writer::with_capacity(32);
    envelope(&mut w, KIND_VOTE);
    w.u64(vote.term);
    w.u64(vote.leader);
    w.bool(vote.committed);
    seal(w, 0).0
}

/// Decodes the output of [`encode_vote`].
///
/// # Errors
/// [`Fault::UnknownFormat`] if a newer release wrote the value; [`Fault::Corrupt`] for anything else.
pub fn decode_vote(bytes: &Bytes) -> Result<LogVote, Fault> {
    let (body, _) = check(bytes, 0, "vote")?;
    let mut r = Reader::new(body, "vote");
    if open_envelope(&mut r)? != KIND_VOTE {
        return Err(r.bad("has the wrong record type"));
    }
    let vote = LogVote {
        term: r.u64()?,
        leader: r.u64()?,
        committed: r.bool()?,
    };
    r.end()?;
    Ok(vote)
}

/// Encodes the record of the last purged entry and appends its checksum.
pub fn encode_watermark(mark: &PurgeWatermark) -> Vec<u8> {
    let mut w = Writer::with_capacity(64);
    envelope(&mut w, KIND_PURGED);
    put_position(&mut w, &mark.position);
    w.u64(mark.chain);
    w.u64(mark.offset);
    seal(w, 0).0
}

/// Reads what [`encode_watermark`] wrote.
///
/// # Errors
/// As [`decode_vote`].
pub fn decode_watermark(bytes: &Bytes) -> Result<PurgeWatermark, Fault> {
    let (body, _) = check(bytes, 0, "purge watermark")?;
    let mut r = Reader::new(body, "purge watermark");
    if open_envelope(&mut r)? != KIND_PURGED {
        return Err(r.bad("has the wrong record type"));
    }
    let mark = PurgeWatermark {
        position: take_position(&mut r)?,
        chain: r.u64()?,
        offset: r.u64()?,
    };
    r.end()?;
    Ok(mark)
}

/// Encodes `record` after an entry with checksum `before`, at byte `offset` of the log; also returns its checksum.
pub fn encode_entry(record: &LogRecord, offset: u64, before: u64) -> (Vec<u8>, u64) {
    let body = record.body.bytes();
    let mut w = Writer::with_capacity(body.len() + 64);
    envelope(
        &mut w,
        match record.body {
            LogBody::Blank => KIND_BLANK,
            LogBody::Membership(_) => KIND_MEMBERSHIP,
            LogBody::Batch(_) => KIND_BATCH,
        },
    );
    put_position(&mut w, &record.position);
    w.u64(offset);
    w.u64(before);
    w.bytes(body);
    seal(w, before)
}

/// Decodes and verifies one entry.
pub fn decode_entry(bytes: &Bytes) -> Result<StoredEntry, Fault> {
    let mut r = Reader::new(bytes.clone(), "log entry");
    let kind = open_envelope(&mut r)?;
    let position = take_position(&mut r)?;
    let offset = r.u64()?;
    let before = r.u64()?;
    let payload = r.bytes()?;
    let (_, chain) = check(bytes, before, "log entry")?;
    if r.remaining() != 8 {
        return Err(r.bad("has unexpected trailing bytes"));
    }
    let body = match kind {
        KIND_BLANK if payload.is_empty() => LogBody::Blank,
        KIND_MEMBERSHIP => LogBody::Membership(payload),
        KIND_BATCH => LogBody::Batch(payload),
        other => return Err(Fault::UnknownFormat(format!("log entry of kind {other}"))),
    };
    Ok(StoredEntry {
        record: LogRecord { position, body },
        offset,
        before,
        chain,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> LogRecord {
        LogRecord {
            position: Position {
                term: 3,
                leader: 2,
                index: 9,
            },
            body: LogBody::Batch(Bytes::from_static(b"xy")),
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    #[test]
    fn golden_bytes_of_every_kind_stay_the_same() {
        let vote = LogVote {
            term: 5,
            leader: 1,
            committed: true,
        };
        assert_eq!(
            hex(&encode_vote(&vote)),
            "a7010001050000000000000001000000000000000186f3da3281880be7"
        );
        let (bytes, _) = encode_entry(&sample(), 100, 77);
        assert_eq!(
            hex(&bytes),
            "a71200010300000000000000020000000000000009000000000000006400000000000000\
             4d00000000000000020000007879a7d5aae4a0a5ad51"
        );
        let mark = PurgeWatermark {
            position: sample().position,
            chain: 7,
            offset: 8,
        };
        assert_eq!(
            hex(&encode_watermark(&mark)),
            "a702000103000000000000000200000000000000090000000000000007000000000000000800000000000000\
             39d474cae774156c"
        );
    }

    #[test]
    fn values_come_back_as_written() -> Result<(), Fault> {
        let (bytes, chain) = encode_entry(&sample(), 100, 77);
        let stored = decode_entry(&Bytes::from(bytes))?;
        assert_eq!(stored.record, sample());
        assert_eq!(
            (stored.offset, stored.before, stored.chain),
            (100, 77, chain)
        );
        let vote = LogVote {
            term: 5,
            leader: 1,
            committed: false,
        };
        assert_eq!(decode_vote(&Bytes::from(encode_vote(&vote)))?, vote);
        let mark = PurgeWatermark {
            position: sample().position,
            chain: 7,
            offset: 8,
        };
        assert_eq!(
            decode_watermark(&Bytes::from(encode_watermark(&mark)))?,
            mark
        );
        let weight = encode_entry(&sample(), 0, 0).0.len() as u64;
        assert_eq!(weight, sample().weight());
        Ok(())
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let (bytes, _) = encode_entry(&sample(), 100, 77);
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut bad = bytes.clone();
                bad[at] ^= 1 << bit;
                assert!(
                    decode_entry(&Bytes::from(bad)).is_err(),
                    "byte {at} bit {bit}"
                );
            }
        }
    }

    #[test]
    fn unknown_version_is_named_and_rejected() {
        let (mut bytes, _) = encode_entry(&sample(), 0, 0);
        bytes[3] = 2;
        let answer = decode_entry(&Bytes::from(bytes));
        assert!(matches!(answer, Err(Fault::UnknownFormat(_))));
    }
}
