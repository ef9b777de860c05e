//! What lists have in common, and the audit log.

use super::{Answer, Call, Client, Error, Method, V1};
use punctual_wire::v1::AuditRecord;
use punctual_wire::{AuditLink, Page};

/// Which schedules or executions a list shows.
#[derive(Clone, Debug, Default)]
pub struct ListFilter {
    /// A state, or several separated by commas.
    pub state: Option<String>,
    /// Only what belongs to the queue of this name.
    pub queue: Option<String>,
    /// Only work of this kind.
    pub kind: Option<String>,
    /// Only with this label: `name=value`, or `name` for any value.
    pub label: Option<String>,
    /// Most items of the page, 1 to 1,000; `None`: the server's default.
    pub page_size: Option<u32>,
    /// `next_cursor` of the page before; `None`: the first page.
    pub cursor: Option<String>,
    /// Whether to show payloads, which lists leave out.
    pub full: bool,
}

impl ListFilter {
    /// The call for a page of the list at `path`.
    pub(super) fn ask(&self, path: impl Into<String>) -> Call {
        paged(path, self.page_size, self.cursor.as_deref())
            .query("state", self.state.as_deref())
            .query("queue", self.queue.as_deref())
            .query("kind", self.kind.as_deref())
            .query("label", self.label.as_deref())
            .query("view", self.full.then_some("full"))
    }
}

/// The call for a page of the list at `path`.
pub(super) fn paged(path: impl Into<String>, page_size: Option<u32>, cursor: Option<&str>) -> Call {
    Call::new(Method::Get, path)
        .query("page_size", page_size)
        .query("cursor", cursor)
}

/// Which audit records a list shows.
#[derive(Clone, Debug, Default)]
pub struct AuditFilter {
    /// Only this tenant and what belongs to it; `None`: all.
    pub tenant: Option<String>,
    /// Kind of the object, such as `schedule`, or several separated by commas.
    pub object: Option<String>,
    /// Only objects of this name.
    pub id: Option<String>,
    /// Not earlier than this instant (RFC 3339).
    pub since: Option<String>,
    /// Earlier than this instant (RFC 3339).
    pub until: Option<String>,
    /// Most records of the page, 1 to 1,000; `None`: the server's default.
    pub page_size: Option<u32>,
    /// `next_cursor` of the page before; `None`: the first page.
    pub cursor: Option<String>,
}

impl Client {
    /// One page of the audit chain, oldest link first, as the answering node checks it.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_audit_chain(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<AuditLink>>, Error> {
        self.call(paged("/v1/audit/chain", page_size, cursor)).await
    }
}

impl V1<'_> {
    /// One page of the audit log, newest first. Records are kept for 90 days.
    ///
    /// # Errors
    /// [`Error::Problem`]: 400 `invalid_parameter` for a filter that is not known, `invalid_cursor` for a cursor of
    /// another list.
    pub async fn list_audit(
        self,
        filter: &AuditFilter,
    ) -> Result<Answer<Page<AuditRecord>>, Error> {
        self.client.call(audit_call(filter)).await
    }
}

fn audit_call(filter: &AuditFilter) -> Call {
    paged("/v1/audit", filter.page_size, filter.cursor.as_deref())
        .query("tenant", filter.tenant.as_deref())
        .query("object", filter.object.as_deref())
        .query("id", filter.id.as_deref())
        .query("since", filter.since.as_deref())
        .query("until", filter.until.as_deref())
}
