//! Reads lists that show either one tenant, or the first rows of every tenant.
//!
//! The API lists one tenant at a time. A page across tenants reads one page of tenants and one short page from each, so
//! that a busy tenant does not hide the others.

use punctual_wire::{Page, Tenant};
use serde::de::DeserializeOwned;

use super::{PagedList, ROWS, of_tenant};
use crate::formatting::encoded;
use crate::layout::Layout;
use crate::navigation::{Link, TENANTS, list_address};
use crate::visitor::{PageError, RequestContext};

/// The number of rows divided among the tenants on one page. `SHARE` is the minimum and maximum per tenant.
const SHARED: usize = 100;
const SHARE: (usize, usize) = (10, 50);

/// The rows of one tenant.
pub(super) struct TenantRows<T> {
    pub(super) tenant: String,
    pub(super) items: Vec<T>,
    /// The URL of the tenant's own list, if it may have more rows.
    pub(super) more: Option<String>,
}

/// Returns the tenants to show, and the URL of the next page of tenants. If `tenant` is empty, they are the requested
/// page of all tenants. Otherwise only `tenant` is shown.
pub(super) async fn tenants(
    visitor: &RequestContext,
    tenant: &str,
) -> Result<(Vec<String>, Option<String>), PageError> {
    if !tenant.is_empty() {
        return Ok((vec![tenant.to_owned()], None));
    }
    let mut query = vec![("page_size", TENANTS)];
    query.extend(visitor.param("cursor").map(|cursor| ("cursor", cursor)));
    let page: Page<Tenant> = visitor.get("/v1/tenants", &query).await?;
    let names = page.items.into_iter().filter_map(|it| it.tenant);
    let next = page.next_cursor.map(|cursor| next_page(visitor, &cursor));
    Ok((names.collect(), next))
}

/// When all tenants are shown, returns one link per tenant to the form of the action `call`.
pub(super) fn in_each_tenant(visitor: &RequestContext, f: &Layout, call: &str) -> Vec<Link> {
    if !f.tenant.is_empty() || !visitor.may(call) {
        return Vec::new();
    }
    let back = encoded(&visitor.address());
    let link = |tenant: &String| Link {
        address: format!("/do/{call}?tenant={}&back={back}", encoded(tenant)),
        title: tenant.clone(),
        is_current: false,
    };
    let is_allowed = |tenant: &&String| visitor.may_in(call, Some(tenant));
    f.tenants
        .names
        .iter()
        .filter(is_allowed)
        .map(link)
        .collect()
}

fn next_page(visitor: &RequestContext, cursor: &str) -> String {
    let filters = visitor.filters();
    let joint = if filters.is_empty() { '?' } else { '&' };
    format!(
        "{}{filters}{joint}cursor={}",
        visitor.path(),
        encoded(cursor)
    )
}

/// Reads the rows of `list` that match `filters`. An invalid filter gives an empty list and an error message, so that
/// the page can still show its filter form.
pub(super) async fn list<T: DeserializeOwned>(
    visitor: &RequestContext,
    tenant: &str,
    list: &str,
    filters: &[(&str, &str)],
) -> Result<(PagedList<TenantRows<T>>, Option<String>), PageError> {
    let cursor = visitor.param("cursor");
    let (names, next) = tenants(visitor, tenant).await?;
    let share = (SHARED / names.len().max(1))
        .clamp(SHARE.0, SHARE.1)
        .to_string();
    let query = match (tenant, cursor) {
        ("", _) => [filters, &[("page_size", &share)]].concat(),
        // Do not repeat the filters, because the pagination cursor contains them. A relative time such as "24h" would
        // now resolve to a different value, which the API would reject.
        (_, Some(cursor)) => vec![("cursor", cursor), ("page_size", ROWS)],
        (_, None) => [filters, &[("page_size", ROWS)]].concat(),
    };
    let mut found = PagedList {
        items: Vec::new(),
        next,
        goes_on: false,
        is_filtered: !filters.is_empty() || cursor.is_some(),
    };
    for name in names {
        let page: Page<T> = match visitor.get(&of_tenant(&name, list), &query).await {
            Err(PageError::Problem(problem)) if problem.code == "invalid_parameter" => {
                return Ok((found, Some(problem.detail.replace("query:", ""))));
            }
            page => page?,
        };
        let mut more = None;
        match page.next_cursor {
            Some(_) if tenant.is_empty() => {
                more = Some(list_address(&name, list) + &visitor.filters())
            }
            Some(cursor) => found.next = Some(next_page(visitor, &cursor)),
            None => {}
        }
        if !page.items.is_empty() || more.is_some() {
            found.items.push(TenantRows {
                tenant: name,
                items: page.items,
                more,
            });
        }
    }
    found.goes_on = found.items.is_empty() && found.next.is_some();
    Ok((found, None))
}
