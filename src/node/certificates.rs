//! Loads the TLS certificates that this node presents to clients and to other nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use punctual_api::certificates::Validity;
use punctual_base::rt::{AbortOnDrop, Runtime, SystemClock};
use punctual_base::time::Clock as _;
use punctual_config::{BadSetting, ServeConfig, TlsConfig};
use punctual_http::tls::authority::{Authority, Signer};
use punctual_http::tls::{CertificateFiles, Tls};

/// The TLS certificates of the API port and the peer port. `None` means that the port does not use TLS.
pub(super) struct Certificates {
    pub(super) clients: Option<Arc<Tls>>,
    pub(super) peers: Option<Arc<Tls>>,
    /// An additional certificate that the API port presents when a client asks for the web console's host name.
    console: Option<Arc<Tls>>,
    /// The error from loading the console's certificate at startup, if that failed.
    pub(super) console_error: Option<String>,
    pub(super) authority: Option<Arc<Authority>>,
}

impl Certificates {
    /// Loads the node's TLS certificates. A bad certificate for the console is not an error,
    /// because a failed renewal must not stop jobs.
    pub(super) fn open(config: &ServeConfig) -> Result<Self, BadSetting> {
        if let Some(path) = &config.authority_file {
            return Self::sign(config, path)
                .map_err(|why| BadSetting::of_key("authority_file", why));
        }
        let authority = config.peer_ca_file.clone();
        Ok(Self {
            clients: open("tls.certificate_file", &config.tls, None)?,
            peers: open("peer_tls.certificate_file", &config.peer_tls, authority)?,
            console: None,
            console_error: None,
            authority: None,
        })
    }

    fn sign(config: &ServeConfig, path: &Path) -> Result<Self, String> {
        let opened = files(&config.console_tls, None)
            .map(|files| Tls::open_for(files, config.console_tls_name()));
        let (console, console_error) = opened.unzip();
        let console = console.map(Arc::new);
        let signer = Signer {
            authority: Arc::new(Authority::read(path)?),
            names: crate::settings::certificate_names(config),
        };
        let sign =
            |is_for_peers| Tls::signed_by(signer.clone(), path, is_for_peers, SystemClock.wall());
        Ok(Self {
            clients: Some(Arc::new(sign(false)?.with_additional(console.clone()))),
            peers: Some(Arc::new(sign(true)?)),
            console,
            console_error: console_error.flatten(),
            authority: Some(signer.authority),
        })
    }

    pub(super) fn all(&self) -> Vec<Arc<Tls>> {
        let all = [&self.clients, &self.peers, &self.console];
        all.into_iter().flatten().cloned().collect()
    }

    /// Returns a function that lists the validity periods of the node's certificates. The function sees certificates
    /// that are reloaded later.
    pub(super) fn expiry(&self) -> Box<dyn Fn() -> Vec<Validity> + Send + Sync> {
        let all = self.all();
        Box::new(move || all.iter().flat_map(|tls| tls.validities()).collect())
    }

    /// Starts tasks that reload the certificates when their files change. Dropping the handles stops the tasks.
    pub(super) fn watch_files(&self, rt: &Arc<dyn Runtime>) -> Vec<AbortOnDrop> {
        let follow =
            |tls: Arc<Tls>| rt.spawn("certificate", Box::pin(tls.watch_files(Arc::clone(rt))));
        self.all()
            .into_iter()
            .map(|tls| follow(tls).into())
            .collect()
    }
}

fn files(own: &TlsConfig, authority: Option<PathBuf>) -> Option<CertificateFiles> {
    Some(CertificateFiles {
        certificate: own.certificate_file.clone()?,
        key: own.key_file.clone()?,
        authority,
    })
}

fn open(
    name: &str,
    own: &TlsConfig,
    authority: Option<PathBuf>,
) -> Result<Option<Arc<Tls>>, BadSetting> {
    let opened = files(own, authority).map(Tls::open).transpose();
    let tls = opened.map_err(|why| BadSetting::of_key(name, why))?;
    Ok(tls.map(Arc::new))
}

#[cfg(test)]
mod tests {
    use punctual_base::time::Millis;

    use super::*;

    #[test]
    fn a_bad_certificate_for_the_console_hides_no_other_warning() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let authority = Authority::generate().unwrap().to_pem();
        std::fs::write(path("authority.pem"), authority).unwrap();
        let config = ServeConfig {
            authority_file: Some(path("authority.pem")),
            console_tls: TlsConfig {
                certificate_file: Some(path("gone.pem")),
                key_file: Some(path("gone.key")),
            },
            ..ServeConfig::default()
        };
        assert!(crate::wrong_files(&config).is_empty());
        let later = SystemClock.wall().plus(Millis::days(365));
        let warnings = crate::certificate_warnings(&config, later).join("\n");
        for text in ["gone.pem cannot be read", "expired at"] {
            assert!(warnings.contains(text), "{warnings}");
        }
    }
}
