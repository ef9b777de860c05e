//! Connects to the API server with a service account's token and CA certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use reqwest::{Method, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

use crate::api::{Body, Transport};
use punctual_base::address::is_loopback;
use punctual_base::text;

/// Where Kubernetes mounts a pod's service account.
const MOUNTED: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The address of the API server, and the credentials for it.
#[derive(Clone, Debug)]
pub struct Connection {
    /// An HTTPS URL, or an HTTP URL on loopback.
    pub url: String,
    /// A directory with the files `token`, `ca.crt` and `namespace`. With HTTPS, it defaults to the pod's service
    /// account directory.
    pub credentials: Option<PathBuf>,
}

impl Connection {
    fn directory(&self) -> &Path {
        self.credentials.as_deref().unwrap_or(Path::new(MOUNTED))
    }

    pub(crate) fn own_namespace(&self) -> Result<String, String> {
        let path = self.directory().join("namespace");
        text::read_secret(&path).map_err(|why| {
            format!(
                "pass --namespace, because {} cannot be read: {why}",
                path.display()
            )
        })
    }
}

pub(crate) struct HttpTransport {
    client: reqwest::Client,
    url: String,
    token_file: Option<PathBuf>,
}

impl HttpTransport {
    pub(crate) fn new(connection: &Connection) -> Result<Self, String> {
        let url = Url::parse(&connection.url).ok().filter(is_safe).ok_or(
            "--kubernetes-api must be a URL that starts with https://; http:// is allowed only on loopback",
        )?;
        let (directory, is_https) = (connection.directory(), url.scheme() == "https");
        let token_file =
            (is_https || connection.credentials.is_some()).then(|| directory.join("token"));
        token_file.as_deref().map(token).transpose()?;
        let roots = match is_https {
            true => authorities(&directory.join("ca.crt"))?,
            false => RootCertStore::empty(),
        };
        #[allow(deprecated, reason = "ARCHITECTURE.md says why it is this one")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|why| why.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            // Use TCP keepalives. Without them, a log stream on a dead connection looks the same as a pod that prints
            // nothing.
            .tcp_keepalive(Duration::from_secs(15))
            .user_agent(concat!("punctual/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|why| why.to_string())?;
        Ok(Self {
            client,
            url: url.as_str().trim_end_matches('/').to_owned(),
            token_file,
        })
    }
}

impl Transport for HttpTransport {
    fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<(u16, Body), String>> {
        Box::pin(async move {
            let content_type = match method == Method::PATCH {
                true => "application/merge-patch+json",
                false => "application/json",
            };
            let mut request = self.client.request(method, format!("{}{path}", self.url));
            // Read the token again for each request, because Kubernetes replaces the file as often
            // as every few minutes.
            if let Some(file) = &self.token_file {
                request = request.bearer_auth(token(file)?);
            }
            if let Some(body) = body {
                request = request
                    .header("content-type", content_type)
                    .body(body.to_string());
            }
            let response = request.send().await.map_err(|error| cause(&error))?;
            let status = response.status().as_u16();
            let chunks = futures::stream::try_unfold(response, |mut response| async move {
                let chunk = response.chunk().await.map_err(|error| cause(&error))?;
                Ok::<_, String>(chunk.map(|chunk| (chunk, response)))
            });
            Ok((status, chunks.boxed()))
        })
    }
}

/// Whether a token may be sent to `url`.
fn is_safe(url: &Url) -> bool {
    let is_local = url.host_str().is_some_and(is_loopback);
    url.scheme() == "https" || (url.scheme() == "http" && is_local)
}

fn token(path: &Path) -> Result<String, String> {
    let fix = "mount a service account's token, or pass --kubernetes-credentials";
    match text::read_secret(path) {
        Ok(token) if token.is_empty() => Err(format!("{} is empty; {fix}", path.display())),
        Ok(token) => Ok(token),
        Err(why) => Err(format!("{} cannot be read: {why}; {fix}", path.display())),
    }
}

fn authorities(path: &Path) -> Result<RootCertStore, String> {
    let pem =
        text::read_pem(path).map_err(|why| format!("{} cannot be read: {why}", path.display()))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
    match roots.is_empty() {
        true => Err(format!(
            "{} must contain the API server's CA certificate in PEM",
            path.display()
        )),
        false => Ok(roots),
    }
}

fn cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
