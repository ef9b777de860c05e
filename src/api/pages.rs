//! The place for pages for people, in front of the table of calls.
//!
//! Callers: `server` asks [`Pages`] first; the crate of the pages implements it. Invariant: pages reach the cluster through
//! [`Api::answer`] alone, so that rights, checks and the audit log are those of every other caller.
//!
//! [`Api::answer`]: crate::Api::answer

use std::sync::Arc;

use axum::http::request::Parts;
use futures::future::BoxFuture;

use crate::Api;
use crate::call::Request;
use crate::reply::Reply;

/// A request for a page, read whole.
#[derive(Clone, Debug)]
pub struct Visit {
    /// What was asked for. Its credential is that of an `Authorization` header.
    pub request: Request,
    /// The `Cookie` header.
    pub cookies: String,
    /// The page that the request comes from is of this node: browsers say so with every form.
    pub has_origin: bool,
    /// A script asks for the newest state of a page that is shown already.
    pub is_refresh: bool,
}

impl Visit {
    /// Of a request and the head that it came with.
    pub(crate) fn new(request: Request, head: &Parts) -> Self {
        let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        // Over HTTP/2, browsers send each cookie in a header of its own.
        let cookies = head.headers.get_all("cookie").iter();
        let cookies: Vec<&str> = cookies.filter_map(|value| value.to_str().ok()).collect();
        Self {
            cookies: cookies.join("; "),
            has_origin: text("origin").is_some(),
            is_refresh: text("sec-fetch-dest") == Some("empty"),
            request,
        }
    }
}

/// What answers people.
pub trait Pages: Send + Sync {
    /// Whether a path is one of theirs.
    fn has(&self, path: &str) -> bool;

    /// Answers a visit.
    fn answer(&self, api: Arc<Api>, visit: Visit) -> BoxFuture<'static, Reply>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_from_several_headers_are_joined() {
        let request = axum::http::Request::builder()
            .header("cookie", "a=1")
            .header("cookie", "b=2");
        let (head, ()) = request.body(()).unwrap().into_parts();
        assert_eq!(Visit::new(Request::default(), &head).cookies, "a=1; b=2");
    }
}
