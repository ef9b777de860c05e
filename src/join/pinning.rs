//! Obtains the authority's certificate from a server, given its fingerprint. It only performs a TLS handshake, and sends
//! no request.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use tokio_rustls::TlsConnector;

use crate::address::{Address, TIMEOUT, dial};
use punctual_api::invitations::fingerprint;
use punctual_http::tls::authority::certificate_pem;
use punctual_http::tls::provider;

pub(crate) const CLOCK_FIX: &str =
    "run a time service on both machines, for example with `timedatectl set-ntp true`";

/// Verifies a server as usual, but takes the trusted authority from the server's own chain.
#[derive(Debug)]
struct PinnedVerifier {
    fingerprint: String,
    authority: OnceLock<String>,
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = chain.iter().find(|it| fingerprint(it) == self.fingerprint);
        let authority = authority.ok_or(CertificateError::UnknownIssuer)?;
        self.authority.get_or_init(|| certificate_pem(authority));
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(own, &[], name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signed,
            &provider().signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Returns the authority's certificate in PEM, and the local address from which this machine reaches `url`.
pub(crate) async fn verify_server(
    url: &str,
    fingerprint: &str,
) -> Result<(String, IpAddr), String> {
    let (address, port) =
        Address::of_url(url).ok_or_else(|| format!("{url:?} is not an HTTPS URL"))?;
    let stream = dial(&format!("{address}:{port}")).await?;
    let local = stream.local_addr().map_err(|error| error.to_string())?.ip();
    let verifier = Arc::new(PinnedVerifier {
        fingerprint: fingerprint.to_owned(),
        authority: OnceLock::new(),
    });
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
        .with_no_client_auth();
    let handshake = TlsConnector::from(Arc::new(config)).connect(address.0, stream);
    let error = match tokio::time::timeout(TIMEOUT, handshake).await {
        Ok(Ok(_)) => return Ok((verifier.authority.get().cloned().unwrap_or_default(), local)),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    Err(match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )) => {
            format!(
                "the clocks of this machine and of {url} differ by more than a day; {CLOCK_FIX}"
            )
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => format!(
            "{url} does not belong to the cluster that created the invitation, so the secret was not sent; check that the \
             name leads to the right machine, or create a new invitation"
        ),
        _ => format!(
            "the TLS handshake with {url} failed ({error}); check that the name and port lead directly to that node"
        ),
    })
}
