//! Configures which certificate authorities the client trusts, and explains failed TLS handshakes.
//!
//! Invariant: server certificates are always verified. No option turns this off.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_platform_verifier::{BuilderVerifierExt as _, Verifier};

use super::error::Error;

/// Certificate authorities that a client trusts instead of the system's trust store.
#[derive(Clone, Debug)]
pub struct Authorities {
    store: Arc<RootCertStore>,
    certificates: Arc<[CertificateDer<'static>]>,
    includes_system: bool,
}

impl Authorities {
    /// Parses PEM certificates.
    ///
    /// # Errors
    /// [`Error::Settings`] when `pem` has no certificate, or an invalid one.
    pub fn read(pem: &[u8]) -> Result<Self, Error> {
        let wrong =
            |why: String| Error::Settings(format!("contains no valid PEM certificates: {why}"));
        let pem = punctual_wire::text::pem(pem).map_err(|error| wrong(error.to_string()))?;
        let mut store = RootCertStore::empty();
        let mut certificates = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(&pem) {
            let certificate = certificate.map_err(|error| wrong(error.to_string()))?;
            certificates.push(certificate.clone());
            store
                .add(certificate)
                .map_err(|error| wrong(error.to_string()))?;
        }
        match store.is_empty() {
            true => Err(wrong(
                "the line -----BEGIN CERTIFICATE----- is missing".into(),
            )),
            false => Ok(Self {
                store: Arc::new(store),
                certificates: certificates.into(),
                includes_system: false,
            }),
        }
    }

    /// Trusts the system's authorities as well.
    #[must_use]
    pub fn and_system(mut self) -> Self {
        self.includes_system = true;
        self
    }
}

#[allow(deprecated, reason = "ARCHITECTURE.md says why it is this one")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Builds the TLS configuration. The system's trust store is loaded only if `is_used`, which means that some server
/// uses HTTPS.
pub(super) fn config(given: Option<&Authorities>, is_used: bool) -> Result<ClientConfig, Error> {
    let settings = |error: rustls::Error| {
        let hint = "pass your CA certificate with --ca-file or PUNCTUAL_CA_FILE";
        Error::Settings(format!(
            "cannot load trusted CA certificates: {error}; {hint}"
        ))
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(settings)?;
    let builder = match given {
        Some(own) if own.includes_system && is_used => {
            let roots = own.certificates.iter().cloned();
            let verifier = Verifier::new_with_extra_roots(roots, provider()).map_err(settings)?;
            // rustls requires `dangerous()` to install the platform verifier. Every certificate is still verified.
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        }
        Some(own) => builder.with_root_certificates(Arc::clone(&own.store)),
        None if is_used => builder.with_platform_verifier().map_err(settings)?,
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    Ok(builder.with_no_client_auth())
}

/// If `error` comes from a failed TLS handshake, returns the cause and how to fix it.
pub(super) fn reason(error: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(describe_tls_error(found));
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref` to reach it.
        let held = error.downcast_ref::<io::Error>();
        next = match held.and_then(io::Error::get_ref) {
            Some(held) => Some(held),
            None => error.source(),
        };
    }
    None
}

fn describe_tls_error(error: &rustls::Error) -> String {
    let certificate = "the server's certificate";
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => format!(
            "{certificate} is signed by an untrusted CA; pass that CA's certificate with --ca-file or PUNCTUAL_CA_FILE. \
             If the cluster has a new authority, an invited host needs `punctual join --replace INVITATION`. \
             For HTTP jobs and notifications, install ca-certificates on the node, or set SSL_CERT_FILE there"
        ),
        // rustls has no variant of its own for this error.
        rustls::Error::InvalidCertificate(CertificateError::Other(why))
            if format!("{why:?}").contains("CaUsedAsEndEntity") =>
        {
            format!(
                "{certificate} is marked as a certificate authority; create it again with the openssl option \
             -addext basicConstraints=critical,CA:FALSE"
            )
        }
        rustls::Error::InvalidCertificate(why) => format!("{certificate} was rejected: {why}"),
        rustls::Error::InvalidMessage(_) => {
            "the server does not support HTTPS on this port; try http:// instead of https://"
                .to_owned()
        }
        other => format!("the TLS handshake failed: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_certificate_error_is_explained_with_a_hint() {
        let refused = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let error = io::Error::other(io::Error::other(refused));
        assert!(reason(&error).is_some_and(|why| why.contains("--ca-file")));
        assert_eq!(reason(&io::Error::other("the cable is out")), None);
    }

    #[test]
    fn pem_without_a_valid_certificate_is_rejected() {
        for text in [
            "",
            "no PEM",
            "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n",
        ] {
            let error = Authorities::read(text.as_bytes()).expect_err("no certificate");
            assert!(
                error.to_string().contains("no valid PEM certificates"),
                "{error}"
            );
        }
    }
}
