//! Reads and writes Kubernetes objects as JSON, with limits on time and size.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES: usize = 32 << 20;
const PAGE_ITEMS: usize = 100;
/// Maximum number of objects in a list. A longer list is an error, because a caller would mistake a truncated list for
/// a complete one.
const ITEMS_MAX: usize = 20_000;

pub(crate) type Body = BoxStream<'static, Result<Bytes, String>>;

/// Sends one request to the API server, and returns the response's status and body.
pub(crate) trait Transport: Send + Sync {
    fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<(u16, Body), String>>;
}

/// A failed request to the API server. `status` is `None` if no response came from Kubernetes itself.
#[derive(Debug)]
pub(crate) struct ApiError {
    pub(crate) status: Option<u16>,
    message: String,
}

impl From<String> for ApiError {
    fn from(message: String) -> Self {
        Self {
            status: None,
            message,
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(f, "Kubernetes responded with {status}: {}", self.message),
            None => write!(f, "the request to Kubernetes failed: {}", self.message),
        }
    }
}

pub(crate) struct Api(Box<dyn Transport>);

impl Api {
    pub(crate) fn new(transport: impl Transport + 'static) -> Self {
        Self(Box::new(transport))
    }

    /// Reads the object at `path`. Returns `None` if it does not exist.
    pub(crate) async fn get(&self, path: &str) -> Result<Option<Value>, ApiError> {
        if_found(self.call(Method::GET, path, None).await)
    }

    /// Lists the objects that match `query`. `keep` extracts the needed fields from each object, so that whole objects
    /// do not stay in memory.
    pub(crate) async fn list<T>(
        &self,
        path: &str,
        query: (&str, &str),
        keep: fn(&Value) -> T,
    ) -> Result<Vec<T>, ApiError> {
        let first = format!("{path}?limit={PAGE_ITEMS}&{}={}", query.0, encode(query.1));
        let (mut items, mut next) = (Vec::new(), first.clone());
        for _ in 0..ITEMS_MAX / PAGE_ITEMS {
            let page = self.call(Method::GET, &next, None).await?;
            items.extend(array(&page["items"]).iter().map(keep));
            match text(&page["metadata"]["continue"]) {
                "" => return Ok(items),
                token => next = format!("{first}&continue={}", encode(token)),
            }
        }
        let selector = query.1;
        Err(format!("{path} has more than {ITEMS_MAX} objects with {selector}; delete those that have finished").into())
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<(), ApiError> {
        self.call(Method::POST, path, Some(object)).await.map(drop)
    }

    pub(crate) async fn patch(&self, path: &str, merge: &Value) -> Result<(), ApiError> {
        if_found(self.call(Method::PATCH, path, Some(merge)).await).map(drop)
    }

    /// Deletes a Job together with its pods, which Kubernetes would leave running by default. The Job stays visible
    /// until the pods are gone.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), ApiError> {
        let options = json!({"propagationPolicy": "Foreground"});
        if_found(self.call(Method::DELETE, path, Some(&options)).await).map(drop)
    }

    /// Requests `path`, and returns the response body as a stream, with no limit on time or size.
    pub(crate) async fn stream(&self, path: &str) -> Result<Body, ApiError> {
        in_time(self.open(Method::GET, path, None)).await
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let bytes = in_time(async { read(self.open(method, path, body).await?).await }).await?;
        serde_json::from_slice(&bytes)
            .map_err(|why| format!("the response is not JSON: {why}").into())
    }

    async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Body, ApiError> {
        let (status, body) = self.0.send(method, path, body).await?;
        if (200..300).contains(&status) {
            return Ok(body);
        }
        let bytes = read(body).await?;
        let parsed: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let is_kubernetes = parsed["kind"] == "Status";
        Err(match is_kubernetes {
            true => ApiError {
                status: Some(status),
                message: text(&parsed["message"]).chars().take(2_000).collect(),
            },
            // Leave out the status of an error that is not from Kubernetes, so that a proxy's 404 does not look like a
            // deleted Job.
            false => format!("something other than its API responded with {status}").into(),
        })
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    let result = tokio::time::timeout(TIMEOUT, request).await;
    result.map_err(|_| format!("no response within {TIMEOUT:?}"))?
}

async fn read(mut body: Body) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.next().await {
        bytes.extend_from_slice(&chunk?);
        if bytes.len() > RESPONSE_BYTES {
            return Err("the response is larger than 32 MiB".to_owned().into());
        }
    }
    Ok(bytes)
}

fn if_found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if error.status == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

/// Escapes text for a path or query.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// A string field, or "" if it is absent.
pub(crate) fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

/// A list field, or no items if it is absent.
pub(crate) fn array(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves a list with this many objects.
    struct List(usize);

    impl Transport for List {
        fn send<'a>(
            &'a self,
            _: Method,
            path: &'a str,
            _: Option<&'a Value>,
        ) -> BoxFuture<'a, Result<(u16, Body), String>> {
            let token = path.split_once("&continue=");
            let start = token.map_or(0, |it| it.1.parse().unwrap());
            let end = self.0.min(start + PAGE_ITEMS);
            let next = (end < self.0).then(|| end.to_string());
            let page = json!({"items": vec![0; end - start], "metadata": {"continue": next}});
            let body: Body = futures::stream::iter([Ok(Bytes::from(page.to_string()))]).boxed();
            Box::pin(async move { Ok((200, body)) })
        }
    }

    #[tokio::test]
    async fn a_list_with_one_object_too_many_is_an_error() {
        let (full, longer) = (Api::new(List(20_000)), Api::new(List(20_001)));
        let all = full.list("/jobs", ("labelSelector", "a"), |_| ()).await;
        assert_eq!(all.unwrap().len(), 20_000);
        let all = longer.list("/jobs", ("labelSelector", "a"), |_| ()).await;
        assert!(all.unwrap_err().message.contains("more than 20000"));
    }
}
