//! Sends requests to an OpenID Connect issuer, with verified TLS, no redirects, and limits on time and size.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, RequestBuilder, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;
use serde_json::Value;

use crate::Error;
use punctual_base::address::is_loopback;
use punctual_base::text;

/// The timeout of one request. A sign-in makes up to four, and must end before a forwarding node gives up.
const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES: usize = 1 << 20;

/// Parses a URL that is safe for secrets: HTTPS, or HTTP on this machine.
pub(crate) fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|why| format!("{text:?} is not a URL: {why}"))?;
    let is_local = url.host_str().is_some_and(is_loopback);
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_local => Ok(url),
        _ => Err(format!(
            "{text:?} must start with https://; http:// is allowed only on loopback"
        )),
    }
}

/// A client for `issuer` that trusts the system's certificate authorities and those in `ca_file`.
pub(crate) fn client(issuer: &str, ca_file: Option<&Path>) -> Result<Client, String> {
    #[allow(deprecated, reason = "ARCHITECTURE.md says why it is this one")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|why| why.to_string())?;
    let extra = ca_file.map(authorities).transpose()?.unwrap_or_default();
    let mut builder = Client::builder();
    let tls = if issuer.starts_with("http://") {
        builder = builder.no_proxy();
        tls.with_root_certificates(RootCertStore::empty())
    } else {
        let verifier = Verifier::new_with_extra_roots(extra, provider).map_err(|why| {
            format!("no certificate authority can be loaded ({why}); set ca_file")
        })?;
        // Despite the name `dangerous`, this installs the platform's verifier, which checks every certificate.
        tls.dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
    };
    builder
        .tls_backend_preconfigured(tls.with_no_client_auth())
        .timeout(TIMEOUT)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("punctual/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|why| why.to_string())
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem =
        text::read_pem(path).map_err(|why| format!("{} cannot be read: {why}", path.display()))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{} contains no certificates in PEM", path.display()))
}

/// Reads a secret. Callers read it again for each request, so that it can be rotated without a restart.
pub(crate) fn secret(path: &Path) -> Result<String, String> {
    match text::read_secret(path) {
        Ok(secret) if secret.is_empty() => Err(format!("{} is empty", path.display())),
        Ok(secret) => Ok(secret),
        Err(why) => Err(format!("{} cannot be read: {why}", path.display())),
    }
}

/// Encodes pairs as `application/x-www-form-urlencoded`.
pub(crate) fn form(pairs: &[(&str, &str)]) -> String {
    let url = Url::parse_with_params("form:", pairs).ok();
    url.and_then(|url| url.query().map(str::to_owned))
        .unwrap_or_default()
}

/// Sends a request to `url`, and returns the status and the JSON body.
pub(crate) async fn send(request: RequestBuilder, url: &Url) -> Result<(u16, Value), Error> {
    let failed = |error: reqwest::Error| {
        let mut cause: &dyn std::error::Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Error::Unavailable(format!("the node cannot reach {url}: {cause}"))
    };
    let request = request.header("accept", "application/json, application/jwk-set+json");
    let mut response = request.send().await.map_err(failed)?;
    let (status, mut body) = (response.status().as_u16(), Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > RESPONSE_BYTES {
            return Err(Error::Unavailable(format!(
                "the response of {url} is larger than 1 MiB"
            )));
        }
        body.extend_from_slice(&chunk);
    }
    match serde_json::from_slice(&body) {
        Ok(json) => Ok((status, json)),
        Err(_) => Err(Error::Unavailable(format!(
            "{url} responded with status {status} and no JSON"
        ))),
    }
}

/// As [`send`], for a request that must succeed.
pub(crate) async fn read(request: RequestBuilder, url: &Url) -> Result<Value, Error> {
    match send(request, url).await? {
        (200, json) => Ok(json),
        (status, _) => Err(Error::Unavailable(format!(
            "{url} responded with status {status}"
        ))),
    }
}
