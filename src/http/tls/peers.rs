//! Sets up mutual TLS between nodes.
//!
//! Invariants:
//! 1. Both sides present a certificate signed by a configured authority. The server's certificate must name the host
//!    that the client connected to.
//! 2. Sessions are never resumed, so each connection is checked against the current authorities and date.

use std::error::Error;
use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::{Tls, expiry, provider};
use punctual_base::address::{without_brackets, without_port};
use punctual_base::time::Timestamp;
use punctual_raft::net::{PeerTls, Stream, stream_of};

/// Builds a node's server and client configurations. Rejects a certificate that this node would not accept from a peer.
pub(super) fn mutual(
    certified: CertifiedKey,
    authorities: Vec<CertificateDer<'static>>,
) -> Result<(ServerConfig, ClientConfig), Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority)?;
    }
    let roots = Arc::new(roots);
    let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
    let callers = callers.build()?;
    let ends = certified
        .cert
        .iter()
        .filter_map(|part| expiry::ends_at(part));
    if let (Some((own, between)), Some(end)) = (certified.cert.split_first(), ends.min()) {
        // Verify at the certificate's last valid second, so that the result does not depend on the clock.
        let at = UnixTime::since_unix_epoch(end.since(Timestamp::EPOCH).to_duration());
        callers.verify_client_cert(own, between, at)?;
    }
    let shown = Arc::new(SingleCertAndKey::from(certified));
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(callers)
        .with_cert_resolver(Arc::clone(&shown) as _);
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_cert_resolver(shown);
    client.resumption = Resumption::disabled();
    Ok((server, client))
}

impl PeerTls for Tls {
    fn accept(&self, stream: Stream) -> BoxFuture<'static, io::Result<Stream>> {
        let accepting = self.acceptor().map(|acceptor| acceptor.accept(stream));
        Box::pin(async move { accepting?.await.map(stream_of) })
    }

    fn connect(&self, address: &str, stream: Stream) -> BoxFuture<'static, io::Result<Stream>> {
        let connector = self.loaded.read().connector.clone();
        let host = without_brackets(without_port(address));
        let name = ServerName::try_from(host.to_owned());
        Box::pin(async move {
            let connector = connector.ok_or_else(|| io::Error::other("no ca_file"))?;
            let name = name.map_err(io::Error::other)?;
            connector.connect(name, stream).await.map(stream_of)
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair,
    };

    use super::super::testing::{TestCertificate, tls_connect};
    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn usual() -> CertificateParams {
        CertificateParams::new(["localhost", "::1"].map(str::to_owned)).unwrap()
    }

    fn issue(
        made: &mut TestCertificate,
        params: &CertificateParams,
        by: &Authority,
        trusts: &[&Authority],
    ) {
        let (key, files) = (KeyPair::generate().unwrap(), &mut made.files);
        let authority = files.authority.insert(files.key.with_file_name("ca.pem"));
        let trusted: String = trusts.iter().map(|one| one.pem()).collect();
        std::fs::write(authority, trusted).unwrap();
        std::fs::write(
            &files.certificate,
            params.signed_by(&key, by).unwrap().pem(),
        )
        .unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
    }

    fn node(
        params: &CertificateParams,
        by: &Authority,
        trusts: &[&Authority],
    ) -> Result<Tls, String> {
        let mut made = TestCertificate::new();
        issue(&mut made, params, by, trusts);
        Tls::open(made.files)
    }

    async fn reaches(caller: &Tls, listener: &Tls, address: &str) -> bool {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let called = caller.connect(address, stream_of(near));
        let (called, answered) = tokio::join!(called, listener.accept(stream_of(far)));
        called.is_ok() && answered.is_ok()
    }

    #[tokio::test]
    async fn both_sides_need_a_certificate_of_the_authority() {
        let (ours, theirs) = (authority("ours"), authority("theirs"));
        let own = node(&usual(), &ours, &[&ours]).unwrap();
        assert!(reaches(&own, &own, "localhost:7170").await);
        assert!(reaches(&own, &own, "[::1]:7170").await);
        assert!(!reaches(&own, &own, "elsewhere:7170").await);
        let mut over = usual();
        over.not_after = rcgen::date_time_ymd(2001, 1, 1);
        for other in [
            node(&usual(), &theirs, &[&ours, &theirs]),
            node(&over, &ours, &[&ours]),
        ] {
            let other = other.unwrap();
            assert!(!reaches(&other, &own, "localhost:7170").await);
            assert!(!reaches(&own, &other, "localhost:7170").await);
        }
        let mut trust = RootCertStore::empty();
        trust.add(ours.der().clone()).unwrap();
        let (near, far) = tokio::io::duplex(64 * 1024);
        let without_any = tls_connect(near, &trust, &TLS13, &[]);
        let (shaken, answered) = tokio::join!(without_any, own.accept(stream_of(far)));
        assert!(shaken.is_ok() && answered.is_err());
    }

    #[test]
    fn a_certificate_that_peers_would_reject_is_rejected_at_startup() {
        let (ours, theirs) = (authority("ours"), authority("theirs"));
        let mut for_servers = usual();
        for_servers.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        for opened in [
            node(&usual(), &theirs, &[&ours]),
            node(&for_servers, &ours, &[&ours]),
        ] {
            assert!(opened.is_err_and(|why| why.contains("must be signed by")));
        }
    }

    #[tokio::test]
    async fn the_authority_is_changed_without_a_restart() {
        let (old, new) = (authority("old"), authority("new"));
        let others = [&old, &new].map(|by| node(&usual(), by, &[&old, &new]).unwrap());
        let mut made = TestCertificate::new();
        issue(&mut made, &usual(), &old, &[&old]);
        let own = Tls::open(made.files.clone()).unwrap();
        let steps: [(_, &[_], _); 4] = [
            // Here the node trusts only the new authority while its own certificate is still from the old one, so it
            // rejects the files.
            (&old, &[&new], [true, false]),
            (&old, &[&old, &new], [true, true]),
            (&new, &[&old, &new], [true, true]),
            (&new, &[&new], [false, true]),
        ];
        for (by, trusts, talks) in steps {
            issue(&mut made, &usual(), by, trusts);
            own.reload();
            for (other, talks) in others.iter().zip(talks) {
                assert_eq!(reaches(&own, other, "localhost:1").await, talks);
                assert_eq!(reaches(other, &own, "localhost:1").await, talks);
            }
        }
    }
}
