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
use crate::call::Request;
use crate::reply::Reply;

/// A request for a web page, with its complete body.
#[derive(Clone, Debug)]
pub struct Visit {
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
pub trait Pages: Send + Sync {
    /// Whether these pages handle `path`.
    fn has(&self, path: &str) -> bool;

    fn answer(&self, api: Arc<Api>, visit: Visit) -> BoxFuture<'static, Reply>;
}
