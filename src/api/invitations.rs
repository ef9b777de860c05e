//! Defines the text of an invitation, and the settings that a node gives to invited machines.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use punctual_base::command_job::host_queue;
use punctual_base::ids::QueueId;
use punctual_base::time::Millis;

/// The prefix of every invitation's text.
pub const PREFIX: &str = "punctual_invitation_";
/// How long a browser stays signed in after a person has opened their invitation link.
pub const SESSION_LIFE: Millis = Millis::days(30);
/// The prefix of the line that holds the public recovery key in the certificate authority's file.
/// PEM parsers skip this line.
pub const RECIPIENT_LINE: &str = "# recovery recipient: ";
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The local data of a node with an `authority_file`. None of it is replicated.
pub struct Inviter {
    /// The authority's certificate, in PEM.
    pub certificate: String,
    pub fingerprint: String,
    /// The authority's certificate and private key, in PEM.
    pub authority: String,
    /// The keys of `[http_calls]`, in TOML.
    pub http_calls: Mutex<String>,
    /// This node's settings that differ from their defaults, in TOML. They are included in complete backups.
    pub settings: Mutex<String>,
    /// Returns the highest `node_id` that this node has seen as a member, even if that member was removed.
    pub last_node: Box<dyn Fn() -> Option<u64> + Send + Sync>,
}

/// The argument of `punctual join`.
pub struct InvitationText {
    pub servers: Vec<String>,
    /// The [`fingerprint`] of the authority's certificate. Empty if the cluster has no authority of its own.
    pub fingerprint: String,
    pub secret: String,
    /// The name of the invited host. If both this and `person` are `None`, the invitation is for a node.
    pub host: Option<String>,
    pub tenant: Option<String>,
    pub person: Option<String>,
}

impl InvitationText {
    /// Returns one word that needs no quotes in a shell.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut fields = serde_json::json!([
            self.servers,
            self.fingerprint,
            self.secret,
            self.host,
            self.tenant
        ]);
        // Only a person's invitation has a sixth field. Older releases accept exactly five fields, so they reject it
        // instead of mistaking it for a node's invitation.
        if let (Some(person), Some(fields)) = (&self.person, fields.as_array_mut()) {
            fields.push(person.as_str().into());
        }
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(fields.to_string()))
    }

    /// Returns the link with which the invited person signs in. `console` is the base URL of the web console.
    #[must_use]
    pub fn link(&self, console: &str) -> String {
        format!("{console}/sign-in/{}", self.encode())
    }

    /// Derives a device's API token from this invitation's secret and the device's random `seed`. The device saves the
    /// seed, so that a retry after an interruption presents the same token and the cluster recognises the device.
    #[must_use]
    pub fn token(&self, seed: &str) -> String {
        let digits = crate::access::hash(&format!("{seed} {}", self.secret))
            .map(|byte| format!("{byte:02x}"));
        format!("{}{}", crate::access::PREFIX, digits.concat())
    }

    /// Parses a short text that has exactly one invitation or link. See [`Self::find_all`].
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let [only] = Self::find_all(text).try_into().ok()?;
        Some(only)
    }

    /// Finds the distinct, complete invitations in any text, such as a quoted mail with wrapped lines.
    #[must_use]
    pub fn find_all(text: &str) -> Vec<Self> {
        let is_base64 = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let word: String = text.chars().filter(is_base64).collect();
        let found = word.split(PREFIX).skip(1).filter_map(Self::at_start_of);
        let distinct: BTreeMap<_, _> = found.map(|it| (it.secret.clone(), it)).collect();
        distinct.into_values().collect()
    }

    /// Decodes the invitation at the start of `encoded`, and ignores any text after it. That text
    /// can look like base64 too, so the invitation is taken to end where its JSON array ends.
    fn at_start_of(encoded: &str) -> Option<Self> {
        let padded = encoded.to_owned() + &"A".repeat(4 - encoded.len() % 4);
        let json = URL_SAFE_NO_PAD.decode(padded).ok()?;
        let mut values = serde_json::Deserializer::from_slice(&json).into_iter();
        let mut fields: Vec<serde_json::Value> = values.next()?.ok()?;
        if fields.len() == 5 {
            fields.push(serde_json::Value::Null);
        }
        let (servers, fingerprint, secret, host, tenant, person) =
            serde_json::from_value(fields.into()).ok()?;
        Some(Self {
            servers,
            fingerprint,
            secret,
            host,
            tenant,
            person,
        })
    }
}

/// The SHA-256 hash of `bytes`, in base64url.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(bytes))
}

/// Extracts the public recovery key from the text of the certificate authority's file. Returns `None` if the file has
/// none, which means that complete backups are off.
#[must_use]
pub fn recovery_recipient(pem: &str) -> Option<&str> {
    let mut lines = pem.lines().map(str::trim);
    lines.find_map(|line| line.strip_prefix(RECIPIENT_LINE))
}

/// The text that a new node sends on its ports, so that the leader knows that it has reached the right machine.
#[must_use]
pub fn greeting(token: &str) -> String {
    fingerprint(format!("greeting {token}").as_bytes())
}

/// Returns the queue of a host. A name that passes is safe in a file and on a command line.
///
/// # Errors
/// The reason why `host` is not a valid name.
pub fn queue_of_host(host: &str) -> Result<QueueId, String> {
    let queue = QueueId::new(host).and_then(|_| QueueId::new(&host_queue(host)));
    queue.map_err(|why| format!("is not a valid host name: it {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(person: &str) -> String {
        let text = InvitationText {
            servers: vec!["https://jobs-1.example:7070".into()],
            fingerprint: fingerprint(b"authority"),
            secret: fingerprint(person.as_bytes()),
            host: None,
            tenant: None,
            person: Some(person.into()),
        };
        text.link("https://jobs.example")
    }

    fn read(text: &str) -> Option<String> {
        InvitationText::decode(text).map(|it| it.link("https://jobs.example"))
    }

    #[test]
    fn an_invitation_is_found_in_quotes_mail_and_wrapped_lines() {
        // These three name lengths cover the three ways in which base64 text can end.
        for link in ["a", "ab", "abc"].map(link) {
            let lines = link.as_bytes().chunks(38).map(String::from_utf8_lossy);
            let lines = Vec::from_iter(lines);
            let forms = [
                "LINK",
                "\"LINK\"",
                "`LINK`",
                "<LINK>",
                "“LINK”!",
                "(LINK).",
                "LINK/",
                "LINK?source=chat",
                "Hello,\n\nopen LINK today.\n-- \nOps",
                "[LINK](LINK)",
                "It begins with punctual_invitation_: LINK",
            ];
            let wrapped = ["\n", "\r\n> > ", "=\n", "\u{200b}"].map(|gap| lines.join(gap));
            for form in forms {
                for text in wrapped.iter().chain([&link]) {
                    let text = form.replace("LINK", text);
                    assert_eq!(read(&text).as_ref(), Some(&link), "{text}");
                }
            }
        }
    }

    #[test]
    fn a_truncated_invitation_and_a_choice_of_two_are_rejected() {
        for link in ["a", "ab", "abc"].map(link) {
            for end in 0..link.len() {
                assert_eq!(read(link.split_at(end).0), None, "{end}");
            }
        }
        assert_eq!(read(&format!("{} or {}", link("a"), link("b"))), None);
    }
}
