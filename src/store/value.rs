//! Encodes and decodes stored values. Each value has a header with its format and type, so that an older node stops at
//! a newer release's value instead of misreading it.
//!
//! The layout is `format u8 | kind u16 le | version u8 | body`, where the body is a [record] in that format.
//! `model::rows` assigns the kinds.
//!
//! Invariant: a (kind, version) pair always identifies the same type. Adding a field needs no new version; only
//! changing the meaning of existing fields does.

use punctual_base::fault::Fault;
use punctual_base::record::{self, Format};
pub use punctual_model::rows::StoredRow;

/// Largest stored value, in bytes (a final execution with attempts, errors and result).
pub const VALUE_MAX: usize = 2 * 1024 * 1024;
const HEADER_LEN: usize = 4;

/// Encodes a value with its header.
///
/// # Errors
/// [`Fault::Invariant`] if the result exceeds [`VALUE_MAX`]. The limits on requests should prevent that.
pub fn encode<T: StoredRow>(value: &T) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::new();
    encode_into(value, &mut out).map(|()| out)
}

/// Like [`encode`], but writes into `out`, replacing its content.
pub(crate) fn encode_into<T: StoredRow>(value: &T, out: &mut Vec<u8>) -> Result<(), Fault> {
    out.clear();
    out.reserve(512);
    out.push(record::FORMAT);
    out.extend_from_slice(&T::KIND.to_le_bytes());
    out.push(T::VERSION);
    record::encode_without_level(value, out)
        .map_err(|e| Fault::invariant(format!("value of kind {}: {e}", T::KIND)))?;
    if out.len() > VALUE_MAX {
        let len = out.len();
        return Err(Fault::invariant(format!(
            "value of kind {} with {len} bytes; the maximum is {VALUE_MAX}",
            T::KIND
        )));
    }
    Ok(())
}

/// The [`StoredRow::KIND`] in a value's header.
pub(crate) fn kind(bytes: &[u8]) -> Option<u16> {
    let [_, low, high] = *bytes.first_chunk()?;
    Some(u16::from_le_bytes([low, high]))
}

/// Decodes a value.
///
/// # Errors
/// [`Fault::UnknownFormat`] for a newer format or version; [`Fault::Corrupt`] for anything else.
pub fn decode<T: StoredRow>(bytes: &[u8]) -> Result<T, Fault> {
    let short = || {
        Fault::corrupt(format!(
            "a stored value is too short ({} bytes)",
            bytes.len()
        ))
    };
    let (header, body) = bytes.split_at_checked(HEADER_LEN).ok_or_else(short)?;
    let [format, low, high, version] = *header else {
        return Err(short());
    };
    let kind = u16::from_le_bytes([low, high]);
    let format = Format::from_byte(format, "value")?;
    if kind != T::KIND {
        return Err(Fault::corrupt(format!(
            "a stored row has type {kind} where type {} is expected",
            T::KIND
        )));
    }
    if version != T::VERSION {
        return Err(Fault::UnknownFormat(format!(
            "stored row of type {kind}, version {version}"
        )));
    }
    record::decode(format, body).map_err(|e| e.into_fault(&format!("stored row of type {kind}")))
}

/// Converts a value from an earlier format to the current one. Returns `None` for any other bytes.
#[must_use]
pub fn rewritten(bytes: &[u8]) -> Option<Vec<u8>> {
    let (&[format, low, high, version], body) = bytes.split_first_chunk()?;
    if format == record::FORMAT {
        return None;
    }
    let format = Format::from_byte(format, "value").ok()?;
    let mut out = vec![record::FORMAT, low, high, version];
    punctual_model::rows::rewrite(u16::from_le_bytes([low, high]), format, body, &mut out)?;
    Some(out)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct Row {
        ready: u64,
    }

    impl StoredRow for Row {
        const KIND: u16 = 6;
        const VERSION: u8 = 1;
    }

    #[test]
    fn unknown_formats_are_distinguished_from_corruption() {
        let row = Row { ready: 3 };
        let bytes = encode(&row).expect("encodes");
        assert_eq!(decode::<Row>(&bytes).expect("decodes"), row);
        for header in [[2, 6, 0, 9], [3, 6, 0, 1]] {
            let newer = [&header, &bytes[4..]].concat();
            assert!(matches!(
                decode::<Row>(&newer),
                Err(Fault::UnknownFormat(_))
            ));
        }
        let longer = [&bytes[..], &[0]].concat();
        assert!(matches!(decode::<Row>(&longer), Err(Fault::Corrupt(_))));
        assert!(matches!(decode::<Row>(&[1]), Err(Fault::Corrupt(_))));
    }
}
