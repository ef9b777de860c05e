//! Implements the web console, where users see what needs attention and act on it. Pages are rendered on the server,
//! and there is no front-end build.
//!
//! Read the modules in this order: [`visitor`] (one page request and its API requests), [`pages`], [`actions`] and
//! [`form`] (changes), [`session`] (signing in), and [`formatting`] (times, numbers and states).
//!
//! Invariants:
//! 1. Pages access the cluster only through the API, with the user's permissions.
//! 2. A `GET` changes nothing, except the identity provider's callback. Forms are accepted only from this node's own
//!    pages.
//! 3. Every page makes a limited number of limited reads, however large the cluster is, and works without JavaScript.

mod actions;
mod form;
mod formatting;
mod job_report;
mod json_pointers;
mod layout;
mod navigation;
mod next_step;
mod page_cache;
mod pages;
mod run_chart;
mod session;
mod shell_commands;
mod terminal;
#[cfg(test)]
mod tests;
mod timeline;
mod visitor;
mod words;
mod zones;

use std::sync::Arc;

use futures::future::BoxFuture;
use punctual_api::Api;
use punctual_api::pages::{PageRequest, WebPages};
use punctual_api::reply::Reply;

use crate::page_cache::PageCache;
use crate::visitor::{PageError, RequestContext};

const STYLE: &str = concat!(
    include_str!("assets/console.css"),
    include_str!("assets/batches.css"),
    include_str!("assets/forms.css"),
    include_str!("assets/timeline.css"),
    include_str!("assets/icons.css")
);
const SCRIPT: &str = concat!(
    include_str!("assets/times.js"),
    include_str!("assets/console.js"),
    include_str!("assets/forms.js"),
    include_str!("assets/sign-in.js"),
    include_str!("assets/execution.js")
);

/// The console handles a URL if its first path segment is one of these.
const PATH_PREFIXES: &[&str] = &[
    "",
    "audit",
    "batches",
    "channels",
    "cluster",
    "console",
    "dead-letters",
    "do",
    "drift",
    "executions",
    "find",
    "forecast",
    "hosts",
    "operations",
    "people",
    "plans",
    "problems",
    "queues",
    "schedules",
    "sign-in",
    "sign-out",
    "t",
    "tenants",
    "workers",
];

/// The content security policy: no resources from other origins, no inline scripts, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// A node's web console.
#[derive(Debug, Default)]
pub struct Console {
    recent: Arc<PageCache>,
}

impl WebPages for Console {
    fn has(&self, path: &str) -> bool {
        let first = path.trim_start_matches('/').split('/').next();
        first.is_some_and(|first| PATH_PREFIXES.contains(&first))
    }

    fn respond(&self, api: Arc<Api>, visit: PageRequest) -> BoxFuture<'static, Reply> {
        Box::pin(answer(api, visit, Arc::clone(&self.recent)))
    }
}

async fn answer(api: Arc<Api>, visit: PageRequest, recent: Arc<PageCache>) -> Reply {
    match visit.request.path.as_str() {
        "/console/console.css" => return asset("text/css; charset=utf-8", STYLE),
        "/console/console.js" => return asset("text/javascript; charset=utf-8", SCRIPT),
        _ => {}
    }
    let visitor = RequestContext::new(api, visit);
    let answered = match (form::size::check_body(&visitor), visitor.method()) {
        (Err(too_large), _) => Err(too_large),
        (_, "GET" | "HEAD") => render_cached(&visitor, &recent).await,
        (_, "POST") if visitor.is_from_here() => form::posted(&visitor).await,
        _ => Err(PageError::cross_origin()),
    };
    let mut reply = match answered {
        Ok(reply) => reply,
        Err(refused) => pages::error_response(&visitor, refused).await,
    };
    if visitor.is_refresh() && !visitor.path().ends_with("/log") {
        reply = reply.with(
            "x-refresh-after-ms",
            recent.next_refresh_delay().as_millis().to_string(),
        );
    }
    if visitor.method() == "HEAD" {
        reply.body = bytes::Bytes::new();
    }
    // Keep a sign-in link's secret out of the `Referer` header. `no-referrer` would do that too, but the browser would
    // then also hide the `Origin` of the sign-in form.
    let referrers = match visitor.path().contains("/sign-in/") {
        true => "strict-origin",
        false => "same-origin",
    };
    reply
        .with("content-security-policy", POLICY)
        .with("referrer-policy", referrers)
        .with("cache-control", "private, no-store")
}

/// Renders the requested page. A refresh may get a recently cached copy from a user with the same permissions.
async fn render_cached(visitor: &RequestContext, recent: &PageCache) -> Result<Reply, PageError> {
    let key = visitor.cache_key();
    if let Some(page) = key.as_deref().and_then(|key| recent.get(key)) {
        return Ok(Reply::raw(200, pages::HTML, page));
    }
    let began = tokio::time::Instant::now();
    let reply = Box::pin(pages::route_page(visitor)).await?;
    if let Some(key) = key.filter(|_| reply.status == 200) {
        let budget = visitor.api().budget();
        recent.keep(budget, &visitor.share(), key, began, &reply.body);
    }
    Ok(reply)
}

/// Serves a static file. It can be cached forever, because its URL contains a hash of its content.
fn asset(media: &'static str, text: &'static str) -> Reply {
    Reply::raw(200, media, text.as_bytes())
        .with("cache-control", "public, max-age=31536000, immutable")
}
