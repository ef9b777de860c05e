//! A small HTTP client that tries several nodes.

use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Client, Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::TOKEN;

/// An answer: status and JSON body (`Null` when there is none).
#[derive(Clone, Debug)]
pub struct Answer<B = Value> {
    /// HTTP status.
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: B,
}

impl Answer<Vec<u8>> {
    fn describe(&self) -> String {
        format!("{}: {}", self.status, String::from_utf8_lossy(&self.body))
    }

    fn parsed(self) -> Answer {
        // `parse` is compiled with the library, so it is fast in every profile.
        let body = str::from_utf8(&self.body)
            .ok()
            .and_then(|text| text.parse().ok());
        Answer {
            status: self.status,
            headers: self.headers,
            body: body.unwrap_or(Value::Null),
        }
    }
}

impl Answer {
    /// Whether it is a success.
    #[must_use]
    pub fn ok(&self) -> bool {
        self.status.is_success()
    }

    /// A header as a number, if it is there and one.
    #[must_use]
    pub fn number(&self, header: &str) -> Option<u64> {
        self.headers.get(header)?.to_str().ok()?.parse().ok()
    }

    /// The body of a success.
    ///
    /// # Errors
    /// Status and body of anything else.
    pub fn success(self) -> Result<Value, String> {
        if self.ok() {
            Ok(self.body)
        } else {
            Err(format!("{}: {}", self.status, self.body))
        }
    }
}

/// The HTTP library wants it even for plain HTTP.
#[allow(
    deprecated,
    reason = "the same as in the product, so that it is built once"
)]
pub(crate) fn install_tls() {
    let _installed_before = rustls::crypto::ring::default_provider().install_default();
}

/// Talks to the nodes at `urls`.
#[derive(Clone, Debug)]
pub struct Api {
    client: Client,
    urls: Vec<String>,
    patience: Duration,
    token: Option<String>,
}

impl Api {
    /// For these base URLs.
    ///
    /// # Errors
    /// When the HTTP client cannot be made.
    pub fn new(urls: Vec<String>) -> Result<Self, String> {
        install_tls();
        let client = Client::builder()
            .connect_timeout(Duration::from_secs(2))
            .pool_max_idle_per_host(256)
            .tcp_nodelay(true)
            .no_proxy()
            .build()
            .map_err(|e| e.to_string())?;
        Ok(Self {
            client,
            urls,
            patience: Duration::from_secs(70),
            token: Some(TOKEN.to_owned()),
        })
    }

    /// The same, giving a call up after `patience` without an answer.
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// The same without a token, for a node in development mode, which rejects one.
    #[must_use]
    pub fn anonymous(self) -> Self {
        self.with_token(None)
    }

    /// The same with another token than that of the test clusters.
    #[must_use]
    pub fn with_token(mut self, token: Option<String>) -> Self {
        self.token = token;
        self
    }

    /// The same, beginning with node `node`, modulo the number of nodes.
    #[must_use]
    pub fn starting_at(mut self, node: usize) -> Self {
        let first = node % self.urls.len().max(1);
        self.urls.rotate_left(first);
        self
    }

    /// One call to node `node` (position in the list); `Err` when no answer came (its fate is unknown).
    ///
    /// # Errors
    /// Transport errors in words.
    pub async fn at(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Answer, String> {
        self.at_with(node, method, path, body, &[]).await
    }

    /// The same with further headers.
    ///
    /// # Errors
    /// Transport errors in words.
    pub async fn at_with(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<Answer, String> {
        let base = self
            .urls
            .get(node % self.urls.len().max(1))
            .ok_or("no node to talk to")?;
        let sent = self.send(
            (method, format!("{base}{path}")),
            body,
            headers,
            self.patience,
        );
        sent.await.map_err(|e| format!("{base}{path}: {e}"))
    }

    /// Sends one request. The error tells whether it can have reached the node.
    pub(crate) async fn send(
        &self,
        (method, url): (Method, String),
        body: Option<&Value>,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> reqwest::Result<Answer> {
        let sent = self.send_unparsed((method, url), body, headers, timeout);
        sent.await.map(Answer::parsed)
    }

    async fn send_unparsed(
        &self,
        (method, url): (Method, String),
        body: Option<&impl Serialize>,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> reqwest::Result<Answer<Vec<u8>>> {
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
        Ok(Answer {
            status,
            headers,
            body,
        })
    }

    /// A call that is safe to repeat: tries node after node until one gives an answer other than 429 or 503.
    ///
    /// # Errors
    /// The last error when `deadline` passes.
    pub async fn retry(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        deadline: Duration,
    ) -> Result<Answer, String> {
        let sent = self.retry_unparsed(method, path, body, deadline);
        sent.await.map(Answer::parsed)
    }

    /// A POST with [`Self::retry`]. Typed bodies take much less CPU time, which a benchmark's client shares with the server.
    ///
    /// # Errors
    /// As [`Self::retry`], and a response that is not a successful `T`.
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
    ) -> Result<Answer<Vec<u8>>, String> {
        let end = tokio::time::Instant::now() + deadline;
        for base in self.urls.iter().cycle() {
            let target = (method.clone(), format!("{base}{path}"));
            let last = match self.send_unparsed(target, body, &[], self.patience).await {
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

    /// GET from the first node.
    ///
    /// # Errors
    /// Transport errors in words.
    pub async fn get(&self, path: &str) -> Result<Answer, String> {
        self.at(0, Method::GET, path, None).await
    }

    /// POST to the first node.
    ///
    /// # Errors
    /// Transport errors in words.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Answer, String> {
        self.at(0, Method::POST, path, Some(body)).await
    }

    /// PUT to the first node.
    ///
    /// # Errors
    /// Transport errors in words.
    pub async fn put(&self, path: &str, body: &Value) -> Result<Answer, String> {
        self.at(0, Method::PUT, path, Some(body)).await
    }

    /// How many nodes it knows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.urls.len()
    }
}
