//! The place for pages for people, in front of the table of calls.
//!
//! Callers: `server` asks [`Pages`] first; the crate of the pages implements it. Invariant: pages reach the cluster through
//! [`Api::answer`] alone, so that rights, checks and the audit log are those of every other caller.
//!
//! [`Api::answer`]: crate::Api::answer

use std::sync::Arc;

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

/// What answers people.
pub trait Pages: Send + Sync {
    /// Whether a path is one of theirs.
    fn has(&self, path: &str) -> bool;

    /// Answers a visit.
    fn answer(&self, api: Arc<Api>, visit: Visit) -> BoxFuture<'static, Reply>;
}
