//! Creates a cluster's own certificate authority, and signs a node's certificates with it.
//!
//! Every node has the authority's key, and keeps its certificates only in memory. So a renewal needs neither another
//! node nor a writable file, and a machine that was off for years starts with a valid certificate.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, SigningKey as _,
    date_time_ymd,
};
use rustls::SignatureScheme;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{CertificateFiles, PemContents, Tls, provider};
use punctual_api::invitations::{RECIPIENT_LINE, fingerprint, recovery_recipient};
use punctual_base::time::{Millis, Timestamp};

const LIFE: Millis = Millis::days(90);
const RENEW_AFTER: Millis = Millis::days(30);
/// A new certificate must also be valid for clients whose clocks are behind.
const BACKDATE: Millis = Millis::days(1);

pub struct Authority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    /// The public half of the recovery key, to which backups are encrypted. It is stored in the authority's file, so
    /// that every node that receives the authority also receives this key.
    pub recovery_recipient: Option<String>,
}

/// The name follows from the key, so that a client can trust several clusters. It must stay the same in all releases.
fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let name = format!(
        "Punctual authority {:.12}",
        fingerprint(key.public_key_raw())
    );
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // With fixed dates, a wrong clock during `init` does no lasting harm.
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2120, 1, 1));
    params
}

/// Encodes a certificate as PEM.
#[must_use]
pub fn certificate_pem(der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", der), config)
}

impl Authority {
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate() -> Result<Self, String> {
        let failed = |error| format!("cannot create a certificate authority: {error}");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).map_err(failed)?;
        let params = authority_params(&key);
        let certificate = params.self_signed(&key).map_err(failed)?.der().clone();
        Ok(Self {
            certificate,
            issuer: Issuer::new(params, key),
            recovery_recipient: None,
        })
    }

    /// Parses the output of [`Self::to_pem`].
    #[must_use]
    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        let certificate = CertificateDer::from_pem_slice(pem).ok()?;
        let key = KeyPair::try_from(&PrivateKeyDer::from_pem_slice(pem).ok()?).ok()?;
        Some(Self {
            certificate,
            issuer: Issuer::new(authority_params(&key), key),
            recovery_recipient: recovery_recipient(&String::from_utf8_lossy(pem))
                .map(str::to_owned),
        })
    }

    /// # Errors
    /// A message that names the file, but never quotes it.
    pub fn read(path: &Path) -> Result<Self, String> {
        let file = path.display();
        let pem = punctual_base::text::read_pem(path)
            .map_err(|error| format!("{file} cannot be read: {error}"))?;
        Self::from_pem(&pem).ok_or_else(|| {
            format!("{file} must contain the certificate and the key that `punctual init` created; copy it from another node")
        })
    }

    /// Serialises the authority as PEM text: its certificate, its private key and, if set, the public half of the
    /// backup recovery key.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let pem = self.certificate() + &self.issuer.key().serialize_pem();
        match &self.recovery_recipient {
            Some(recipient) => format!("{pem}{RECIPIENT_LINE}{recipient}\n"),
            None => pem,
        }
    }

    /// The public certificate, in PEM.
    #[must_use]
    pub fn certificate(&self) -> String {
        certificate_pem(&self.certificate)
    }

    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.certificate)
    }

    #[must_use]
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate
    }

    /// Signs a message with the authority's private key. The caller must start the message with a fixed prefix, so that
    /// the signature cannot be mistaken for a certificate's signature.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let signature = self.issuer.key().sign(message);
        signature.map_err(|error| format!("the authority cannot sign: {error}"))
    }

    /// Whether this authority made `signature` for `message`. It checks against the public key in the certificate. The
    /// stored private key is not used, because anyone could pair the certificate with a private key of their own.
    #[must_use]
    pub fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&self.certificate) else {
            return false;
        };
        let key = &parsed.public_key().subject_public_key.data;
        let schemes = provider().signature_verification_algorithms.mapping.iter();
        schemes
            .filter(|(scheme, _)| *scheme == SignatureScheme::ECDSA_NISTP384_SHA384)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|it| it.verify_signature(key, message, signature).is_ok())
    }
}

/// The source of a node's certificates.
#[derive(Clone)]
pub struct Signer {
    pub authority: Arc<Authority>,
    /// The node's host names and IP addresses.
    pub names: Vec<String>,
}

impl Signer {
    fn sign(&self, now: Timestamp) -> Result<PemContents, Box<dyn Error>> {
        let mut params = CertificateParams::new(self.names.clone())?;
        params
            .distinguished_name
            .push(DnType::CommonName, "Punctual node");
        // Strict verifiers, such as Python's, require the key identifiers and the key usages.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let since_1970 = now.since(Timestamp::EPOCH).min(Millis::days(365_000));
        let now = date_time_ymd(1970, 1, 1) + since_1970.to_duration();
        (params.not_before, params.not_after) =
            (now - BACKDATE.to_duration(), now + LIFE.to_duration());
        // Use P-256. With TLS 1.2, the client must support the curve of the server's key, and P-256 is the only NIST
        // curve that some clients, such as Envoy, offer.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let authority = self.authority.certificate();
        // The chain includes the authority, because `punctual join` knows only its fingerprint.
        let chain = params.signed_by(&key, &self.authority.issuer)?.pem() + &authority;
        Ok(PemContents {
            certificate: chain.into_bytes(),
            key: key.serialize_pem().into_bytes(),
            authority: Some(authority.into_bytes()),
        })
    }
}

impl Tls {
    /// Signs a certificate for the API port or the peer port. `path` names the authority in messages.
    ///
    /// # Errors
    /// If a name is invalid, or the authority's key does not match its certificate.
    pub fn signed_by(
        signer: Signer,
        path: &Path,
        is_for_peers: bool,
        now: Timestamp,
    ) -> Result<Self, String> {
        let files = CertificateFiles {
            certificate: path.to_owned(),
            key: path.to_owned(),
            authority: is_for_peers.then(|| path.to_owned()),
        };
        let texts = signer
            .sign(now)
            .map_err(|why| format!("cannot sign a certificate for {:?}: {why}", signer.names))?;
        Ok(Self {
            loaded: RwLock::new(files.load(&texts)?),
            files,
            signer: Some(signer),
            seen: Mutex::new(Ok(texts)),
            reminded: Mutex::new(None),
            name: None,
            additional: None,
        })
    }

    /// Signs a new certificate if the current one is old, or if the clock was set back.
    pub(super) fn renew(&self, now: Timestamp) {
        let is_current =
            |end| end <= now.plus(LIFE) && now.plus(LIFE) < Timestamp::plus(end, RENEW_AFTER);
        let Some(signer) = self
            .signer
            .as_ref()
            .filter(|_| !self.ends_at().is_some_and(is_current))
        else {
            return;
        };
        let texts = signer.sign(now).map_err(|why| why.to_string());
        match texts.and_then(|texts| self.files.load(&texts)) {
            Ok(loaded) => {
                *self.loaded.write() = loaded;
                tracing::info!("renewed this node's certificate");
            }
            Err(why) => {
                tracing::warn!("cannot renew this node's certificate; check the clock: {why}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_after_a_month_and_after_a_clock_jump() {
        let stored = Authority::generate().unwrap().to_pem();
        let authority = Arc::new(Authority::from_pem(stored.as_bytes()).unwrap());
        let signer = Signer {
            authority,
            names: vec!["jobs-1.example".into(), "::1".into()],
        };
        let day = |n| Timestamp::from_millis(1_800_000_000_000).plus(Millis::days(n));
        // A peer's certificate is loaded only if it passes verification.
        let tls = Tls::signed_by(signer, Path::new("authority.pem"), true, day(0)).unwrap();
        for (now, end) in [(29, 90), (30, 120), (4_000, 4_090), (31, 121)] {
            tls.renew(day(now));
            assert_eq!(
                (tls.ends_at(), tls.warning(day(now))),
                (Some(day(end)), None)
            );
        }
    }

    #[test]
    fn a_nodes_key_uses_the_curve_p256() {
        let signer = Signer {
            authority: Arc::new(Authority::generate().unwrap()),
            names: vec!["jobs-1.example".into()],
        };
        let pem = signer.sign(Timestamp::from_millis(1_800_000_000_000));
        let der = PrivateKeyDer::from_pem_slice(&pem.unwrap().key).unwrap();
        let key = KeyPair::try_from(&der).unwrap();
        assert!(key.is_compatible(&PKCS_ECDSA_P256_SHA256));
    }
}
