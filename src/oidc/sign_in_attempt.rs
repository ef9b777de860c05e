//! Holds the PKCE verifier (RFC 7636) of one sign-in attempt, and derives the state and nonce from it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

/// The PKCE verifier of one sign-in attempt. The browser or CLI that started the attempt keeps it secret.
pub struct SignInAttempt {
    verifier: String,
}

fn digest(prefix: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(format!("{prefix}{verifier}")))
}

impl SignInAttempt {
    /// Starts an attempt from unguessable bytes.
    #[must_use]
    pub fn new(random: [u8; 32]) -> Self {
        Self::resume(&URL_SAFE_NO_PAD.encode(random))
    }

    /// Continues the attempt that has this verifier.
    #[must_use]
    pub fn resume(verifier: &str) -> Self {
        let verifier = verifier.to_owned();
        Self { verifier }
    }

    #[must_use]
    pub fn verifier(&self) -> &str {
        &self.verifier
    }

    /// The `state` parameter. With a port, the console's callback passes the response on to a CLI that listens there.
    #[must_use]
    pub fn state(&self, port: Option<u16>) -> String {
        let state = digest("state:", &self.verifier);
        match port {
            Some(port) => format!("{state}.{port}"),
            None => state,
        }
    }

    /// The OpenID Connect nonce. It ties the ID token to the PKCE verifier, even at an identity provider that ignores
    /// PKCE.
    pub(crate) fn nonce(&self) -> String {
        digest("nonce:", &self.verifier)
    }

    /// Adds this attempt's state, nonce and PKCE challenge to the `authorization_url` that `GET /v1/sso` returns.
    #[must_use]
    pub fn url(&self, authorization_url: &str, port: Option<u16>) -> String {
        format!(
            "{authorization_url}&state={}&nonce={}&code_challenge={}&code_challenge_method=S256",
            self.state(port),
            self.nonce(),
            digest("", &self.verifier),
        )
    }
}

/// If `punctual login` started the sign-in, extracts the CLI's local port from the OAuth `state` parameter.
#[must_use]
pub fn loopback_port(state: &str) -> Option<u16> {
    let (_, port) = state.split_once('.')?;
    port.parse().ok().filter(|port| *port >= 1024)
}
