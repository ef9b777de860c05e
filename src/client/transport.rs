//! Defines the [`Transport`] trait, which sends one request, and implements it with reqwest.
//!
//! Invariant: every HTTP response is returned as `Ok`, whatever its status.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};

use super::error::Error;
use super::request::Method;
use super::tls::{self, Authorities};
use super::token::ApiToken;

/// Maximum number of bytes read from a response body.
const RESPONSE_MAX: usize = 512 << 20;
/// Maximum wait for the next chunk of a streamed response. It is long because the server may reread all the data before
/// it finishes.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for connecting. On loopback and local networks, this takes only milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request to one server.
#[derive(Clone, Debug)]
pub struct Request {
    /// HTTP method.
    pub method: Method,
    /// Whole URL, with the query.
    pub url: String,
    /// Headers other than `content-type`, with lower-case names.
    pub headers: Vec<(&'static str, String)>,
    /// The bearer token that authenticates the request.
    pub token: Option<ApiToken>,
    /// JSON text; `None`: no body.
    pub body: Option<Vec<u8>>,
    /// Timeout for receiving the whole response.
    pub timeout: Duration,
}

/// An HTTP response, with either a success or an error status.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// Headers, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The raw body, which may be empty.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header; `name` in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(n, _)| n == name);
        found.map(|(_, value)| value.as_str())
    }

    /// `Retry-After`, given in seconds or as a date. A date counts from the response's `Date` if it has one, because the
    /// sender's clock may differ from ours.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        let text = self.header("retry-after")?.trim();
        if let Ok(seconds) = text.parse::<f64>() {
            let capped = seconds.clamp(f64::MIN, f64::from(u32::MAX));
            return Duration::try_from_secs_f64(capped).ok();
        }
        let date = |text: &str| httpdate::parse_http_date(text).ok();
        let now = self
            .header("date")
            .and_then(date)
            .unwrap_or_else(wall_clock);
        Some(date(text)?.duration_since(now).unwrap_or_default())
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "dates in headers are compared with the clocks of other machines"
)]
pub(super) fn wall_clock() -> SystemTime {
    SystemTime::now()
}

/// The reason why no response arrived. The server may or may not have received the request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No response arrived within the timeout.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The connection could not be made or broke.
    #[error("{0}")]
    Broken(String),
}

/// Sends requests over HTTP, or to a fake in tests. A transport leaves retries to the client.
pub trait Transport: Send + Sync + 'static {
    /// Sends one request and reads the whole response.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>>;

    /// Sends one request and streams the body of a successful response, which may not fit into memory.
    /// [`Request::timeout`] covers only the start of the response. The default implementation reads the whole response
    /// first.
    fn open(&self, request: Request) -> BoxFuture<'_, Result<(Response, Body), TransportError>> {
        Box::pin(async move {
            let mut response = self.send(request).await?;
            let body: Body = match response.status < 400 {
                true => {
                    let whole = Bytes::from(std::mem::take(&mut response.body));
                    stream::once(std::future::ready(Ok(whole))).boxed()
                }
                false => stream::empty().boxed(),
            };
            Ok((response, body))
        })
    }
}

/// A streamed response body. An error ends the stream, and means that the body is incomplete.
pub type Body = BoxStream<'static, Result<Bytes, TransportError>>;

/// An HTTP/1.1 transport with keep-alive connections, and TLS for `https` URLs. It ignores proxy environment variables,
/// and connects to nodes directly.
pub struct HttpTransport {
    http: reqwest::Client,
}

impl HttpTransport {
    /// A transport with its own pool of connections. `authorities`: see [`Options`](super::Options). `is_secured`: whether any
    /// server speaks HTTPS.
    ///
    /// # Errors
    /// [`Error::Settings`] when the HTTP library cannot start.
    pub fn new(authorities: Option<&Authorities>, is_secured: bool) -> Result<Self, Error> {
        let http = builder(tls::config(authorities, is_secured)?)
            .build()
            .map_err(|e| {
                Error::Settings(format!("the HTTP client cannot start: {}", root_cause(&e)))
            })?;
        Ok(Self { http })
    }

    async fn exchange(&self, request: Request) -> Result<Response, reqwest::Error> {
        let timeout = request.timeout;
        let answer = prepared(&self.http, &request)
            .timeout(timeout)
            .send()
            .await?;
        read(answer).await
    }
}

pub(super) fn builder(tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(Duration::from_secs(30))
        .tcp_nodelay(true)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("punctual/", env!("CARGO_PKG_VERSION")))
}

pub(super) fn prepared(http: &reqwest::Client, request: &Request) -> reqwest::RequestBuilder {
    let method = match request.method {
        Method::Get => reqwest::Method::GET,
        Method::Put => reqwest::Method::PUT,
        Method::Patch => reqwest::Method::PATCH,
        Method::Post => reqwest::Method::POST,
        Method::Delete => reqwest::Method::DELETE,
    };
    let mut builder = http.request(method, &request.url);
    for (name, value) in &request.headers {
        builder = builder.header(*name, value);
    }
    if let Some(token) = &request.token {
        builder = builder.bearer_auth(token.as_str());
    }
    if let Some(body) = &request.body {
        builder = builder
            .header("content-type", "application/json")
            .body(body.clone());
    } else if matches!(request.method, Method::Post | Method::Put | Method::Patch) {
        // Some load balancers respond with 411 if an empty body has no `Content-Length`.
        builder = builder.header("content-length", "0");
    }
    builder
}

/// Copies the status and headers of a response, without its body.
pub(super) fn response_head(answer: &reqwest::Response) -> Response {
    let headers = answer.headers().iter();
    let headers = headers.filter_map(|(name, value)| {
        let value = value.to_str().ok()?;
        Some((name.as_str().to_owned(), value.to_owned()))
    });
    Response {
        status: answer.status().as_u16(),
        headers: headers.collect(),
        body: Vec::new(),
    }
}

pub(super) async fn read(mut answer: reqwest::Response) -> Result<Response, reqwest::Error> {
    let mut response = response_head(&answer);
    while let Some(chunk) = answer.chunk().await? {
        if response.body.len() + chunk.len() > RESPONSE_MAX {
            break;
        }
        response.body.extend_from_slice(&chunk);
    }
    Ok(response)
}

/// Streams the body of a successful response, and reads that of an error.
pub(super) async fn start_stream(answer: reqwest::Response) -> reqwest::Result<(Response, Body)> {
    match answer.status().as_u16() < 400 {
        true => Ok((response_head(&answer), stream_body(answer))),
        false => Ok((read(answer).await?, stream::empty().boxed())),
    }
}

/// Streams the body in chunks, waiting up to [`CHUNK_TIMEOUT`] for each.
fn stream_body(answer: reqwest::Response) -> Body {
    let next = |answer: Option<reqwest::Response>| async move {
        let mut answer = answer?;
        match tokio::time::timeout(CHUNK_TIMEOUT, answer.chunk()).await {
            Ok(Ok(Some(piece))) => Some((Ok(piece), Some(answer))),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some((Err(TransportError::Broken(root_cause(&error))), None)),
            Err(_) => Some((Err(TransportError::TimedOut(CHUNK_TIMEOUT)), None)),
        }
    };
    stream::unfold(Some(answer), next).boxed()
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(async move {
            let timeout = request.timeout;
            self.exchange(request).await.map_err(|e| {
                if e.is_timeout() {
                    TransportError::TimedOut(timeout)
                } else {
                    TransportError::Broken(root_cause(&e))
                }
            })
        })
    }

    fn open(&self, request: Request) -> BoxFuture<'_, Result<(Response, Body), TransportError>> {
        Box::pin(async move {
            let broken = |e: reqwest::Error| TransportError::Broken(root_cause(&e));
            let timeout = request.timeout;
            let beginning = async {
                let answer = prepared(&self.http, &request).send().await;
                start_stream(answer.map_err(broken)?).await.map_err(broken)
            };
            let in_time = tokio::time::timeout(timeout, beginning).await;
            in_time.unwrap_or(Err(TransportError::TimedOut(timeout)))
        })
    }
}

/// Describes an error by its root cause, which is more useful than reqwest's "error sending request".
pub(super) fn root_cause(error: &reqwest::Error) -> String {
    if let Some(reason) = tls::reason(error) {
        return reason;
    }
    let mut innermost: &dyn std::error::Error = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    if error.is_connect() {
        format!("cannot connect: {innermost}")
    } else {
        innermost.to_string()
    }
}
