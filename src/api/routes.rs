//! The table of calls: router, document and metrics read the same rows.
//!
//! Callers: handler modules fill it, `dispatch` matches against it, `openapi` describes it.
//! Invariants: a path and method lead to at most one row; every row is in the document (a test says so).

mod matching;

use std::sync::Arc;

use futures::future::BoxFuture;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::Api;
use crate::access::Right;
use crate::call::{Call, wait};
use crate::reply::Reply;
use punctual_base::time::Millis;
use punctual_validate::problem::{Code, Error};

pub use matching::{Matched, Routes};

/// What a handler is.
pub type Handler = fn(Arc<Api>, Call) -> BoxFuture<'static, Result<Reply, Error>>;

/// A check that can reject a request before its handler runs.
pub type Guard = fn(&Api, &Call) -> Result<(), Error>;

/// Makes a [`Handler`] of an async function.
#[macro_export]
macro_rules! handler {
    ($function:path) => {
        |api, call| Box::pin($function(api, call))
    };
}
pub use handler;

/// Who may answer a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Any node, from what it is itself.
    Local,
    /// Any node, from the replicated state, linearizable unless told otherwise.
    Read,
    /// The leader; other nodes forward.
    Leader,
}

/// Whether a call may wait for minutes. Then it holds a slot of those that wait, and the leader has as long to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waits {
    /// It is answered at once.
    Never,
    /// With `wait_ms`, for a result. The leader answers it then, because it sees the result first.
    Asked,
    /// For work, or until a new member has the log.
    Always,
}

/// A query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Param {
    pub name: &'static str,
    /// `string`, `integer`, `boolean`, `instant`.
    pub kind: &'static str,
    /// What it does.
    pub about: &'static str,
}

const fn param(name: &'static str, kind: &'static str, about: &'static str) -> Param {
    Param { name, kind, about }
}

/// Parameters of every read of the replicated state.
pub const READ_PARAMS: &[Param] = &[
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

/// Every call that may change something has it, without asking.
const DRY_RUN: Param = param(
    "dry_run",
    "boolean",
    "Validates the request and returns what would happen, without changing anything. `?dry_run` alone means `true`.",
);

/// Parameters of every write to the log.
pub const WRITE_PARAMS: &[Param] = &[param("reason", "string", "A reason for the audit log.")];

/// Parameters of every list.
pub const LIST_PARAMS: &[Param] = &[
    param("page_size", "integer", "Maximum number of items in a page."),
    param(
        "cursor",
        "string",
        "The `next_cursor` of the previous page. It includes the filters, so omit them or repeat them unchanged.",
    ),
];

/// A schema used by a row.
#[derive(Clone)]
pub struct SchemaUse {
    /// Its name in the document.
    pub name: String,
    /// It is a page of these.
    pub page: bool,
    /// Adds it, and what it refers to.
    pub collect: fn(&mut Vec<(String, RefOr<Schema>)>),
}

fn collect<T: ToSchema>(out: &mut Vec<(String, RefOr<Schema>)>) {
    out.push((T::name().into_owned(), <T as PartialSchema>::schema()));
    T::schemas(out);
}

/// One call.
#[derive(Clone)]
pub struct Route {
    /// `GET`, `PUT`, …
    pub method: &'static str,
    /// Path with `{names}`; the last part may end in `:action`.
    pub pattern: &'static str,
    /// Operation id in the document, route label in metrics.
    pub id: &'static str,
    /// Its place in the table; names its counters.
    pub number: usize,
    /// Group in the document.
    pub tag: &'static str,
    /// What it does.
    pub summary: &'static str,
    /// Who may answer.
    pub access: Access,
    /// What it asks of its caller; `None`: [`Right::Administer`].
    pub needs: Option<Right>,
    /// It shows and changes only what its caller reaches.
    pub narrows: bool,
    /// It accepts a token that is limited to granted collections.
    pub takes_grants: bool,
    /// Runs before the handler, to check that the caller may access the objects in the path.
    pub guard: Option<Guard>,
    /// Whether it may wait.
    pub waits: Waits,
    /// It has places of its own when the node has as many requests in hand as it may.
    pub is_vital: bool,
    /// It answers a page.
    pub lists: bool,
    /// Query parameters.
    pub params: Vec<Param>,
    /// It is about the node itself: a stale read of it does not wait until a restarted node has caught up.
    pub any_time: bool,
    /// It adds work, which is refused while the disk is nearly full.
    pub adds_work: bool,
    /// It takes an `Idempotency-Key`.
    pub keyed: bool,
    /// The field by which a repeat is known instead, so that such a key is refused.
    pub repeated_by: Option<&'static str>,
    /// It takes `If-Match` and `If-None-Match`.
    pub conditional: bool,
    /// Body, and whether it must be there.
    pub body: Option<(SchemaUse, bool)>,
    /// Good answers: status, what it says, body.
    pub answers: Vec<(u16, &'static str, Option<SchemaUse>)>,
    /// Media type of the good answers.
    pub media: &'static str,
    /// Codes of its own, beside the general ones.
    pub problems: &'static [Code],
    /// Who answers.
    pub handler: Handler,
}

impl Route {
    /// A row; `id` names it in the document and in metrics.
    #[must_use]
    pub fn new(
        method: &'static str,
        pattern: &'static str,
        id: &'static str,
        handler: Handler,
    ) -> Self {
        let may_change = method != "GET" && !pattern.ends_with(":preview");
        Self {
            method,
            pattern,
            id,
            number: 0,
            tag: "system",
            summary: "",
            access: Access::Local,
            needs: None,
            narrows: false,
            takes_grants: false,
            guard: None,
            waits: Waits::Never,
            is_vital: false,
            lists: false,
            params: Vec::from_iter(may_change.then_some(DRY_RUN)),
            any_time: false,
            adds_work: false,
            keyed: false,
            repeated_by: None,
            conditional: false,
            body: None,
            answers: Vec::new(),
            media: crate::reply::JSON,
            problems: &[],
            handler,
        }
    }

    /// Its group and what it does.
    #[must_use]
    pub fn says(mut self, tag: &'static str, summary: &'static str) -> Self {
        self.tag = tag;
        self.summary = summary;
        self
    }

    /// Reads the replicated state.
    #[must_use]
    pub fn reads(mut self) -> Self {
        self.access = Access::Read;
        self.needs = self.needs.or(Some(Right::Read));
        self.params.retain(|param| *param != DRY_RUN);
        self.params.extend_from_slice(READ_PARAMS);
        self
    }

    /// What it asks of its caller.
    #[must_use]
    pub fn needs(mut self, right: Right) -> Self {
        self.needs = Some(right);
        self
    }

    /// Shows and changes only what its caller reaches.
    #[must_use]
    pub fn narrows(mut self) -> Self {
        self.narrows = true;
        self
    }

    /// What it asks of its caller.
    #[must_use]
    pub fn right(&self) -> Right {
        self.needs.unwrap_or(Right::Administer)
    }

    /// Whether it is about all tenants and queues.
    #[must_use]
    pub fn is_about_all(&self) -> bool {
        !self.narrows && !self.path_names().any(|name| name == "tenant")
    }

    /// Whether it is about all queues of a tenant, as what operators do to one is.
    #[must_use]
    pub fn is_about_all_queues(&self) -> bool {
        self.right() == Right::Operate && self.path_names().any(|name| name == "tenant")
    }

    /// Reads what only the leader knows.
    #[must_use]
    pub fn asks_leader(mut self) -> Self {
        self.access = Access::Leader;
        self
    }

    /// Writes, through the leader.
    #[must_use]
    pub fn writes(mut self) -> Self {
        self.access = Access::Leader;
        self.params.extend_from_slice(WRITE_PARAMS);
        self.keyed = true;
        self
    }

    /// Answers stale reads at any time.
    #[must_use]
    pub fn at_any_time(mut self) -> Self {
        self.any_time = true;
        self
    }

    /// What it writes is more work.
    #[must_use]
    pub fn adds_work(mut self) -> Self {
        self.adds_work = true;
        self
    }

    /// Waits for a result when `wait_ms` asks for it.
    #[must_use]
    pub fn waits_if_asked(mut self) -> Self {
        self.waits = Waits::Asked;
        self.param(
            "wait_ms",
            "integer",
            "Wait up to this long for a final state before responding.",
        )
    }

    /// Waits in any case.
    #[must_use]
    pub fn waits(mut self) -> Self {
        self.waits = Waits::Always;
        self
    }

    /// Knows a repeat by a field of its body.
    #[must_use]
    pub fn repeated_by(mut self, field: &'static str) -> Self {
        self.repeated_by = Some(field);
        self
    }

    /// Whether a call with this decoded query may wait.
    ///
    /// # Errors
    /// `invalid_parameter`.
    pub fn may_wait(&self, query: &[(String, String)]) -> Result<bool, Error> {
        match self.waits {
            Waits::Never => Ok(false),
            Waits::Asked => Ok(wait(query)? > Millis::ZERO),
            Waits::Always => Ok(true),
        }
    }

    /// Takes `If-Match` and `If-None-Match`.
    #[must_use]
    pub fn conditional(mut self) -> Self {
        self.conditional = true;
        self
    }

    /// Is answered even by a node that has as many requests in hand as it may.
    #[must_use]
    pub fn vital(mut self) -> Self {
        self.is_vital = true;
        self
    }

    /// Lists, in pages.
    #[must_use]
    pub fn lists(mut self) -> Self {
        self.lists = true;
        self.params.extend_from_slice(LIST_PARAMS);
        self
    }

    /// One more query parameter.
    #[must_use]
    pub fn param(mut self, name: &'static str, kind: &'static str, about: &'static str) -> Self {
        self.params.push(param(name, kind, about));
        self
    }

    /// A body that must be there.
    #[must_use]
    pub fn takes<T: ToSchema>(mut self) -> Self {
        self.body = Some((schema_use::<T>(false), true));
        self
    }

    /// A body that may be left out.
    #[must_use]
    pub fn may_take<T: ToSchema>(mut self) -> Self {
        self.body = Some((schema_use::<T>(false), false));
        self
    }

    /// A good answer with a body.
    #[must_use]
    pub fn gives<T: ToSchema>(mut self, status: u16, about: &'static str) -> Self {
        self.answers
            .push((status, about, Some(schema_use::<T>(false))));
        self
    }

    /// A page of items.
    #[must_use]
    pub fn gives_page<T: ToSchema>(mut self, about: &'static str) -> Self {
        self.answers.push((200, about, Some(schema_use::<T>(true))));
        self
    }

    /// A good answer without a described body.
    #[must_use]
    pub fn gives_bare(mut self, status: u16, about: &'static str, media: &'static str) -> Self {
        self.answers.push((status, about, None));
        self.media = media;
        self
    }

    /// Codes of its own.
    #[must_use]
    pub fn refuses(mut self, problems: &'static [Code]) -> Self {
        self.problems = problems;
        self
    }

    /// Names in the pattern, in order.
    pub fn path_names(&self) -> impl Iterator<Item = &'static str> {
        self.pattern.split('/').filter_map(|part| {
            let (name, _) = part.strip_prefix('{')?.split_once('}')?;
            Some(name)
        })
    }
}

fn schema_use<T: ToSchema>(page: bool) -> SchemaUse {
    SchemaUse {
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
