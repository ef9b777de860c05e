//! Caches the hash of each connection's most recent token, because hashing costs more than all other checks of a
//! request.
//!
//! Invariant: only the hash is cached. The token's permissions are looked up for every request, so a revoked token
//! fails at once.

use std::fmt;

use parking_lot::Mutex;

use super::{TOKEN_LENGTH, constant_time_eq, hash};
use punctual_model::access::SecretHash;

#[derive(Default)]
pub struct LastToken(Mutex<Option<([u8; TOKEN_LENGTH], SecretHash)>>);

impl LastToken {
    /// Returns the token's [`hash`], from the cache if the connection sent the same token last
    /// time.
    pub(super) fn hash(&self, token: &str) -> SecretHash {
        let Ok(bytes) = <[u8; TOKEN_LENGTH]>::try_from(token.as_bytes()) else {
            return hash(token);
        };
        let mut last = self.0.lock();
        match &*last {
            // Compare in constant time. A proxy sends several users' requests on one connection, so
            // the timing must not reveal the previous token.
            Some((known, its_hash)) if constant_time_eq(known, &bytes) => *its_hash,
            _ => last.insert((bytes, hash(token))).1,
        }
    }
}

impl fmt::Debug for LastToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a token")
    }
}
