//! Handles the endpoints that list audit records and their hash chain.

use std::sync::Arc;

use crate::{range_filter, words};
use punctual_api::Api;
use punctual_api::access::Rights;
use punctual_api::call::Call;
use punctual_api::cursor::ListQuery;
use punctual_api::reply::Reply;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{TenantId, TenantNo};
use punctual_model::command::outcome::Refusal;
use punctual_model::history::AuditRecord;
use punctual_state::reader::lists::{AuditRange, Listing};
use punctual_validate::convert::audit::{OBJECTS, audit_out, link_out, parts_of};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

/// The tenant number under which records about the cluster, tenants, queues and kinds are stored.
const NOBODY: TenantNo = TenantNo(0);

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/audit", "listAudit", handler!(list))
            .says(
                "audit",
                "Lists audit records, newest first. Records are kept for 90 days.",
            )
            .reads()
            .narrows()
            .lists()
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
            .gives_page::<v1::AuditRecord>("A page.")
            .refuses(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new("GET", "/v1/audit/chain", "listAuditChain", handler!(chain))
            .says("audit", "Lists the audit log's hash chain with its records, oldest link first. The responding node verifies it.")
            .reads()
            .lists()
            .gives_page::<wire::AuditLink>("A page of the chain. The audit log is intact if no item on any page has a `problem`.")
            .refuses(&[Code::InvalidCursor]),
    ]
}

/// Selects the audit records to list.
struct Filter {
    tenant: Option<String>,
    objects: Option<Vec<&'static str>>,
    id: Option<String>,
    rights: Arc<Rights>,
}

impl Filter {
    fn keeps(&self, record: &AuditRecord) -> bool {
        let parts = parts_of(record);
        self.rights.reads_about(&parts)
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
    let filter = Filter {
        tenant: query.filter("tenant").map(str::to_owned),
        objects,
        id: query.filter("id").map(str::to_owned),
        rights: Arc::clone(&call.rights),
    };
    let is_reached = |tenant: &String| filter.rights.reaches_tenant(tenant);
    if !filter.tenant.as_ref().is_none_or(is_reached) {
        return Err(Refusal::TenantNotFound.into());
    }
    let (since, until) = range_filter(&query, "since", "until")?;
    let page = api.long_read(move |api| {
        let listing = Listing::of(&api.replica);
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
                .map(|found| audit_out(found, filter.rights.sees_payloads()))
                .collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

/// The tenant numbers whose records are searched. Changes to a tenant itself are stored under [`NO_TENANT`].
fn owners(api: &Api, listing: &Listing, tenant: Option<&str>) -> Result<Vec<TenantNo>, Error> {
    let wanted = tenant
        .map(TenantId::new)
        .transpose()
        .map_err(|why| Error::parameter("query:tenant", format!("the name {why}")))?;
    let deleted = listing.deleted_tenants()?;
    let resident = api.replica.resident();
    let all = resident
        .tenant_numbers
        .iter()
        .chain(deleted.iter().map(|row| (&row.id, &row.number)));
    let meant = all.filter(|(id, _)| wanted.as_ref().is_none_or(|wanted| wanted == *id));
    let owners: Vec<_> = meant.map(|(_, no)| *no).chain([NOBODY]).collect();
    if owners == [NOBODY] {
        return Err(Refusal::TenantNotFound.into());
    }
    Ok(owners)
}

async fn chain(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let page = api.long_read(move |api| {
        let found = Listing::of(&api.replica).audit_chain(query.position.as_deref(), query.size());
        let detail = "the records at the cursor have been pruned; start again without the cursor";
        let found = found.ok_or_else(|| Error::new(Code::InvalidCursor, detail))?;
        Ok(wire::Page {
            items: found.items.into_iter().map(link_out).collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}
