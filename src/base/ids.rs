//! Defines a newtype for each kind of identifier, so that, for example, a tenant id cannot be passed as a queue id.
//!
//! Invariants:
//! 1. A name has only allowed characters and a valid length, because every constructor that takes text validates it.
//! 2. The state machine assigns numbers ([`TenantNo`], [`QueueNo`]) from 1 upwards, and never reuses them.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use crate::digits;
use crate::limits::{self, Bound};

/// Error for an invalid name. The message says what is wrong and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidName(pub String);

/// Compares names in the same order as `str`. Names are the keys of most maps, and are so short that an inline
/// comparison is faster than calling `memcmp`.
#[inline]
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    let (Some(x), Some(y)) = (a.first_chunk(), b.first_chunk()) else {
        return a.iter().cmp(b);
    };
    // Two generated ids nearly always differ in these 16 bytes.
    let head = u128::from_be_bytes(*x).cmp(&u128::from_be_bytes(*y));
    head.then_with(|| a.cmp(b))
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $check:path) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(SmolStr);

        impl $name {
            /// Creates the name after checking its characters and length.
            ///
            /// # Errors
            /// [`InvalidName`] that says what is wrong.
            pub fn new(text: &str) -> Result<Self, InvalidName> {
                $check(text)?;
                Ok(Self(SmolStr::new(text)))
            }

            /// The name as a string slice.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                compare(self.0.as_bytes(), other.0.as_bytes())
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name_type!(
    /// A tenant's name.
    TenantId,
    check_name
);
name_type!(
    /// A queue's name.
    QueueId,
    check_name
);
name_type!(
    /// A schedule's name, unique in its tenant.
    ScheduleId,
    check_name
);
name_type!(
    /// A calendar's name, unique in its tenant.
    CalendarId,
    check_name
);
name_type!(
    /// A channel's name, unique in its tenant.
    ChannelId,
    check_name
);
name_type!(
    /// An execution's id, unique in its tenant. Generated ids ([`ExecutionId::mint`]) are unique in the cluster.
    ExecutionId,
    check_name
);
name_type!(
    /// An access token's name, as shown to users and in the audit log. The name is not secret.
    TokenId,
    check_name
);
name_type!(
    /// The name of the handler that a worker must have.
    Kind,
    check_kind
);
name_type!(
    /// A worker's name, unique per process start.
    WorkerId,
    check_worker_id
);

impl TenantId {
    /// The tenant that always exists.
    #[must_use]
    pub fn default_tenant() -> Self {
        Self(SmolStr::new("default"))
    }
}

impl TokenId {
    /// The name of a person or machine from single sign-on. It contains `@` or `:`, so it never equals a name from [`Self::new`].
    ///
    /// # Errors
    /// [`InvalidName`] that says what is wrong.
    pub fn of_identity(text: &str) -> Result<Self, InvalidName> {
        check_length(text, &limits::IDENTITY_BYTES)?;
        check_chars(text, "letters, digits and ASCII punctuation", |c| {
            c.is_ascii_graphic() || c.is_alphanumeric()
        })?;
        let id = Self(SmolStr::new(text));
        match id.is_identity() {
            true => Ok(id),
            false => Err(InvalidName("must contain '@' or ':'".into())),
        }
    }

    /// The name of one session of this identity.
    #[must_use]
    pub fn session(&self, number: u64) -> Self {
        Self(SmolStr::new(format!("{self}.{number:08x}")))
    }

    /// Whether this id names an identity from single sign-on, or one of its sessions.
    #[must_use]
    pub fn is_identity(&self) -> bool {
        self.0.contains(['@', ':'])
    }
}

impl QueueId {
    /// The queue that always exists.
    #[must_use]
    pub fn default_queue() -> Self {
        Self(SmolStr::new("default"))
    }
}

impl ScheduleId {
    /// Derives a schedule's id from its schedule group and its key in that group. The client libraries compute the same
    /// id, so the algorithm must never change.
    #[must_use]
    pub fn of_key(group: &Kind, key: &str) -> Self {
        let hash = Sha256::new()
            .chain_update(group.as_str())
            .chain_update([0])
            .chain_update(key);
        let (prefix, hash) = (Self::group_prefix(group), first_128_bits(hash));
        Self(SmolStr::new(format!("{prefix}{hash:032x}")))
    }

    /// The prefix of every id that [`Self::of_key`] derives for `group`. When listing schedule groups, the server uses
    /// it to jump past all those ids at once.
    #[must_use]
    pub fn group_prefix(group: &Kind) -> String {
        let readable = |c: char| match c.is_ascii_alphanumeric() {
            true => c.to_ascii_lowercase(),
            false => '-',
        };
        let slug: String = group.as_str().chars().take(32).map(readable).collect();
        let hash = first_128_bits(Sha256::new().chain_update(group.as_str())) >> 96;
        format!("{slug}-{hash:08x}-")
    }
}

fn first_128_bits(hash: Sha256) -> u128 {
    let bytes: [u8; 32] = hash.finalize().into();
    let first = bytes.into_iter().take(16);
    first.fold(0, |bits, byte| (bits << 8) | u128::from(byte))
}

fn check_name(text: &str) -> Result<(), InvalidName> {
    let first = text.bytes().next();
    if !first.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
        return Err(InvalidName("must begin with a-z or 0-9".into()));
    }
    check_length(text, &limits::NAME_CHARACTERS)?;
    check_chars(text, "a-z, 0-9, '.', '_' and '-'", |c| {
        c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-')
    })
}

fn check_kind(text: &str) -> Result<(), InvalidName> {
    if !text
        .bytes()
        .next()
        .is_some_and(|b| b.is_ascii_alphanumeric())
    {
        return Err(InvalidName("must begin with a letter or a digit".into()));
    }
    check_length(text, &limits::NAME_CHARACTERS)?;
    check_chars(text, "letters, digits, '.', '_', '-', ':' and '/'", |c| {
        c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | ':' | '/')
    })
}

fn check_worker_id(text: &str) -> Result<(), InvalidName> {
    if text.is_empty() {
        return Err(InvalidName("must not be empty".into()));
    }
    check_length(text, &limits::WORKER_ID_CHARACTERS)?;
    check_chars(text, "printable ASCII characters other than space", |c| {
        c.is_ascii_graphic()
    })
}

fn check_length(text: &str, bound: &Bound) -> Result<(), InvalidName> {
    if text.len() > bound.longest() {
        return Err(InvalidName(format!(
            "has {} bytes; the maximum is {}",
            text.len(),
            bound.max
        )));
    }
    Ok(())
}

fn check_chars(text: &str, allowed: &str, ok: fn(char) -> bool) -> Result<(), InvalidName> {
    match text.char_indices().find(|(_, c)| !ok(*c)) {
        Some((at, c)) => Err(InvalidName(format!(
            "has {c:?} at byte {at}; use only {allowed}"
        ))),
        None => Ok(()),
    }
}

/// A tenant's number: the first part of every stored key of the tenant.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
#[serde(transparent)]
pub struct TenantNo(pub u32);

impl TenantNo {
    /// The tenant `default`.
    pub const DEFAULT: Self = Self(1);
}

/// A queue's number.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
#[serde(transparent)]
pub struct QueueNo(pub u32);

impl QueueNo {
    /// The queue `default`.
    pub const DEFAULT: Self = Self(1);
}

/// An object's version: the log position of the last user command that changed the object. It consists of the entry's
/// log index (plus the offset that restoring a backup adds) and the command's position in the entry, so an object's
/// revisions only grow. Clients treat it as opaque; it is shown as `8123.0`. The default means "never" or "does not
/// exist".
///
/// Stored and logged as one `u64`: log index × 2,048 + position.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Revision(u64);

/// A bulk operation's id: the log position of the command that created it. So an object with a smaller revision existed
/// before the operation.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
#[serde(transparent)]
pub struct OperationId(pub Revision);

impl OperationId {
    /// The log index of the entry that created the operation.
    #[must_use]
    pub const fn token(self) -> u64 {
        self.0.0 >> Revision::PLACE_BITS
    }
}

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Error for text that is not a valid revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a revision that this API returned; use the object's revision field or ETag header")]
pub struct NotARevision;

impl Revision {
    /// Maximum number of commands in one log entry, so that each has its own revision.
    pub const PLACES: u32 = 1 << Self::PLACE_BITS;
    const PLACE_BITS: u32 = u64::BITS - INDEX_BITS;

    /// The revision of the command at position `place` (below [`Revision::PLACES`]) in the entry with log index `token`
    /// (below 2^53). Higher bits are discarded.
    #[must_use]
    pub const fn new(token: u64, place: u32) -> Self {
        Self((token << Self::PLACE_BITS) | (place & (Self::PLACES - 1)) as u64)
    }

    /// Whether this is the default revision, which means "never" or "does not exist".
    #[must_use]
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }

    /// The revision as its stored integer, which sorts in log order.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// The revision as users see it, such as `8123.0`.
    #[must_use]
    pub fn text(self) -> String {
        self.between("")
    }

    /// The revision in quotes, as the `ETag` header has it.
    #[must_use]
    pub fn etag(self) -> String {
        self.between("\"")
    }

    fn between(self, quote: &str) -> String {
        let index = self.0 >> Self::PLACE_BITS;
        let place = self.0 & u64::from(Self::PLACES - 1);
        // Allocate the exact length: a string without spare capacity converts to an HTTP header
        // value without another allocation.
        let length = digits::count(index) + 1 + digits::count(place) + 2 * quote.len();
        let mut text = String::with_capacity(length);
        text.push_str(quote);
        digits::push(&mut text, index);
        text.push('.');
        digits::push(&mut text, place);
        text.push_str(quote);
        text
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl std::str::FromStr for Revision {
    type Err = NotARevision;

    fn from_str(text: &str) -> Result<Self, NotARevision> {
        let (token, place) = text.split_once('.').ok_or(NotARevision)?;
        let (Ok(token), Ok(place)) = (token.parse(), place.parse()) else {
            return Err(NotARevision);
        };
        let revision = Self::new(token, place);
        // Accept only the canonical form: no sign, no leading zeros and no overflow.
        (revision.to_string() == text)
            .then_some(revision)
            .ok_or(NotARevision)
    }
}

/// Alphabet of generated ids: Crockford's base 32 in lower case, which preserves sort order.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Bits of the log index in a generated id (integers in API responses stay below 2^53).
const INDEX_BITS: u32 = 53;
/// Number of bits in a generated id that distinguish the executions created by one Raft log entry.
const SLOT_BITS: u32 = 20;
/// Bits of the tenant's number.
const TENANT_BITS: u32 = 32;
/// Length of a generated id: 105 bits, at five bits per character.
const GENERATED_ID_LEN: usize = ((INDEX_BITS + SLOT_BITS + TENANT_BITS) / 5) as usize;

impl ExecutionId {
    /// Generates the id of the `slot`-th execution that the Raft log entry at `index` creates for `tenant`. `index`
    /// includes the offset that restoring a backup adds.
    ///
    /// The id has 21 characters and sorts by (index, slot). `index` must be below 2^53 and `slot` below 2^20; higher
    /// bits are discarded.
    #[must_use]
    pub fn mint(index: u64, slot: u32, tenant: TenantNo) -> Self {
        let mut bits = u128::from(index & ((1 << INDEX_BITS) - 1));
        bits = (bits << SLOT_BITS) | u128::from(slot & ((1 << SLOT_BITS) - 1));
        bits = (bits << TENANT_BITS) | u128::from(tenant.0);
        let mut text = String::with_capacity(GENERATED_ID_LEN);
        for place in (0..GENERATED_ID_LEN).rev() {
            let digit = (bits >> (place * 5)) as usize & 31;
            text.push(char::from(DIGITS.get(digit).copied().unwrap_or(b'0')));
        }
        Self(SmolStr::new(text))
    }

    /// The tenant encoded in a generated id, or `None` if the id does not have that format. An id chosen by a client
    /// can look generated, so callers must confirm the result by looking the execution up in that tenant.
    #[must_use]
    pub fn minted_tenant(&self) -> Option<TenantNo> {
        if self.0.len() != GENERATED_ID_LEN {
            return None;
        }
        let mut bits: u128 = 0;
        for byte in self.0.bytes() {
            let digit = DIGITS.iter().position(|d| *d == byte)?;
            bits = (bits << 5) | digit as u128;
        }
        u32::try_from(bits & u128::from(u32::MAX))
            .ok()
            .map(TenantNo)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_as_their_text() {
        let texts = (1..20).flat_map(|len| ["", "0z", "z0"].map(|end| "a".repeat(len) + end));
        let names: Vec<_> = texts.map(|text| QueueId::new(&text).unwrap()).collect();
        for a in &names {
            for b in &names {
                assert_eq!(a.cmp(b), a.as_str().cmp(b.as_str()), "{a} {b}");
            }
        }
    }

    #[test]
    fn names_are_checked() {
        for good in ["a", "0", "daily-report_1.x"] {
            assert!(TenantId::new(good).is_ok(), "{good}");
        }
        for bad in ["", "A", "-a", "a b", "a/b", "é", &"a".repeat(129)] {
            assert!(TenantId::new(bad).is_err(), "{bad}");
        }
        let err = ScheduleId::new("ab/c").expect_err("a slash is refused");
        assert!(err.to_string().contains("byte 2"), "{err}");
        assert!(Kind::new("Mail:send/v2").is_ok());
        assert!(WorkerId::new("host 1").is_err());
    }

    #[test]
    fn generated_ids_sort_by_log_position_and_encode_their_tenant() {
        let a = ExecutionId::mint(7, 9, TenantNo(3));
        let b = ExecutionId::mint(7, 10, TenantNo(1));
        let c = ExecutionId::mint(8, 0, TenantNo(2));
        assert!(a < b && b < c);
        assert_eq!(a.as_str().len(), 21);
        assert_eq!(a.minted_tenant(), Some(TenantNo(3)));
        assert!(ExecutionId::new(a.as_str()).is_ok());
        let top = ExecutionId::mint((1 << 53) - 1, (1 << 20) - 1, TenantNo(u32::MAX));
        assert_eq!(top.minted_tenant(), Some(TenantNo(u32::MAX)));
        assert_eq!(
            ExecutionId::new("order-77").map(|id| id.minted_tenant()),
            Ok(None)
        );
    }

    #[test]
    fn revisions_sort_by_the_log_and_read_back_in_one_form_only() {
        let last = Revision::PLACES - 1;
        let sorted = [
            Revision::default(),
            Revision::new(0, 1),
            Revision::new(1, 0),
            Revision::new(1, last),
            Revision::new(2, 0),
            Revision::new((1 << INDEX_BITS) - 1, last),
        ];
        assert!(sorted.is_sorted() && sorted[1] != sorted[2]);
        for revision in sorted {
            assert_eq!(revision.to_string().parse(), Ok(revision));
        }
        assert_eq!(Revision::new(8_123, 4).to_string(), "8123.4");
        for text in [
            "",
            "7",
            "7.",
            ".7",
            "+7.0",
            "07.0",
            "7.00",
            "7.2048",
            "7.0.0",
            "9007199254740992.0",
            "a.b",
        ] {
            assert_eq!(text.parse::<Revision>(), Err(NotARevision), "{text}");
        }
    }
}
