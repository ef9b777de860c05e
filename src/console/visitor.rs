//! Holds the context of one console request, and makes API requests with the visitor's credentials.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::formatting::encoded;
use crate::{session, shell_commands};
use punctual_api::Api;
use punctual_api::access::{Credential, hash};
use punctual_api::dispatch::RequestOrigin;
use punctual_api::pages::PageRequest;
use punctual_api::reply::Reply;
use punctual_api::request::Request;
use punctual_api::routes::{RouteMatch, ServedBy};
use punctual_base::time::Timestamp;
use punctual_validate::problem::Code;
use punctual_validate::query::parse_query;
use punctual_wire::Problem;

/// How many API requests a page makes at once, if it needs one for each row.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// The reason why the requested page is not rendered: an error or a redirect.
pub(crate) enum PageError {
    /// An error to display, usually from a rejected API request.
    Problem(Box<Problem>),
    /// A redirect to this URL.
    Redirect(String),
}

impl PageError {
    pub(crate) fn new(status: u16, title: &str, detail: impl Into<String>) -> Self {
        Self::Problem(Box::new(Problem {
            status,
            title: title.to_owned(),
            detail: detail.into(),
            ..Problem::default()
        }))
    }

    pub(crate) fn no_page() -> Self {
        Self::new(
            404,
            "Page not found",
            "The address may be incomplete, or from another version of Punctual.",
        )
    }

    /// Creates the error for a form that was not submitted from this node's console.
    pub(crate) fn cross_origin() -> Self {
        let detail =
            "Forms are accepted only from this node's console. Open the console and try again.";
        Self::new(403, "This request did not come from the console", detail)
    }

    /// Creates the error for a page that failed to render.
    pub(crate) fn render_failed(error: &dyn fmt::Display) -> Self {
        Self::new(500, "The page could not be rendered", error.to_string())
    }
}

/// The context of one console request: its parameters, the user's credential and access to the API.
pub(crate) struct RequestContext {
    api: Arc<Api>,
    visit: PageRequest,
    /// The query, decoded.
    pub(crate) query: Vec<(String, String)>,
    credential: Credential,
    has_no_leader: AtomicBool,
    /// Whether further reads for this page may use the node's local state without contacting the leader.
    allows_stale_reads: AtomicBool,
    /// The API reads made so far, as equivalent shell commands.
    pub(crate) commands: Arc<Mutex<String>>,
}

impl RequestContext {
    pub(crate) fn new(api: Arc<Api>, visit: PageRequest) -> Self {
        let credential = match visit.request.credential {
            Credential::None => session::token_in(&visit.cookies, &api.config.cluster)
                .map_or(Credential::None, |token| Credential::Token(hash(token))),
            sent => sent,
        };
        Self {
            query: parse_query(&visit.request.query).unwrap_or_default(),
            has_no_leader: AtomicBool::new(false),
            allows_stale_reads: AtomicBool::new(false),
            commands: Arc::default(),
            api,
            visit,
            credential,
        }
    }

    /// The name of the visitor's share of the node's capacity.
    pub(crate) fn share(&self) -> Option<Arc<str>> {
        self.api.share_of(self.credential)
    }

    /// Gives direct access to the API for signing in, before the visitor has a credential.
    pub(crate) fn api(&self) -> &Api {
        &self.api
    }

    /// The `Cookie` header.
    pub(crate) fn cookies(&self) -> &str {
        &self.visit.cookies
    }

    pub(crate) fn method(&self) -> &str {
        &self.visit.request.method
    }

    /// The address without its query.
    pub(crate) fn path(&self) -> &str {
        &self.visit.request.path
    }

    /// Returns the page's URL for use in a back link, without the one-time parameters `done` and `back`.
    pub(crate) fn address(&self) -> String {
        let kept = self
            .query
            .iter()
            .filter(|(name, _)| name != "done" && name != "back");
        let kept: Vec<String> = kept
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect();
        match kept.is_empty() {
            true => self.path().to_owned(),
            false => format!("{}?{}", self.path(), kept.join("&")),
        }
    }

    /// The query without the parameters that select a page or a tenant. It is empty, or starts with `?`.
    pub(crate) fn filters(&self) -> String {
        const OTHERS: [&str; 4] = ["done", "back", "cursor", "tenant"];
        let pairs = self
            .query
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let kept = pairs.filter(|(name, value)| !OTHERS.contains(name) && !value.is_empty());
        let kept: Vec<_> = kept
            .map(|(name, value)| format!("{}={}", encoded(name), encoded(value)))
            .collect();
        match kept.is_empty() {
            true => String::new(),
            false => format!("?{}", kept.join("&")),
        }
    }

    /// Whether this request is an automatic refresh of an open page, which needs only the main content.
    pub(crate) const fn is_refresh(&self) -> bool {
        self.visit.is_refresh
    }

    /// Returns the key under which the page is cached for other visitors, or `None` if it must not be shared, as for
    /// forms.
    pub(crate) fn cache_key(&self) -> Option<String> {
        // Job logs are not cached, because they are out of date as soon as the job prints again.
        if !self.is_refresh() || self.path().starts_with("/do/") || self.path().ends_with("/log") {
            return None;
        }
        Some(format!(
            "{} {} {}?{}",
            self.api.permissions_key(self.credential)?,
            self.zone().unwrap_or_default(),
            self.path(),
            self.visit.request.query
        ))
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.visit.request.body
    }

    /// Returns the random id of this request.
    pub(crate) fn name(&self) -> &str {
        &self.visit.request.request_id
    }

    /// The node's wall clock time when this request began.
    pub(crate) fn now(&self) -> Timestamp {
        self.visit.request.began
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.api.config.cluster
    }

    pub(crate) fn version(&self) -> &'static str {
        self.api.config.version
    }

    /// Whether the request includes a token.
    pub(crate) fn has_token(&self) -> bool {
        matches!(self.credential, Credential::Token(_))
    }

    /// Whether the form was submitted from this node's console. The presence of an `Origin` header is enough, because
    /// the server has already rejected other origins.
    pub(crate) fn is_from_here(&self) -> bool {
        self.visit.has_origin
    }

    /// Whether an API request found no leader, so that the page shows this node's possibly stale state.
    pub(crate) fn has_no_leader(&self) -> bool {
        self.has_no_leader.load(Ordering::Relaxed)
    }

    /// Returns the value of a query parameter, unless it is missing or empty.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(n, _)| n == name);
        found
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// Whether the visitor may use the API route with this id.
    pub(crate) fn may(&self, call: &str) -> bool {
        self.api.may(self.credential, call)
    }

    /// Whether the visitor, who may read, is limited to some tenants or queues.
    pub(crate) fn is_scoped(&self) -> bool {
        !self.may("getCluster")
    }

    /// Like [`Self::may`], for an object that may belong to a tenant.
    pub(crate) fn may_in(&self, call: &str, tenant: Option<&str>) -> bool {
        match tenant {
            Some(_) => self.api.may_use(self.credential, call, tenant),
            None => self.may(call),
        }
    }

    /// Looks up the API route with this id, and fills in its path parameters from `named`.
    pub(crate) fn endpoint(
        &self,
        id: &str,
        named: impl Fn(&str) -> Option<String>,
    ) -> Option<ActionEndpoint> {
        let route = self.api.routes().iter().find(|route| route.id == id)?;
        let mut path = String::new();
        for piece in route.pattern.split('{') {
            match piece.split_once('}') {
                None => path.push_str(piece),
                Some((name, rest)) => {
                    path.push_str(&encoded(&named(name)?));
                    path.push_str(rest);
                }
            }
        }
        Some(ActionEndpoint {
            method: route.method,
            path,
            about: route.summary,
            is_keyed: route.keyed,
            is_conditional: route.conditional,
        })
    }

    /// Makes a `GET` request to the API. The result includes all writes from before the page was requested. If there is
    /// no leader, it falls back to this node's local state.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, PageError> {
        let RouteMatch::Route(route, parts) = self.api.routes().find("GET", path) else {
            return Err(PageError::no_page());
        };
        let is_read = route.access == ServedBy::Read;
        if !self.is_refresh() {
            let address = format!("{path}?{}", query_text(query));
            let lines = shell_commands::lines(
                route.id,
                &parts,
                query,
                address.trim_end_matches('?'),
                self.has_token(),
            );
            let mut commands = self.commands.lock();
            for line in lines.split_inclusive('\n') {
                if !commands.contains(line) {
                    commands.push_str(line);
                }
            }
        }
        let stale = [query, &[("consistency", "stale")]].concat();
        let is_content = is_read && self.allows_stale_reads.load(Ordering::Relaxed);
        let reply = self.call(
            "GET",
            path,
            if is_content { &stale } else { query },
            &[],
            Bytes::new(),
        );
        match read(&reply.await) {
            Err(PageError::Problem(problem)) if is_leaderless(&problem.code) => {
                self.has_no_leader.store(true, Ordering::Relaxed);
                self.allows_stale_reads.store(true, Ordering::Relaxed);
                match is_read && !is_content {
                    true => read(&self.call("GET", path, &stale, &[], Bytes::new()).await),
                    false => Err(PageError::Problem(problem)),
                }
            }
            read => {
                // This node has now caught up with the leader, so the page's remaining reads can be local.
                if is_read && read.is_ok() {
                    self.allows_stale_reads.store(true, Ordering::Relaxed);
                }
                read
            }
        }
    }

    /// Like [`RequestContext::get`], but returns `None` on an error. Use it for optional parts of a page.
    pub(crate) async fn try_get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Option<T> {
        self.get(path, query).await.ok()
    }

    /// Fetches more detail about an item that [`RequestContext::get`] has returned, with a stale read from this node.
    /// The request is not listed among the CLI commands in the page's footer.
    pub(crate) async fn look_up<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Option<T> {
        let stale = [query, &[("consistency", "stale")]].concat();
        read(&self.call("GET", path, &stale, &[], Bytes::new()).await).ok()
    }

    /// Makes an API request with the visitor's credential.
    pub(crate) async fn call(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        body: Bytes,
    ) -> Reply {
        let request = self.api_request(method, path, query, headers, body);
        self.api.respond(request, RequestOrigin::Client).await
    }

    /// Makes an API request with another credential.
    pub(crate) async fn call_as(
        &self,
        credential: Credential,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Reply {
        let request = Request {
            credential,
            ..self.api_request(method, path, query, &[], body)
        };
        self.api.respond(request, RequestOrigin::Client).await
    }

    fn api_request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        body: Bytes,
    ) -> Request {
        Request {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query_text(query),
            headers: headers
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.clone()))
                .collect(),
            credential: self.credential,
            body,
            ..self.visit.request.clone()
        }
    }
}

fn query_text(query: &[(&str, &str)]) -> String {
    let pairs = query
        .iter()
        .map(|(name, value)| format!("{name}={}", encoded(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Whether this error code means that the cluster has no leader or no quorum.
pub(crate) fn is_leaderless(code: &str) -> bool {
    [Code::NoLeader, Code::NoQuorum]
        .iter()
        .any(|known| known.as_str() == code)
}

/// The API endpoint that a console action uses.
pub(crate) struct ActionEndpoint {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    /// The endpoint's summary from the OpenAPI document.
    pub(crate) about: &'static str,
    pub(crate) is_keyed: bool,
    pub(crate) is_conditional: bool,
}

/// Parses the body of a successful response, or returns the response's error.
pub(crate) fn read<T: DeserializeOwned>(reply: &Reply) -> Result<T, PageError> {
    if reply.status >= 300 {
        return Err(PageError::Problem(Box::new(problem(reply))));
    }
    serde_json::from_slice(&reply.body).map_err(|error| PageError::render_failed(&error))
}

/// Parses the body of an error response.
pub(crate) fn problem(reply: &Reply) -> Problem {
    let read = serde_json::from_slice(&reply.body);
    read.unwrap_or_else(|_| Problem {
        status: reply.status,
        title: "The request was rejected".to_owned(),
        ..Problem::default()
    })
}
