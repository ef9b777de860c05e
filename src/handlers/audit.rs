//! Handles the endpoints that list audit records and their hash chain.

use std::sync::Arc;

use crate::{range_filter, words};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::cursor::ListQuery;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{TenantId, TenantNo};
use punctual_model::command::outcome::Refusal;
use punctual_model::history::AuditRecord;
use punctual_state::reader::lists::{AuditRange, ListReader};
use punctual_validate::convert::audit::{OBJECTS, audit_out, audit_target, link_out};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

/// The tenant number under which records about the cluster, tenants, queues and kinds are stored.
const NO_TENANT: TenantNo = TenantNo(0);

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/audit", "listAudit", handler!(list, List))
            .summary(
                "audit",
                "Lists audit records, newest first. Records are kept for 90 days.",
            )
            .reads()
            .scoped()
            .param("tenant", "string", "Only records about this tenant and its objects.")
            .param(
                "object",
                "string",
                "Object types, separated by commas: `schedule`, `execution`, `operation`, `lease`, `queue`, `tenant`, `key`, \
                 `kind`, `cluster`, `member`, `plan`, `resource`, `step`, `move`, `policy`, `settings`, `token`, `access` (denied \
                 requests).",
            )
            .param("id", "string", "Only objects of this name.")
            .param("since", "instant", "Only records from this time or later.")
            .param("until", "instant", "Before it.")
            .page_response::<v1::AuditRecord>("A page.")
            .errors(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new("GET", "/v1/audit/chain", "listAuditChain", handler!(chain, List))
            .summary("audit", "Lists the audit log's hash chain with its records, oldest link first. The responding node verifies it.")
            .reads()
            .page_response::<wire::AuditLink>("A page of the chain. The audit log is intact if no item on any page has a `problem`.")
            .errors(&[Code::InvalidCursor]),
    ]
}

/// Selects the audit records to list.
struct AuditFilter {
    tenant: Option<String>,
    objects: Option<Vec<&'static str>>,
    id: Option<String>,
    rights: Arc<CallerPermissions>,
}

impl AuditFilter {
    fn keeps(&self, record: &AuditRecord) -> bool {
        let parts = audit_target(record);
        self.rights.any(|it| it.allows_audit_record(&parts))
            && self
                .objects
                .as_ref()
                .is_none_or(|wanted| wanted.contains(&parts.object))
            && self.id.as_deref().is_none_or(|id| id == parts.id)
            && self
                .tenant
                .as_deref()
                .is_none_or(|tenant| parts.tenant == Some(tenant))
    }
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let known = || OBJECTS.join(", ");
    let objects = words(&query, "object", &known(), |word| {
        OBJECTS.iter().copied().find(|object| *object == word)
    })?;
    let filter = AuditFilter {
        tenant: query.filter("tenant").map(str::to_owned),
        objects,
        id: query.filter("id").map(str::to_owned),
        rights: Arc::clone(&call.rights),
    };
    let is_reached = |tenant: &String| filter.rights.allows_tenant(tenant);
    if !filter.tenant.as_ref().is_none_or(is_reached) {
        return Err(Refusal::TenantNotFound.into());
    }
    let (since, until) = range_filter(&query, "since", "until")?;
    let page = api.long_read(move |api| {
        let listing = ListReader::of(&api.replica);
        let owners = owners(api, &listing, filter.tenant.as_deref())?;
        let range = AuditRange {
            owners,
            since,
            until,
        };
        let start = query.position.as_deref();
        let found = listing.audit(&range, start, query.size(), |record| filter.keeps(record))?;
        Ok(wire::Page {
            items: found
                .items
                .iter()
                .map(|found| {
                    let parts = audit_target(&found.record);
                    let is_full = filter
                        .rights
                        .any(|it| it.sees_payloads() && it.allows_audit_record(&parts));
                    audit_out(found, is_full)
                })
                .collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

/// The tenant numbers whose records are searched. Changes to a tenant itself are stored under [`NO_TENANT`].
fn owners(api: &Api, listing: &ListReader, tenant: Option<&str>) -> Result<Vec<TenantNo>, Error> {
    let wanted = tenant
        .map(TenantId::new)
        .transpose()
        .map_err(|why| Error::parameter("query:tenant", format!("the name {why}")))?;
    let deleted = listing.deleted_tenants()?;
    let memory = api.replica.memory();
    let all = memory
        .tenant_numbers
        .iter()
        .chain(deleted.iter().map(|row| (&row.id, &row.number)));
    let meant = all.filter(|(id, _)| wanted.as_ref().is_none_or(|wanted| wanted == *id));
    let owners: Vec<_> = meant.map(|(_, no)| *no).chain([NO_TENANT]).collect();
    if owners == [NO_TENANT] {
        return Err(Refusal::TenantNotFound.into());
    }
    Ok(owners)
}

async fn chain(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let page = api.long_read(move |api| {
        let found =
            ListReader::of(&api.replica).audit_chain(query.position.as_deref(), query.size());
        let detail = "the records at the cursor have been pruned; start again without the cursor";
        let found = found.ok_or_else(|| Error::new(Code::InvalidCursor, detail))?;
        Ok(wire::Page {
            items: found.items.into_iter().map(link_out).collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}
