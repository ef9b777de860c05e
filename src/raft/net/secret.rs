//! Parses the cluster's shared peer secrets, and creates and verifies the HMAC proofs of the handshake.
//!
//! Invariants:
//! 1. Only the secret's hash is kept. Neither the secret nor the hash is ever shown, logged or sent.
//! 2. The `hmac` crate compares proofs in constant time.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use punctual_base::text::{self, MARK};

/// Size of an HMAC proof in bytes.
pub(super) const PROOF: usize = 32;
/// Allowed length of a secret. A shorter one could be guessed from a recorded handshake.
const SECRET_LENGTH: std::ops::RangeInclusive<usize> = 32..=256;
const HOW: &str = "generate one with: openssl rand -hex 32";

/// The side of the connection that creates a proof. One side's proof is not valid for the other.
#[derive(Clone, Copy, Debug)]
pub(super) enum HandshakeSide {
    /// The node that opened the connection.
    Caller,
    /// The node that accepted the connection.
    Listener,
}

/// One secret, hashed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Secret([u8; 32]);

impl Secret {
    fn of(word: &str) -> Self {
        Self(Sha256::digest(word.as_bytes()).into())
    }

    fn mac(&self, side: HandshakeSide, said: &[&[u8]]) -> Hmac<Sha256> {
        // Pad the key with zeros to one block, as HMAC does with short keys.
        let mut key = [0; 64];
        for (place, byte) in key.iter_mut().zip(self.0) {
            *place = byte;
        }
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(match side {
            HandshakeSide::Caller => b"punctual peer caller",
            HandshakeSide::Listener => b"punctual peer listen",
        });
        for part in said {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }

    /// Computes the HMAC over the handshake messages `said`, which proves that `side` knows this secret.
    pub(super) fn prove(&self, side: HandshakeSide, said: &[&[u8]]) -> [u8; PROOF] {
        self.mac(side, said).finalize().into_bytes().into()
    }
}

/// The cluster's current peer secret, and the previous one during a rotation. Without a secret, the handshake
/// authenticates no one. Clones share their content, so that [`Self::replace`] updates all of them.
#[derive(Clone, Default)]
pub struct PeerSecrets(Arc<Mutex<SecretKeys>>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct SecretKeys {
    /// The current and previous secrets. In a handshake, this node proves to the connecting node that it knows each.
    offered: [Secret; 2],
    /// The secrets accepted from other nodes: the current and previous one, each with and without a byte order mark.
    /// Punctual 0.1 treated a file's byte order mark as part of its first secret.
    accepted: [Secret; 4],
}

impl PartialEq for PeerSecrets {
    fn eq(&self, other: &Self) -> bool {
        self.keys() == other.keys()
    }
}

impl Eq for PeerSecrets {}

impl fmt::Debug for PeerSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.are_set() { "set" } else { "none" })
    }
}

impl PeerSecrets {
    /// Parses one or two secrets, separated by whitespace.
    ///
    /// # Errors
    /// Returns the problem and its fix, without quoting the input.
    pub fn read(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text::trim(text).split_whitespace().collect();
        let (new, earlier) = match words[..] {
            [] => return Err(format!("is empty; {HOW}")),
            [only] => (only, only),
            [new, earlier] => (new, earlier),
            _ => {
                return Err(
                    "holds more than two secrets; keep only the new one and the previous one"
                        .into(),
                );
            }
        };
        let marked = |word: &str| format!("{MARK}{word}");
        let is_marked = text.starts_with(&marked(new));
        let fits = |word: &str| {
            SECRET_LENGTH.contains(&word.len())
                || (is_marked && word == new && SECRET_LENGTH.contains(&marked(word).len()))
        };
        if !fits(new) || !fits(earlier) {
            return Err(format!(
                "is shorter than 32 characters or longer than 256; {HOW}"
            ));
        }
        let accepted = [new, earlier, &marked(new), &marked(earlier)].map(Secret::of);
        let [new, earlier, marked_new, _] = accepted;
        let offered = [if is_marked { marked_new } else { new }, earlier];
        Ok(Self::of(SecretKeys { offered, accepted }))
    }

    /// Reads the secrets from a file.
    ///
    /// # Errors
    /// Returns the problem and its fix, without quoting the file.
    pub fn read_file(path: &Path) -> Result<Self, String> {
        let unreadable = |error| format!("cannot be read: {error}");
        let bytes = File::open(path).and_then(text::read_bytes);
        let bytes = bytes.map_err(unreadable)?;
        let text = text::decode(&bytes).map_err(unreadable)?;
        match bytes.starts_with(MARK.as_bytes()) {
            true => Self::read(&format!("{MARK}{text}")),
            false => Self::read(&text),
        }
    }

    fn of(keys: SecretKeys) -> Self {
        Self(Arc::new(Mutex::new(keys)))
    }

    fn keys(&self) -> SecretKeys {
        *self.0.lock()
    }

    /// Uses `new` for connections that are opened from now on.
    pub fn replace(&self, new: &Self) {
        let new = new.keys();
        *self.0.lock() = new;
    }

    /// Whether a secret is configured.
    #[must_use]
    pub fn are_set(&self) -> bool {
        self.keys() != SecretKeys::default()
    }

    /// Creates one proof per secret, so that the other side can verify whichever it knows.
    pub(super) fn prove(&self, side: HandshakeSide, said: &[&[u8]]) -> [[u8; PROOF]; 2] {
        self.keys().offered.map(|secret| secret.prove(side, said))
    }

    /// The secret that both sides know, if one of `proofs` was made with it.
    pub(super) fn shared(
        &self,
        side: HandshakeSide,
        said: &[&[u8]],
        proofs: &[u8],
    ) -> Option<Secret> {
        let proven = |secret: &Secret| {
            let mut each = proofs.as_chunks::<PROOF>().0.iter();
            each.any(|proof| secret.mac(side, said).verify_slice(proof).is_ok())
        };
        self.keys().accepted.into_iter().find(proven)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    #[test]
    fn a_proof_is_valid_only_for_its_secret_side_and_messages() {
        let (old, new) = (PeerSecrets::read(OLD), PeerSecrets::read(NEW));
        let (old, new) = (old.expect("a secret"), new.expect("a secret"));
        let said: &[&[u8]] = &[b"ab", b"c"];
        let proofs = old.prove(HandshakeSide::Caller, said).concat();
        assert!(old.shared(HandshakeSide::Caller, said, &proofs).is_some());
        assert!(new.shared(HandshakeSide::Caller, said, &proofs).is_none());
        assert!(old.shared(HandshakeSide::Listener, said, &proofs).is_none());
        assert!(
            old.shared(HandshakeSide::Caller, &[b"a", b"bc"], &proofs)
                .is_none()
        );
        assert!(
            PeerSecrets::default()
                .shared(HandshakeSide::Caller, said, &proofs)
                .is_none()
        );
        assert!(old.shared(HandshakeSide::Caller, said, &[]).is_none());
    }

    #[test]
    fn while_a_secret_is_changed_old_and_new_nodes_understand_each_other() {
        let read = |text: &str| PeerSecrets::read(text).expect("secrets");
        let (old, both, new) = (read(OLD), read(&format!("{NEW}\n{OLD}\n")), read(NEW));
        let meet = |a: &PeerSecrets, b: &PeerSecrets| {
            let proofs = a.prove(HandshakeSide::Listener, &[]).concat();
            b.shared(HandshakeSide::Listener, &[], &proofs).is_some()
        };
        for (a, b) in [(&old, &both), (&both, &old), (&both, &new), (&new, &both)] {
            assert!(meet(a, b));
        }
        assert!(!meet(&old, &new));
    }

    /// Simulates a handshake, and returns whether it succeeds. The caller finds a secret that matches one of the
    /// listener's proofs, then proves that it knows that secret.
    fn connects(caller: &PeerSecrets, listener: &PeerSecrets) -> bool {
        let proofs = listener.prove(HandshakeSide::Listener, &[]).concat();
        let secret = caller.shared(HandshakeSide::Listener, &[], &proofs);
        let proof = secret.map(|secret| secret.prove(HandshakeSide::Caller, &[]));
        proof.is_some_and(|proof| {
            listener
                .shared(HandshakeSide::Caller, &[], &proof)
                .is_some()
        })
    }

    #[test]
    fn a_byte_order_mark_separates_neither_current_nodes_nor_those_of_version_0_1() {
        let current = |text: &str| PeerSecrets::read(text).expect("secrets");
        let released = |text: &str| {
            let words: Vec<_> = text.split_whitespace().map(Secret::of).collect();
            let offered = [words[0], words[words.len() - 1]];
            let accepted = [offered[0], offered[1], offered[0], offered[1]];
            PeerSecrets::of(SecretKeys { offered, accepted })
        };
        let talk = |a: &PeerSecrets, b: &PeerSecrets| connects(a, b) && connects(b, a);
        let clean = [OLD.to_owned(), format!("{NEW}\r\n{OLD}"), NEW.to_owned()];
        let marked = clean.clone().map(|text| format!("{MARK}{text}"));
        let files = || clean.iter().chain(&marked);
        for (a, b) in files().flat_map(|a| files().map(move |b| (a, b))) {
            let share = [OLD, NEW].iter().any(|s| a.contains(s) && b.contains(s));
            assert_eq!(talk(&current(a), &current(b)), share, "{a:?} {b:?}");
            if talk(&released(a), &released(b)) {
                assert!(talk(&current(a), &released(b)), "{a:?} {b:?}");
            }
        }
        assert!(PeerSecrets::read(&format!("{MARK}{}", "a".repeat(29))).is_ok());
    }

    #[test]
    fn errors_and_debug_output_never_contain_the_secret() {
        let short = PeerSecrets::read("hunter2").expect_err("too short");
        assert!(!short.contains("hunter2") && short.contains("openssl rand -hex 32"));
        assert!(PeerSecrets::read(" \n").is_err());
        assert!(PeerSecrets::read(&format!("{OLD} {NEW} {OLD}")).is_err());
        let secrets = PeerSecrets::read(OLD).expect("a secret");
        assert_eq!(format!("{secrets:?}"), "set");
        assert_eq!(format!("{:?}", PeerSecrets::default()), "none");
    }
}
