//! Creates and reads recovery keys, and encrypts data with a recovery key's public half.
//!
//! A recovery key is a string without spaces: a secret key of the `age` encryption tool, a dot, and the SHA-256
//! fingerprint of the certificate authority's certificate in hexadecimal.
//!
//! Invariant: no message quotes a key, the content of a key file, or a file name that may be a key.

#![allow(
    deprecated,
    reason = "the `age` program of current distributions cannot read the post-quantum keys that replace X25519"
)]

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use age::secrecy::ExposeSecret as _;
use age::x25519::{Identity, Recipient};
use sha2::{Digest as _, Sha256};

use punctual_base::text;
use punctual_http::tls::authority::Authority;

const PREFIX: &str = "AGE-SECRET-KEY-1";
const IDENTITY_CHARACTERS: usize = 74;
const PIN_CHARACTERS: usize = 64;

/// The secret that decrypts a complete backup and identifies the authority that must have signed
/// it. The type has no `Debug` or `Display`, so that it cannot reach a log.
pub struct RecoveryKey {
    identity: Identity,
    pin: String,
}

fn pin_of(authority: &Authority) -> String {
    let hash = Sha256::digest(authority.certificate_der());
    hash.iter().map(|byte| format!("{byte:02X}")).collect()
}

fn set_terminal(mode: &str) {
    let _may_be_missing = std::process::Command::new("stty").arg(mode).status();
}

impl RecoveryKey {
    /// Creates a recovery key that contains the fingerprint of `authority`, and stores the key's
    /// public half in `authority`.
    pub fn issue(authority: &mut Authority) -> Self {
        let identity = Identity::generate();
        authority.recovery_recipient = Some(identity.to_public().to_string());
        Self {
            identity,
            pin: pin_of(authority),
        }
    }

    /// Returns the key as text, including its secret half, for the user to save.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.identity.to_string().expose_secret(), self.pin)
    }

    /// Reads the recovery key from the file `path`, or from standard input if `path` is `-`. If standard input is a
    /// terminal, it calls `ask` to prompt for the key.
    ///
    /// # Errors
    /// A message with the cause and the fix.
    pub fn read(
        path: &Path,
        ask: impl FnOnce(&str) -> io::Result<Vec<u8>>,
    ) -> Result<Self, String> {
        let (name, input) = (path.to_string_lossy(), io::stdin());
        if name.to_ascii_uppercase().contains(PREFIX) {
            return Err("--recovery-key-file needs a file name, because other users can see a command's arguments; write - \
                 instead of the key, and paste the key when asked"
                .to_owned());
        }
        let bytes = if name != "-" {
            std::fs::File::open(path).and_then(text::read_bytes)
        } else if input.is_terminal() {
            // Turn off the echo, so that the key does not stay in the terminal's scrollback.
            set_terminal("-echo");
            let pasted = ask("paste the recovery key, and press Enter; the key is not shown:");
            set_terminal("echo");
            pasted
        } else {
            text::read_bytes(input)
        };
        let source = if name == "-" { "standard input" } else { &name };
        // Accept any bytes, because the user's notes around the key may be in any encoding.
        let text = bytes
            .and_then(|it| Ok(String::from_utf8_lossy(&text::to_utf8(&it)?).into_owned()))
            .map_err(|error| format!("cannot read the recovery key from {source}: {error}"))?;
        Self::parse(&text).map_err(|why| format!("{source} {why}"))
    }

    /// Finds the key in any text, such as the whole output of `init`. Case and line breaks do not matter.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const MISTYPED: &str =
            "has a recovery key that is cut off or mistyped; compare it with your original";
        let is_visible = |c: &char| !c.is_whitespace() && !"\u{feff}\u{200b}\u{ad}".contains(*c);
        let text = String::from_iter(text.chars().filter(is_visible)).to_ascii_uppercase();
        let word_at = |(start, _): (usize, &str)| {
            let rest = text.get(start..).unwrap_or_default().chars();
            String::from_iter(rest.take(IDENTITY_CHARACTERS + 1 + PIN_CHARACTERS))
        };
        let mut words: BTreeSet<String> = text.match_indices(PREFIX).map(word_at).collect();
        let word = words
            .pop_first()
            .ok_or("has no recovery key; it is the word that `punctual init` printed, which begins with AGE-SECRET-KEY-1")?;
        // Reject text that contains several recovery keys. One of them might belong to a certificate authority that was
        // stolen and replaced, so trying each key could accept a forged backup.
        if !words.is_empty() {
            return Err("has several recovery keys; keep only the one that belongs to this backup");
        }
        let (identity, pin) = word.split_at_checked(IDENTITY_CHARACTERS).ok_or(MISTYPED)?;
        let identity = identity.parse().map_err(|_| MISTYPED)?;
        let pin = pin
            .strip_prefix('.')
            .filter(|it| it.len() == PIN_CHARACTERS && it.bytes().all(|c| c.is_ascii_hexdigit()))
            .ok_or("has only part of a recovery key; it continues with a dot and 64 hexadecimal digits")?;
        Ok(Self {
            identity,
            pin: pin.to_owned(),
        })
    }

    #[must_use]
    pub fn pins(&self, authority: &Authority) -> bool {
        self.pin == pin_of(authority)
    }

    pub(super) fn decrypt(&self, encrypted: &[u8]) -> Result<Vec<u8>, &'static str> {
        age::decrypt(&self.identity, encrypted).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => {
                "the recovery key does not open this backup. It belongs to another cluster, or is older or newer than the \
                 backup; use the key that was current when the backup was taken"
            }
            _ => "the encrypted part of the backup is damaged; use another backup",
        })
    }
}

pub(super) fn encrypt(authority: &Authority, plain: &[u8]) -> Result<Vec<u8>, &'static str> {
    let recipient = authority.recovery_recipient.as_deref().unwrap_or_default();
    let recipient: Recipient = recipient.parse().map_err(
        |_| "the recovery recipient in authority.pem is damaged; copy that file from another node, and restart this one",
    )?;
    age::encrypt(&recipient, plain).map_err(|_| "cannot encrypt to the recovery key")
}
