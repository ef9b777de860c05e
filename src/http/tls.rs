//! Loads the TLS certificate that this node presents to clients or to other nodes, and reloads it when its files
//! change. Clients can use TLS 1.2 and 1.3.
//!
//! Invariants:
//! 1. Unreadable or mismatched files never replace a working certificate.
//! 2. A new certificate applies to new connections. Open connections continue.
//! 3. The log and the metrics warn before a certificate expires.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector};

use punctual_api::certificates::{Validity, near_expiry};
use punctual_base::rt::{self, Runtime};
use punctual_base::time::{Millis, Timestamp};

pub mod authority;
mod expiry;
mod peers;
mod usage;

/// How often the certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between expiry warnings in the log.
const WARN_INTERVAL: Millis = Millis::days(1);
/// The ALPN protocol name of HTTP/2.
const HTTP2: &[u8] = b"h2";

#[allow(deprecated, reason = "ARCHITECTURE.md says why it is this one")]
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The paths of the PEM files for TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// For TLS between nodes: the certificate authorities, one of which must have signed the peer's certificate.
    pub authority: Option<PathBuf>,
}

/// The contents of the PEM files. It does not implement `Debug`, so that the key cannot be logged.
#[derive(PartialEq, Eq)]
struct PemContents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Option<Vec<u8>>,
}

impl CertificateFiles {
    fn read(&self) -> Result<PemContents, String> {
        let read = |path: &Path| {
            punctual_base::text::read_pem(path)
                .map_err(|error| format!("{} cannot be read: {error}", path.display()))
        };
        Ok(PemContents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authority: self.authority.as_deref().map(read).transpose()?,
        })
    }

    /// Loads a certificate from the PEM texts that [`Self::read`] returned. If `name` is given, the certificate must be
    /// valid for that host name.
    fn load_for(
        &self,
        texts: &Result<PemContents, String>,
        name: Option<&str>,
    ) -> Result<LoadedCertificate, String> {
        let texts = texts.as_ref().map_err(String::clone)?;
        name.map_or(Ok(()), |name| check_name(self, texts, name))?;
        self.load(texts)
    }

    fn load(&self, texts: &PemContents) -> Result<LoadedCertificate, String> {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        let chain = certificates(&self.certificate, &texts.certificate)?;
        let validities = Vec::from_iter(chain.iter().filter_map(|part| expiry::validity(part)));
        let mistake = chain
            .first()
            .filter(|_| self.authority.is_none())
            .and_then(|own| usage::mistake(own));
        let private = PrivateKeyDer::from_pem_slice(&texts.key)
            .map_err(|error| format!("{key} contains no private key in PEM format: {error}"))?;
        let certified = CertifiedKey::from_der(chain, private, &provider())
            .map_err(|error| format!("{certificate} and {key} cannot be used together: {error}"))?;
        let (server, connector) = match self.authority.as_ref().zip(texts.authority.as_ref()) {
            Some((path, text)) => {
                let both = peers::mutual(certified, certificates(path, text)?);
                let path = path.display();
                let (server, client) = both.map_err(|error| {
                    format!("{certificate} must be signed by an authority in {path}, and be valid for both server and client authentication: {error}")
                })?;
                (server, Some(Arc::new(client).into()))
            }
            None => (for_clients(certified).map_err(|e| e.to_string())?, None),
        };
        Ok(LoadedCertificate {
            acceptor: Some(Arc::new(server).into()),
            connector,
            validities,
            mistake: mistake.map(|why| format!("the certificate in {certificate} {why}")),
        })
    }
}

fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let path = path.display();
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let all = all.map_err(|error| format!("{path} is not PEM: {error}"))?;
    if all.is_empty() {
        return Err(format!(
            "{path} contains no certificate: it needs a part that begins with -----BEGIN CERTIFICATE-----"
        ));
    }
    Ok(all)
}

/// Checks that the certificate in `texts` is valid for `name`.
fn check_name(files: &CertificateFiles, texts: &PemContents, name: &str) -> Result<(), String> {
    let chain = certificates(&files.certificate, &texts.certificate)?;
    let parsed = chain
        .first()
        .and_then(|own| ParsedCertificate::try_from(own).ok());
    match parsed.zip(ServerName::try_from(name).ok()) {
        Some((parsed, name)) if verify_server_name(&parsed, &name).is_ok() => Ok(()),
        _ => Err(format!(
            "the certificate in {} is not valid for {name}; use one that is, or correct console_url",
            files.certificate.display()
        )),
    }
}

fn for_clients(certified: CertifiedKey) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![HTTP2.to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// The TLS configuration that new connections use.
#[derive(Default)]
struct LoadedCertificate {
    /// Accepts TLS connections. It is `None` until the certificate files have been loaded once.
    acceptor: Option<TlsAcceptor>,
    /// Set only for TLS between nodes.
    connector: Option<TlsConnector>,
    validities: Vec<Validity>,
    mistake: Option<String>,
}

pub struct Tls {
    files: CertificateFiles,
    /// Set if the node signs its own certificates instead of reading `files`.
    signer: Option<authority::Signer>,
    loaded: RwLock<LoadedCertificate>,
    /// The contents of the files at the last check.
    seen: Mutex<Result<PemContents, String>>,
    /// When the last expiry warning was logged.
    reminded: Mutex<Option<Timestamp>>,
    /// If set, the certificate must be valid for this name.
    name: Option<String>,
    /// A second certificate, which is presented to clients that request its host name through SNI.
    additional: Option<Arc<Self>>,
}

impl Tls {
    /// Loads the certificate files.
    ///
    /// # Errors
    /// A message that describes the problem with the files.
    pub fn open(files: CertificateFiles) -> Result<Self, String> {
        let (tls, error) = Self::open_for(files, None);
        error.map_or(Ok(tls), Err)
    }

    /// Like [`Self::open`], but if `name` is given, accepts only certificates for that host name, including on reloads.
    /// If the files are unusable, returns their error together with an instance that has no certificate until
    /// [`Self::reload`] loads one.
    #[must_use]
    pub fn open_for(files: CertificateFiles, name: Option<&str>) -> (Self, Option<String>) {
        let texts = files.read();
        let (loaded, error) = match files.load_for(&texts, name) {
            Ok(loaded) => (loaded, None),
            Err(why) => (LoadedCertificate::default(), Some(why)),
        };
        let tls = Self {
            loaded: RwLock::new(loaded),
            files,
            signer: None,
            seen: Mutex::new(texts),
            reminded: Mutex::new(None),
            name: name.map(str::to_owned),
            additional: None,
        };
        (tls, error)
    }

    /// Adds a second certificate, opened with [`Self::open_for`], for clients that request its host name through SNI.
    #[must_use]
    pub fn with_additional(self, additional: Option<Arc<Self>>) -> Self {
        Self { additional, ..self }
    }

    /// The earliest expiry time in the certificate chain.
    #[must_use]
    pub fn ends_at(&self) -> Option<Timestamp> {
        self.validities().iter().map(|it| it.ends_at).min()
    }

    /// The validity period of each certificate in the chain.
    #[must_use]
    pub fn validities(&self) -> Vec<Validity> {
        self.loaded.read().validities.clone()
    }

    /// Returns a warning if the certificate has expired or expires soon.
    #[must_use]
    pub fn warning(&self, now: Timestamp) -> Option<String> {
        let end = near_expiry(&self.validities(), now)?;
        let file = self.files.certificate.display();
        let (does, then) = match end < now {
            true => ("expired", "is rejected by clients"),
            false => ("expires", "will then be rejected by clients"),
        };
        Some(format!(
            "the certificate in {file}, or one in its chain, {does} at {end}, and {then}: replace it"
        ))
    }

    /// Returns every reason why clients reject the certificate, or soon will.
    #[must_use]
    pub fn warnings(&self, now: Timestamp) -> Vec<String> {
        let mistake = self.loaded.read().mistake.clone();
        self.warning(now).into_iter().chain(mistake).collect()
    }

    /// Logs the warnings, at most once a day.
    fn remind(&self, now: Timestamp) {
        let mut reminded = self.reminded.lock();
        if reminded.is_some_and(|at| now < at.plus(WARN_INTERVAL)) {
            return;
        }
        for warning in self.warnings(now) {
            *reminded = Some(now);
            tracing::warn!("{warning}");
        }
    }

    /// Reloads the certificate whenever its files change, or renews it. Never returns.
    pub async fn watch_files(self: Arc<Self>, runtime: Arc<dyn Runtime>) {
        loop {
            self.renew(runtime.clock().wall());
            self.remind(runtime.clock().wall());
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let looking = Arc::clone(&self);
            let _looked = rt::blocking(runtime.as_ref(), move || looking.reload()).await;
        }
    }

    /// Reloads the files if they have changed. A problem is logged only once per change.
    pub fn reload(&self) {
        if self.signer.is_some() {
            return;
        }
        let now = self.files.read();
        let mut seen = self.seen.lock();
        if *seen == now {
            return;
        }
        let loaded = self.files.load_for(&now, self.name.as_deref());
        *seen = now;
        drop(seen);
        match loaded {
            Ok(loaded) => {
                *self.loaded.write() = loaded;
                let file = self.files.certificate.display();
                tracing::info!(%file, "new connections use the new certificate");
            }
            Err(why) if self.acceptor().is_err() => {
                tracing::warn!("the certificate is still unusable: {why}")
            }
            Err(why) => tracing::warn!("keeping the previous certificate: {why}"),
        }
    }

    fn acceptor(&self) -> io::Result<TlsAcceptor> {
        let acceptor = self.loaded.read().acceptor.clone();
        acceptor.ok_or_else(|| io::Error::other("no certificate is loaded"))
    }

    /// Performs the TLS handshake with a client. Also returns whether the client chose HTTP/2.
    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<(TlsStream<S>, bool)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = if let Some(additional) = &self.additional {
            let start = Box::pin(LazyConfigAcceptor::new(Acceptor::default(), stream)).await?;
            let is_named = |name: &String| {
                start
                    .client_hello()
                    .server_name()
                    .is_some_and(|it| it.eq_ignore_ascii_case(name))
            };
            let chosen = match additional.name.as_ref().is_some_and(is_named) {
                true => additional.acceptor().or_else(|_| self.acceptor())?,
                false => self.acceptor()?,
            };
            let config = Arc::clone(chosen.config());
            Box::pin(start.into_stream(config)).await?
        } else {
            let accepting = self.acceptor()?.accept(stream);
            accepting.await?
        };
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
        Ok((stream, is_http2))
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
    use tokio_rustls::client;

    use super::*;

    /// Certificate and key files in a temporary directory.
    pub(crate) struct TestCertificate {
        pub(crate) files: CertificateFiles,
        _dir: tempfile::TempDir,
    }

    impl TestCertificate {
        pub(crate) fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let files = CertificateFiles {
                certificate: dir.path().join("certificate.pem"),
                key: dir.path().join("key.pem"),
                authority: None,
            };
            Self { files, _dir: dir }
        }

        /// Writes a new self-signed certificate for `localhost`, and returns a trust store that contains only that
        /// certificate.
        pub(crate) fn renew(&self) -> RootCertStore {
            self.renew_until(2100)
        }

        /// Like `renew`, with a certificate that expires on 15 February of `year`.
        pub(crate) fn renew_until(&self, year: i32) -> RootCertStore {
            let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 2, 15);
            let key = rcgen::KeyPair::generate().unwrap();
            let made = params.self_signed(&key).unwrap();
            std::fs::write(&self.files.certificate, made.pem()).unwrap();
            std::fs::write(&self.files.key, key.serialize_pem()).unwrap();
            let mut trust = RootCertStore::empty();
            trust.add(made.der().clone()).unwrap();
            trust
        }
    }

    /// Performs a client handshake with `localhost`, using the TLS `version` and the ALPN `protocols`.
    pub(crate) async fn tls_connect<S: AsyncRead + AsyncWrite + Unpin>(
        stream: S,
        trust: &RootCertStore,
        version: &'static SupportedProtocolVersion,
        protocols: &[&[u8]],
    ) -> io::Result<client::TlsStream<S>> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let mut config = builder
            .with_root_certificates(trust.clone())
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::version::{TLS12, TLS13};

    use super::testing::{TestCertificate, tls_connect};
    use super::*;

    async fn is_trusted(tls: &Tls, trust: &RootCertStore) -> bool {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let (accepted, shaken) =
            tokio::join!(tls.accept(near), tls_connect(far, trust, &TLS13, &[]));
        accepted.is_ok() && shaken.is_ok()
    }

    #[tokio::test]
    async fn both_versions_are_spoken_and_the_client_chooses_the_protocol() {
        let made = TestCertificate::new();
        let trust = made.renew();
        let tls = Tls::open(made.files).unwrap();
        let protocols: [(&[&[u8]], bool); 3] = [
            (&[], false),
            (&[b"http/1.1"], false),
            (&[b"h2", b"http/1.1"], true),
        ];
        for version in [&TLS12, &TLS13] {
            for (named, is_http2) in protocols {
                let (near, far) = tokio::io::duplex(64 * 1024);
                let shaking = tls_connect(far, &trust, version, named);
                let (accepted, shaken) = tokio::join!(tls.accept(near), shaking);
                assert_eq!(accepted.unwrap().1, is_http2, "{version:?} {named:?}");
                assert_eq!(
                    shaken.unwrap().get_ref().1.protocol_version(),
                    Some(version.version)
                );
            }
        }
    }

    #[tokio::test]
    async fn an_additional_certificate_is_only_for_its_name_and_reloads() {
        let (own, other) = (TestCertificate::new(), TestCertificate::new());
        let (own_trust, old) = (own.renew(), other.renew());
        let why = Tls::open_for(other.files.clone(), Some("console.example"))
            .1
            .unwrap();
        assert!(why.contains("is not valid for console.example"), "{why}");
        let additional = Arc::new(Tls::open_for(other.files.clone(), Some("LocalHost")).0);
        let with = |additional| {
            Tls::open(own.files.clone())
                .unwrap()
                .with_additional(Some(additional))
        };
        let tls = with(Arc::clone(&additional));
        assert!(is_trusted(&tls, &old).await && !is_trusted(&tls, &own_trust).await);
        let new = other.renew();
        additional.reload();
        assert!(is_trusted(&tls, &new).await && !is_trusted(&tls, &old).await);

        let wildcard = rcgen::generate_simple_self_signed(vec![
            "*.jobs.example".to_owned(),
            "jobs.example".to_owned(),
        ])
        .unwrap();
        std::fs::write(&other.files.certificate, wildcard.cert.pem()).unwrap();
        std::fs::write(&other.files.key, wildcard.signing_key.serialize_pem()).unwrap();
        additional.reload();
        assert!(
            is_trusted(&tls, &new).await,
            "a certificate for another name was loaded"
        );
        let (elsewhere, error) = Tls::open_for(other.files.clone(), Some("console.jobs.example"));
        assert_eq!(error, None);
        assert!(is_trusted(&with(Arc::new(elsewhere)), &own_trust).await);
    }

    #[tokio::test]
    async fn an_additional_certificate_that_is_missing_at_first_is_used_once_it_exists() {
        let (own, other) = (TestCertificate::new(), TestCertificate::new());
        let own_trust = own.renew();
        let (additional, error) = Tls::open_for(other.files.clone(), Some("localhost"));
        assert!(error.unwrap().contains("cannot be read"));
        let additional = Arc::new(additional);
        let tls = Tls::open(own.files.clone()).unwrap();
        let tls = tls.with_additional(Some(Arc::clone(&additional)));
        assert!(is_trusted(&tls, &own_trust).await);
        let repaired = other.renew();
        additional.reload();
        assert!(is_trusted(&tls, &repaired).await);
    }

    #[test]
    fn a_six_day_certificate_gets_no_warning_until_its_renewal_is_overdue() {
        let files = TestCertificate::new();
        let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2031, 2, 1);
        params.not_after = rcgen::date_time_ymd(2031, 2, 7);
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        std::fs::write(&files.files.certificate, pem).unwrap();
        std::fs::write(&files.files.key, key.serialize_pem()).unwrap();
        let tls = Tls::open(files.files).unwrap();
        let warns = ["01", "05", "06"].map(|day| {
            let now: punctual_wire::Instant = format!("2031-02-{day}T00:00:00Z").parse().unwrap();
            tls.warning(now.0).is_some()
        });
        assert_eq!(warns, [false, false, true]);
    }

    #[test]
    fn the_expiry_warning_starts_two_weeks_before() {
        let made = TestCertificate::new();
        made.renew_until(2031);
        let tls = Tls::open(made.files).unwrap();
        let at = |text: &str| text.parse::<punctual_wire::Instant>().unwrap().0;
        assert_eq!(tls.ends_at(), Some(at("2031-02-15T00:00:00Z")));
        assert_eq!(tls.warning(at("2031-02-01T00:00:00Z")), None);
        for (now, words) in [
            ("2031-02-01T00:00:01Z", "expires at 2031-02-15"),
            ("2031-02-16T00:00:00Z", "expired at 2031-02-15"),
        ] {
            let said = tls.warning(at(now)).unwrap();
            assert!(said.contains(words), "{said}");
        }
    }

    #[tokio::test]
    async fn a_new_certificate_is_shown_without_a_restart_and_a_broken_one_never() {
        let made = TestCertificate::new();
        let old = made.renew();
        let tls = Tls::open(made.files.clone()).unwrap();
        let new = made.renew();
        assert!(is_trusted(&tls, &old).await && !is_trusted(&tls, &new).await);
        tls.reload();
        assert!(is_trusted(&tls, &new).await && !is_trusted(&tls, &old).await);
        // Use a key that does not match the certificate, as when only one file has been replaced so far.
        let fitting = std::fs::read(&made.files.key).unwrap();
        let certificate = std::fs::read(&made.files.certificate).unwrap();
        made.renew();
        std::fs::write(&made.files.certificate, certificate).unwrap();
        tls.reload();
        assert!(is_trusted(&tls, &new).await);
        let why = Tls::open(made.files.clone()).err().unwrap();
        assert!(why.contains("cannot be used together"), "{why}");
        std::fs::write(&made.files.key, fitting).unwrap();
        tls.reload();
        assert!(is_trusted(&tls, &new).await);
        std::fs::remove_file(&made.files.key).unwrap();
        tls.reload();
        assert!(is_trusted(&tls, &new).await);
    }
}
