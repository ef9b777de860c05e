//! Provides a small HTTP client for tests, which can retry a request on several nodes.

use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Client, Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::TOKEN;

/// An HTTP response. The JSON body is `Null` if there is none.
#[derive(Clone, Debug)]
pub struct HttpResponse<B = Value> {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: B,
}

impl HttpResponse<Vec<u8>> {
    fn describe(&self) -> String {
        format!("{}: {}", self.status, String::from_utf8_lossy(&self.body))
    }

    fn parsed(self) -> HttpResponse {
        // `parse` is compiled inside `serde_json`, so it is optimised in every build profile.
        let body = str::from_utf8(&self.body)
            .ok()
            .and_then(|text| text.parse().ok());
        HttpResponse {
            status: self.status,
            headers: self.headers,
            body: body.unwrap_or(Value::Null),
        }
    }
}

impl HttpResponse {
    /// Whether the status is 2xx.
    #[must_use]
    pub fn ok(&self) -> bool {
        self.status.is_success()
    }

    /// Parses a header as a number. Returns `None` if it is missing or not a number.
    #[must_use]
    pub fn number(&self, header: &str) -> Option<u64> {
        self.headers.get(header)?.to_str().ok()?.parse().ok()
    }

    /// Returns the body of a successful response.
    ///
    /// # Errors
    /// For any other response, returns its status and body as text.
    pub fn success(self) -> Result<Value, String> {
        if self.ok() {
            Ok(self.body)
        } else {
            Err(format!("{}: {}", self.status, self.body))
        }
    }
}

/// Installs the TLS crypto provider, which the HTTP library requires even for plain HTTP.
#[allow(
    deprecated,
    reason = "the same as in the product, so that it is built once"
)]
pub(crate) fn install_tls() {
    let _installed_before = rustls::crypto::ring::default_provider().install_default();
}

fn client_builder() -> reqwest::ClientBuilder {
    install_tls();
    Client::builder()
        .connect_timeout(Duration::from_secs(2))
        .pool_max_idle_per_host(256)
        .tcp_nodelay(true)
        .no_proxy()
}

/// An HTTP client for the nodes at `urls`.
#[derive(Clone, Debug)]
pub struct Api {
    client: Client,
    urls: Vec<String>,
    timeout: Duration,
    token: Option<String>,
}

impl Api {
    /// Creates a client for the nodes at these base URLs.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be built.
    pub fn new(urls: Vec<String>) -> Result<Self, String> {
        let client = client_builder().build().map_err(|e| e.to_string())?;
        Ok(Self {
            client,
            urls,
            timeout: Duration::from_secs(70),
            token: Some(TOKEN.to_owned()),
        })
    }

    /// Trusts only the certificate authority in `pem`.
    pub(crate) fn trusting(mut self, pem: &[u8]) -> reqwest::Result<Self> {
        let authority = reqwest::Certificate::from_pem(pem)?;
        self.client = client_builder().tls_certs_only([authority]).build()?;
        Ok(self)
    }

    /// Sets the timeout for each request.
    #[must_use]
    pub fn with_timeout(mut self, patience: Duration) -> Self {
        self.timeout = patience;
        self
    }

    /// Removes the token, because a node in development mode rejects tokens.
    #[must_use]
    pub fn anonymous(self) -> Self {
        self.with_token(None)
    }

    /// Replaces the default admin token.
    #[must_use]
    pub fn with_token(mut self, token: Option<String>) -> Self {
        self.token = token;
        self
    }

    /// Makes the client try `node` first. The index is taken modulo the number of nodes.
    #[must_use]
    pub fn starting_at(mut self, node: usize) -> Self {
        let first = node % self.urls.len().max(1);
        self.urls.rotate_left(first);
        self
    }

    /// Sends one request to the node at index `node`.
    ///
    /// # Errors
    /// Fails if no response arrives. The request's outcome is then unknown.
    pub async fn at(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, String> {
        self.at_with(node, method, path, body, &[]).await
    }

    /// Like [`Self::at`], but with extra headers.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn at_with(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, String> {
        let base = self
            .urls
            .get(node % self.urls.len().max(1))
            .ok_or("no node to talk to")?;
        let sent = self.send(method, format!("{base}{path}"), body, headers, self.timeout);
        sent.await.map_err(|e| format!("{base}{path}: {e}"))
    }

    /// Sends one request. An error shows whether the request may have reached the node.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: String,
        body: Option<&Value>,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> reqwest::Result<HttpResponse> {
        let sent = self.send_unparsed(method, url, body, headers, timeout);
        sent.await.map(HttpResponse::parsed)
    }

    async fn send_unparsed(
        &self,
        method: Method,
        url: String,
        body: Option<&impl Serialize>,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> reqwest::Result<HttpResponse<Vec<u8>>> {
        let mut request = self.client.request(method, url).timeout(timeout);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = request.send().await?;
        let (status, headers) = (response.status(), response.headers().clone());
        let body = response.bytes().await?.into();
        Ok(HttpResponse {
            status,
            headers,
            body,
        })
    }

    /// Tries each node in turn until one responds with a status other than 429 or 503. The request must be safe to
    /// repeat.
    ///
    /// # Errors
    /// Returns the last error when `deadline` passes.
    pub async fn retry(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        deadline: Duration,
    ) -> Result<HttpResponse, String> {
        let sent = self.retry_unparsed(method, path, body, deadline);
        sent.await.map(HttpResponse::parsed)
    }

    /// Sends a POST with retries and typed bodies. These use much less CPU than `Value`, which matters because a
    /// benchmark's client shares the server's machine.
    ///
    /// # Errors
    /// Fails like [`Self::retry`], or if the response is not a success that parses as `T`.
    pub async fn post_typed<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        deadline: Duration,
    ) -> Result<T, String> {
        let answer = self
            .retry_unparsed(Method::POST, path, Some(body), deadline)
            .await?;
        if !answer.status.is_success() {
            return Err(answer.describe());
        }
        serde_json::from_slice(&answer.body).map_err(|e| format!("{e} in {}", answer.describe()))
    }

    async fn retry_unparsed(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
        deadline: Duration,
    ) -> Result<HttpResponse<Vec<u8>>, String> {
        let end = tokio::time::Instant::now() + deadline;
        for base in self.urls.iter().cycle() {
            let url = format!("{base}{path}");
            let sent = self.send_unparsed(method.clone(), url, body, &[], self.timeout);
            let last = match sent.await {
                Ok(answer) if !matches!(answer.status.as_u16(), 429 | 503) => return Ok(answer),
                Ok(answer) => answer.describe(),
                Err(error) => format!("{base}{path}: {error}"),
            };
            if tokio::time::Instant::now() > end {
                return Err(format!("no answer within {deadline:?}; last: {last}"));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err("no node to talk to".into())
    }

    /// Sends a GET request to the first node.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn get(&self, path: &str) -> Result<HttpResponse, String> {
        self.at(0, Method::GET, path, None).await
    }

    /// Sends a POST request to the first node.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn post(&self, path: &str, body: &Value) -> Result<HttpResponse, String> {
        self.at(0, Method::POST, path, Some(body)).await
    }

    /// Sends a PUT request to the first node.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn put(&self, path: &str, body: &Value) -> Result<HttpResponse, String> {
        self.at(0, Method::PUT, path, Some(body)).await
    }

    /// Number of nodes that the client knows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.urls.len()
    }
}
