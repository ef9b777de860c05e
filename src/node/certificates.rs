//! Loads the TLS certificates that this node presents to clients and to other nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use punctual_base::rt::{AbortOnDrop, Runtime, SystemClock};
use punctual_base::time::{Clock as _, Timestamp};
use punctual_config::{BadSetting, ServeConfig, TlsConfig};
use punctual_http::tls::authority::{Authority, Signer};
use punctual_http::tls::{CertificateFiles, Tls};

/// The TLS certificates of the API port and the peer port. `None` means that the port does not use TLS.
pub(super) struct Certificates {
    pub(super) clients: Option<Arc<Tls>>,
    pub(super) peers: Option<Arc<Tls>>,
    /// The additional certificate that `clients` presents for the console's name.
    console: Option<Arc<Tls>>,
    pub(super) authority: Option<Arc<Authority>>,
}

impl Certificates {
    pub(super) fn open(config: &ServeConfig) -> Result<Self, BadSetting> {
        Self::with_console(config, open_console(config)?)
    }

    /// Like [`Self::open`], but leaves out a bad certificate for the console, because a failed renewal must not stop jobs.
    pub(super) fn open_to_serve(config: &ServeConfig) -> Result<Self, BadSetting> {
        let console = open_console(config).unwrap_or_else(|wrong| {
            tracing::error!(
                "browsers get a certificate warning until you fix this and restart the node: {}",
                wrong.message
            );
            None
        });
        Self::with_console(config, console)
    }

    pub(super) fn with_console(
        config: &ServeConfig,
        console: Option<Arc<Tls>>,
    ) -> Result<Self, BadSetting> {
        if let Some(path) = &config.authority_file {
            return Self::sign(config, path, console)
                .map_err(|why| BadSetting::of_key("authority_file", why));
        }
        let authority = config.peer_ca_file.clone();
        Ok(Self {
            clients: open("tls.certificate_file", &config.tls, None, None)?,
            peers: open(
                "peer_tls.certificate_file",
                &config.peer_tls,
                authority,
                None,
            )?,
            console: None,
            authority: None,
        })
    }

    fn sign(config: &ServeConfig, path: &Path, console: Option<Arc<Tls>>) -> Result<Self, String> {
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
            authority: Some(signer.authority),
        })
    }

    pub(super) fn all(&self) -> Vec<Arc<Tls>> {
        let all = [&self.clients, &self.peers, &self.console];
        all.into_iter().flatten().cloned().collect()
    }

    /// Returns a function that gives the earliest expiry of the current certificates, including reloaded ones.
    pub(super) fn expiry(&self) -> Box<dyn Fn() -> Option<Timestamp> + Send + Sync> {
        let all = self.all();
        Box::new(move || all.iter().filter_map(|tls| tls.ends_at()).min())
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

fn open_console(config: &ServeConfig) -> Result<Option<Arc<Tls>>, BadSetting> {
    let (key, name) = ("console_tls.certificate_file", config.console_tls_name());
    open(key, &config.console_tls, None, name)
}

fn open(
    name: &str,
    own: &TlsConfig,
    authority: Option<PathBuf>,
    host: Option<&str>,
) -> Result<Option<Arc<Tls>>, BadSetting> {
    let Some((certificate, key)) = own.certificate_file.clone().zip(own.key_file.clone()) else {
        return Ok(None);
    };
    let opened = Tls::open_for(
        CertificateFiles {
            certificate,
            key,
            authority,
        },
        host,
    );
    let tls = opened.map_err(|why| BadSetting::of_key(name, why))?;
    Ok(Some(Arc::new(tls)))
}
