//! Defines the interface through which the console serves web pages. The HTTP server tries [`WebPages`] before the
//! route table.
//!
//! Invariant: pages access the cluster only through [`Api::respond`], so they get the same permission checks,
//! validation and auditing as any client.
//!
//! [`Api::respond`]: crate::Api::respond

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::Api;
use crate::reply::Reply;
use crate::request::Request;

/// A request for a web page, with its complete body.
#[derive(Clone, Debug)]
pub struct PageRequest {
    /// The HTTP request. Its credential comes from the `Authorization` header.
    pub request: Request,
    /// The `Cookie` header.
    pub cookies: String,
    /// Whether the request has an `Origin` header that names this node. Browsers send that header with every form.
    pub has_origin: bool,
    /// Whether a script is refreshing a page that is already displayed.
    pub is_refresh: bool,
}

/// Serves web pages. The console implements this trait.
pub trait WebPages: Send + Sync {
    /// Whether `path` is one of the web pages. Paths below `/v1/` never are, because they belong to the API.
    fn has(&self, path: &str) -> bool;

    fn respond(&self, api: Arc<Api>, visit: PageRequest) -> BoxFuture<'static, Reply>;
}
