//! Finds, in one pass, the request headers that the server itself checks.

use axum::http::{HeaderMap, HeaderName, HeaderValue};

use punctual_validate::problem::{Code, Error};

#[derive(Default)]
pub(super) struct KnownHeaders<'h> {
    pub(super) authorization: Single<'h>,
    pub(super) content_encoding: Single<'h>,
    pub(super) content_length: Single<'h>,
    pub(super) host: Single<'h>,
    pub(super) origin: Single<'h>,
    pub(super) fetch_dest: Single<'h>,
    pub(super) fetch_mode: Single<'h>,
    pub(super) fetch_site: Single<'h>,
    pub(super) transfer_encoding: Single<'h>,
    pub(super) request_id: Single<'h>,
}

impl<'h> KnownHeaders<'h> {
    pub(super) fn of(headers: &'h HeaderMap) -> Self {
        let mut known = Self::default();
        for (name, value) in headers {
            let single = match name.as_str() {
                "authorization" => &mut known.authorization,
                "content-encoding" => &mut known.content_encoding,
                "content-length" => &mut known.content_length,
                "host" => &mut known.host,
                "origin" => &mut known.origin,
                "sec-fetch-dest" => &mut known.fetch_dest,
                "sec-fetch-mode" => &mut known.fetch_mode,
                "sec-fetch-site" => &mut known.fetch_site,
                "transfer-encoding" => &mut known.transfer_encoding,
                "x-request-id" => &mut known.request_id,
                _ => continue,
            };
            single.is_repeated = single.found.replace((name, value)).is_some();
        }
        known
    }
}

/// A header that may occur only once.
#[derive(Default)]
pub(super) struct Single<'h> {
    found: Option<(&'h HeaderName, &'h HeaderValue)>,
    is_repeated: bool,
}

impl<'h> Single<'h> {
    /// The header's value. A repeated or non-ASCII header is rejected as ambiguous.
    #[inline]
    pub(super) fn get(&self) -> Result<Option<&'h str>, Error> {
        let Some((name, value)) = self.found else {
            return Ok(None);
        };
        match value.to_str() {
            _ if self.is_repeated => Err(malformed(name, "was sent twice; send it once")),
            Ok(text) => Ok(Some(text)),
            Err(_) => Err(malformed(name, "is not ASCII")),
        }
    }
}

fn malformed(name: &HeaderName, why: &str) -> Error {
    Error::new(Code::MalformedRequest, format!("the header {name} {why}"))
}
