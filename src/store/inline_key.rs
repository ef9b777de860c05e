//! Provides a key type for in-memory ordered maps. Short keys are compared without following a pointer or calling
//! `memcmp`.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Deref};

use crate::KeyRange;

/// Large enough for the keys of executions with generated ids, in every column family.
const INLINE_BYTES: usize = 40;

/// A byte string with an inline prefix. It sorts in the same order as its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InlineKey {
    /// The first bytes, padded with zeros.
    head: [u8; INLINE_BYTES],
    whole: KeyStorage,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KeyStorage {
    /// The whole key fits in `InlineKey::head`, and has this length.
    Inline(usize),
    Long(Box<[u8]>),
}

impl InlineKey {
    #[must_use]
    #[inline]
    pub fn new(bytes: &[u8]) -> Self {
        let (mut head, len) = ([0; INLINE_BYTES], bytes.len().min(INLINE_BYTES));
        head[..len].copy_from_slice(&bytes[..len]);
        let whole = match len == bytes.len() {
            true => KeyStorage::Inline(len),
            false => KeyStorage::Long(bytes.into()),
        };
        Self { head, whole }
    }

    /// Joins `parts` into one key.
    #[inline]
    pub(crate) fn concat<const N: usize>(parts: [&[u8]; N]) -> Self {
        let (mut head, mut len) = ([0; INLINE_BYTES], 0);
        for part in parts {
            let Some(place) = head.get_mut(len..len + part.len()) else {
                return Self::new(&parts.concat());
            };
            place.copy_from_slice(part);
            len += part.len();
        }
        let whole = KeyStorage::Inline(len);
        Self { head, whole }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.whole {
            KeyStorage::Inline(_) => 0,
            KeyStorage::Long(bytes) => bytes.len(),
        }
    }

    pub(crate) fn bounds(range: &KeyRange) -> (Bound<Self>, Bound<Self>) {
        let to = range.to.as_deref().map(Self::new);
        let to = to.map_or(Bound::Unbounded, Bound::Excluded);
        (Bound::Included(Self::new(&range.from)), to)
    }
}

impl From<Vec<u8>> for InlineKey {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(&bytes)
    }
}

impl Deref for InlineKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.whole {
            KeyStorage::Inline(len) => &self.head[..*len],
            KeyStorage::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for InlineKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Hash for InlineKey {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Ord for InlineKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        for (a, b) in self.head.as_chunks().0.iter().zip(other.head.as_chunks().0) {
            if a != b {
                return u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b));
            }
        }
        self.whole.cmp(&other.whole)
    }
}

impl PartialOrd for InlineKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_bytes_at_every_length() {
        let ends: [&[u8]; 5] = [&[], &[1], &[1, 0], &[0, 255], &[255]];
        let zeros = (0..INLINE_BYTES + 3).map(|len| vec![0; len]);
        let keys = zeros.flat_map(|zeros| ends.map(|end| [&zeros, end].concat()));
        let keys: Vec<_> = keys.collect();
        for a in &keys {
            assert_eq!(&*InlineKey::new(a), a);
            let (start, end) = a.split_at(a.len() / 2);
            assert_eq!(InlineKey::concat([start, end]), InlineKey::new(a));
            for b in &keys {
                assert_eq!(InlineKey::new(a).cmp(&InlineKey::new(b)), a.cmp(b));
            }
        }
    }
}
