//! A transport that rereads the token file after a 401, so that a token can be rotated while a client runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{ApiToken, Body, Request, Response, Transport, TransportError};

pub(super) struct TokenFileTransport {
    inner: Arc<dyn Transport>,
    /// The token that the client was created with. In each request, it is replaced by `latest`.
    first: ApiToken,
    latest: Mutex<ApiToken>,
}

impl TokenFileTransport {
    pub(super) fn new(inner: Arc<dyn Transport>, token: &ApiToken) -> Self {
        Self {
            inner,
            first: token.clone(),
            latest: Mutex::new(token.clone()),
        }
    }

    /// Sends `request` with the latest token. After a 401, sends it once more if the file has another token.
    async fn authorized<'a, T>(
        &self,
        mut request: Request,
        send: impl Fn(Request) -> BoxFuture<'a, Result<T, TransportError>>,
        status: fn(&T) -> u16,
    ) -> Result<T, TransportError> {
        // Leave requests without this token unchanged. In particular, checks of a reported leader address must never
        // get a token.
        if request.token.as_ref() != Some(&self.first) {
            return send(request).await;
        }
        request.token = Some(self.latest.lock().clone());
        let sent = send(request.clone()).await?;
        if status(&sent) != 401 {
            return Ok(sent);
        }
        match self.first.file().map(ApiToken::from_file) {
            Some(Ok(token)) if request.token.as_ref() != Some(&token) => {
                *self.latest.lock() = token.clone();
                request.token = Some(token);
                return send(request).await;
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "the token was rejected, and its file has no other")
            }
            _ => {}
        }
        Ok(sent)
    }
}

impl Transport for TokenFileTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(self.authorized(
            request,
            |request| self.inner.send(request),
            |response| response.status,
        ))
    }

    fn open(&self, request: Request) -> BoxFuture<'_, Result<(Response, Body), TransportError>> {
        Box::pin(self.authorized(
            request,
            |request| self.inner.open(request),
            |(head, _)| head.status,
        ))
    }
}
