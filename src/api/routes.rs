//! Defines the route table, which drives routing, permissions, the OpenAPI document and request metrics.
//!
//! Invariants: a method and path match at most one route. Every route is in the OpenAPI document, which a test checks.

mod matching;
mod nearest;
mod repeat;

use std::sync::Arc;

use futures::future::BoxFuture;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::Api;
use crate::access::Permission;
use crate::reply::Reply;
use crate::request::{Call, wait};
use punctual_base::time::Millis;
use punctual_validate::problem::{Code, Error};

pub use matching::{RouteMatch, Routes};
pub use repeat::{EarlyRepeat, Repeat, RepeatWith};

/// The function that handles the requests to one endpoint, and what they cost.
#[derive(Clone, Copy)]
pub struct Handler {
    pub run: fn(Arc<Api>, Call) -> BoxFuture<'static, Result<Reply, Error>>,
    pub cost: Cost,
}

/// What a request needs besides the memory for its body. [`crate::memory`] turns this into bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// Nothing more.
    Small,
    /// One of its caller's threads, for example to compile a rule.
    Cpu,
    /// Disk space for new jobs.
    NewWork,
    /// Disk space for new jobs or schedules, and a thread.
    NewWorkWithCpu,
    /// A thread, and memory for a page of a list. The route gets the parameters [`LIST_PARAMS`].
    List,
    /// A thread, and as much memory as a page.
    LargeRead,
    /// Disk space, a thread, and a copy of the in-memory state.
    SmallPlan,
    /// Disk space, a thread, a page, and a copy of the in-memory state.
    NewPlan,
    /// A thread, the stored plan in the path, and a copy of the in-memory state.
    PlanCheck,
    /// The same as `PlanCheck`, and disk space.
    PlanApply,
    /// A thread, a page, and the largest stored plan.
    PlanScan,
    /// Room for one more token among the definitions.
    Token,
    /// Reserved capacity, so that it is served when the node is at its limits.
    Vital,
    /// Memory to wait for jobs. If there is none, the request is served at once, so that work always drains.
    Claim,
    /// No memory at all, so that an operator can always repair the cluster.
    Repair,
}

impl Cost {
    /// Whether the request can take long on a healthy leader. Submissions and the requests of workers do not.
    #[must_use]
    pub const fn may_be_slow(self) -> bool {
        !matches!(self, Self::NewWork | Self::Vital | Self::Claim)
    }

    /// Whether the request needs disk space, so that a nearly full or slow disk holds it back.
    #[must_use]
    pub const fn adds_work(self) -> bool {
        match self {
            Self::NewWork | Self::NewWorkWithCpu => true,
            Self::SmallPlan | Self::NewPlan | Self::PlanApply => true,
            Self::Small | Self::Cpu | Self::List | Self::LargeRead => false,
            Self::PlanCheck | Self::PlanScan | Self::Token => false,
            Self::Vital | Self::Claim | Self::Repair => false,
        }
    }
}

/// A check that can reject a request before its handler runs.
pub type Guard = fn(&Api, &Call) -> Result<(), Error>;

/// Wraps an async function as a [`Handler`] with a [`Cost`]: `handler!(list, List)`.
#[macro_export]
macro_rules! handler {
    ($function:path, $cost:ident) => {
        $crate::routes::Handler {
            run: |api, call| Box::pin($function(api, call)),
            cost: $crate::routes::Cost::$cost,
        }
    };
}
pub use handler;

/// Which node can handle a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Any node handles the request, from its own local information.
    Local,
    /// Any node handles the request, from the replicated state. The read is linearizable by default.
    Read,
    /// Only the leader handles the request. Other nodes forward it there.
    Leader,
}

/// Whether a request may long-poll. A long poll counts against the limit for waiting requests, and has a longer timeout
/// when forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongPoll {
    /// The response is sent at once.
    Never,
    /// The request waits for a result if it has `wait_ms`. The leader then handles it, because it sees the result
    /// first.
    IfAsked,
    /// The request may always wait, for example for jobs or for a new member to catch up.
    Always,
}

/// A query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryParam {
    pub name: &'static str,
    /// The parameter's type: `string`, `integer`, `boolean` or `instant`.
    pub kind: &'static str,
    /// The description in the OpenAPI document.
    pub about: &'static str,
}

const fn param(name: &'static str, kind: &'static str, about: &'static str) -> QueryParam {
    QueryParam { name, kind, about }
}

/// Parameters of every read of the replicated state.
pub const READ_PARAMS: &[QueryParam] = &[
    param(
        "consistency",
        "string",
        "`linearizable` (default) or `stale`. A stale read is served by the receiving node, with its applied index and age in headers.",
    ),
    param(
        "min_index",
        "integer",
        "Wait until the responding node has applied this `X-Log-Index`; 503 after 10 s.",
    ),
];

/// Added automatically to every route that can change something.
const DRY_RUN: QueryParam = param(
    "dry_run",
    "boolean",
    "Validates the request and returns what would happen, without changing anything. `?dry_run` alone means `true`.",
);

/// The query parameters of every endpoint that writes to the Raft log.
pub const WRITE_PARAMS: &[QueryParam] = &[param("reason", "string", "A reason for the audit log.")];

/// The pagination parameters of every list endpoint.
pub const LIST_PARAMS: &[QueryParam] = &[
    param("page_size", "integer", "Maximum number of items in a page."),
    param(
        "cursor",
        "string",
        "The `next_cursor` of the previous page. It includes the filters, so omit them or repeat them unchanged.",
    ),
];

/// The JSON schema of a request or response body.
#[derive(Clone)]
pub struct BodySchema {
    /// The schema's name in the OpenAPI document.
    pub name: String,
    /// Whether the body is a page of items with this schema.
    pub page: bool,
    /// Adds this schema, and all that it references, to a list.
    pub collect: fn(&mut Vec<(String, RefOr<Schema>)>),
}

fn collect<T: ToSchema>(out: &mut Vec<(String, RefOr<Schema>)>) {
    out.push((T::name().into_owned(), <T as PartialSchema>::schema()));
    T::schemas(out);
}

/// The definition of one API endpoint.
#[derive(Clone)]
pub struct Route {
    /// `GET`, `PUT`, …
    pub method: &'static str,
    /// Path with `{names}`; the last part may end in `:action`.
    pub pattern: &'static str,
    /// The OpenAPI operation id, which is also the route label in metrics.
    pub id: &'static str,
    /// The route's position in the table, which indexes its counters.
    pub number: usize,
    /// The OpenAPI tag that groups related endpoints.
    pub tag: &'static str,
    pub summary: &'static str,
    pub access: ServedBy,
    /// The right that the caller needs. `None` means [`Permission::Administer`].
    pub needs: Option<Permission>,
    /// Whether the handler limits itself to the tenants and queues that the caller can access.
    pub scoped: bool,
    /// Whether the route accepts a token that is limited to specific collections (named sets of manifests).
    pub takes_grants: bool,
    /// Runs before the handler, to check that the caller may access the objects in the path.
    pub guard: Option<Guard>,
    pub waits: LongPoll,
    pub params: Vec<QueryParam>,
    /// Whether a request with `consistency=stale` is served even before a restarted node has caught up. Used by routes
    /// that describe the node itself.
    pub any_time: bool,
    /// Whether the route reports the health of the node. Its handler must work while the disk hangs.
    pub reports_health: bool,
    /// Whether the route supports `Idempotency-Key` without `X-Write-Epoch`.
    pub keyed: bool,
    pub repeat: Repeat,
    /// Whether the route supports `If-Match` and `If-None-Match`.
    pub conditional: bool,
    /// The description of the `Prefer` header, if the route supports it.
    pub prefer: Option<&'static str>,
    /// The schema of the request body, and whether the body is required.
    pub body: Option<(BodySchema, bool)>,
    /// The successful responses: status, description and body schema.
    pub responses: Vec<(u16, &'static str, Option<BodySchema>)>,
    /// Media type of the successful responses.
    pub media: &'static str,
    /// Error codes specific to this route, in addition to the general ones.
    pub problems: &'static [Code],
    pub handler: Handler,
}

impl Route {
    /// Creates a route. `id` names it in the OpenAPI document and in metrics.
    #[must_use]
    pub fn new(
        method: &'static str,
        pattern: &'static str,
        id: &'static str,
        handler: Handler,
    ) -> Self {
        let may_change = method != "GET";
        Self {
            method,
            pattern,
            id,
            number: 0,
            tag: "system",
            summary: "",
            access: ServedBy::Local,
            needs: None,
            scoped: false,
            takes_grants: false,
            guard: None,
            waits: LongPoll::Never,
            params: match handler.cost {
                Cost::List => LIST_PARAMS.to_vec(),
                _ => Vec::from_iter(may_change.then_some(DRY_RUN)),
            },
            any_time: false,
            reports_health: false,
            keyed: false,
            repeat: if may_change {
                Repeat::WRITE
            } else {
                Repeat::READ
            },
            conditional: false,
            prefer: None,
            body: None,
            responses: Vec::new(),
            media: crate::reply::JSON,
            problems: &[],
            handler,
        }
    }

    /// Sets the OpenAPI tag and summary.
    #[must_use]
    pub fn summary(mut self, tag: &'static str, summary: &'static str) -> Self {
        self.tag = tag;
        self.summary = summary;
        self
    }

    /// Marks the route as a read of the replicated state.
    #[must_use]
    pub fn reads(mut self) -> Self {
        self.access = ServedBy::Read;
        self.needs = self.needs.or(Some(Permission::Read));
        self.params.retain(|param| *param != DRY_RUN);
        self.repeat.with = RepeatWith::Nothing;
        self.params = [READ_PARAMS, &self.params].concat();
        self
    }

    /// Sets the right that the caller needs.
    #[must_use]
    pub fn needs(mut self, right: Permission) -> Self {
        self.needs = Some(right);
        self
    }

    /// Declares that the handler limits itself to the tenants and queues that the caller can access.
    #[must_use]
    pub fn scoped(mut self) -> Self {
        self.scoped = true;
        self
    }

    /// The right that the caller needs.
    #[must_use]
    pub fn right(&self) -> Permission {
        self.needs.unwrap_or(Permission::Administer)
    }

    /// Whether the route applies to all tenants and queues.
    #[must_use]
    pub fn is_cluster_wide(&self) -> bool {
        !self.scoped && !self.pattern.contains("{tenant}")
    }

    /// Whether the route applies to all queues of a tenant, as operator actions on a tenant do.
    #[must_use]
    pub fn is_tenant_wide(&self) -> bool {
        let names = |wanted| self.path_names().any(|name| name == wanted);
        self.right() == Permission::Operate && names("tenant") && !names("schedule")
    }

    /// Marks the route as a read of data that only the leader has.
    #[must_use]
    pub fn asks_leader(mut self) -> Self {
        self.access = ServedBy::Leader;
        self
    }

    /// Marks the route as a write, which the leader handles.
    #[must_use]
    pub fn writes(mut self) -> Self {
        self.access = ServedBy::Leader;
        self.params.extend_from_slice(WRITE_PARAMS);
        self.keyed = true;
        self
    }

    /// Serves the route even while the disk hangs. If it needs no token, it needs no `Host` header either.
    #[must_use]
    pub fn reports_health(mut self) -> Self {
        self.reports_health = true;
        self
    }

    /// Serves stale reads even before a restarted node has caught up.
    #[must_use]
    pub fn at_any_time(mut self) -> Self {
        self.any_time = true;
        self
    }

    /// Marks a `POST` that changes nothing, and therefore has no `dry_run`.
    #[must_use]
    pub fn previews(mut self) -> Self {
        self.params.retain(|param| *param != DRY_RUN);
        self.repeat.with = RepeatWith::Nothing;
        self
    }

    /// Adds the query parameter `wait_ms`, with which a request can long-poll for a result.
    #[must_use]
    pub fn waits_if_asked(mut self) -> Self {
        self.waits = LongPoll::IfAsked;
        self.param(
            "wait_ms",
            "integer",
            "Wait up to this long for a final state before responding.",
        )
    }

    /// Marks every request to this route as a long poll.
    #[must_use]
    pub fn waits(mut self) -> Self {
        self.waits = LongPoll::Always;
        self
    }

    /// Whether a request with this decoded query may long-poll.
    ///
    /// # Errors
    /// `invalid_parameter`.
    pub fn may_wait(&self, query: &[(String, String)]) -> Result<bool, Error> {
        match self.waits {
            LongPoll::Never => Ok(false),
            LongPoll::IfAsked => Ok(wait(query)? > Millis::ZERO),
            LongPoll::Always => Ok(true),
        }
    }

    /// Declares support for `If-Match` and `If-None-Match`.
    #[must_use]
    pub fn conditional(mut self) -> Self {
        self.conditional = true;
        self
    }

    /// Declares support for the `Prefer` header.
    #[must_use]
    pub fn prefer(mut self, about: &'static str) -> Self {
        self.prefer = Some(about);
        self
    }

    /// Declares that the handler limits itself to the collections and providers that a token was granted.
    #[must_use]
    pub fn takes_grants(mut self) -> Self {
        self.takes_grants = true;
        self
    }

    /// Adds the parameter `force` to a route that edits objects which a manifest may manage.
    #[must_use]
    pub fn takes_force(self) -> Self {
        let about = "For admins: changes the object even if a manifest manages it, and records the change as drift. Without it, the response is 409 `managed_by_manifest`.";
        self.param("force", "boolean", about)
    }

    /// Declares a query parameter.
    #[must_use]
    pub fn param(mut self, name: &'static str, kind: &'static str, about: &'static str) -> Self {
        self.params.push(param(name, kind, about));
        self
    }

    /// Declares a required request body.
    #[must_use]
    pub fn request<T: ToSchema>(mut self) -> Self {
        self.body = Some((schema_use::<T>(false), true));
        self
    }

    /// Declares an optional request body.
    #[must_use]
    pub fn optional_request<T: ToSchema>(mut self) -> Self {
        self.body = Some((schema_use::<T>(false), false));
        self
    }

    /// Declares a successful response with a JSON body.
    #[must_use]
    pub fn response<T: ToSchema>(mut self, status: u16, about: &'static str) -> Self {
        self.responses
            .push((status, about, Some(schema_use::<T>(false))));
        self
    }

    /// Declares a successful response that is a page of `T`.
    #[must_use]
    pub fn page_response<T: ToSchema>(mut self, about: &'static str) -> Self {
        self.responses
            .push((200, about, Some(schema_use::<T>(true))));
        self
    }

    /// Declares a successful response without a schema.
    #[must_use]
    pub fn raw_response(mut self, status: u16, about: &'static str, media: &'static str) -> Self {
        self.responses.push((status, about, None));
        self.media = media;
        self
    }

    /// Declares the error codes specific to this route.
    #[must_use]
    pub fn errors(mut self, problems: &'static [Code]) -> Self {
        self.problems = problems;
        self
    }

    /// The names of the path parameters, in order.
    pub fn path_names(&self) -> impl Iterator<Item = &'static str> {
        self.pattern.split('/').filter_map(|part| {
            let (name, _) = part.strip_prefix('{')?.split_once('}')?;
            Some(name)
        })
    }
}

fn schema_use<T: ToSchema>(page: bool) -> BodySchema {
    BodySchema {
        name: T::name().into_owned(),
        page,
        collect: collect::<T>,
    }
}

impl std::fmt::Debug for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.pattern)
    }
}

#[cfg(test)]
mod tests;
