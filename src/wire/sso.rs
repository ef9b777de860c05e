//! Defines the API types for single sign-on with OpenID Connect.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Where people sign in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct SsoProvider {
    /// The URL of the OpenID Connect issuer.
    pub issuer: String,
    /// The URL to open in a browser. Append the parameters `state`, `nonce`, `code_challenge` and `code_challenge_method=S256`.
    pub authorization_url: String,
}

/// Request body of `POST /v1/sso:redeem`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RedeemCode {
    /// The authorization code from the identity provider.
    pub code: String,
    /// The PKCE code verifier. The request's `nonce` must have been the base64url SHA-256 hash of `nonce:` and this value.
    pub code_verifier: String,
}

impl RedeemCode {
    /// Creates a request to redeem an authorization code.
    #[must_use]
    pub fn new(code: impl Into<String>, code_verifier: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            code_verifier: code_verifier.into(),
        }
    }
}

/// Request body of `POST /v1/sso:exchange`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ExchangeJwt {
    /// A signed JWT from an issuer that `oidc.machines` trusts.
    pub jwt: String,
}

impl ExchangeJwt {
    /// Creates a request to exchange `jwt` for an API token.
    #[must_use]
    pub fn new(jwt: impl Into<String>) -> Self {
        Self { jwt: jwt.into() }
    }
}

impl std::fmt::Debug for RedeemCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedeemCode").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for ExchangeJwt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExchangeJwt").finish_non_exhaustive()
    }
}
