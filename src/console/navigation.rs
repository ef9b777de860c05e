//! Builds the menu and the tenant selector.
//!
//! The selected tenant is part of the URL: `/t/billing/schedules`, or `?tenant=billing` on pages that belong to no
//! tenant. Without one, a token that can access a single tenant sees that tenant, and any other token sees all of its
//! tenants.

use bytes::Bytes;
use punctual_wire::{Json, Page, Tenant};

use crate::formatting::encoded;
use crate::layout::Layout;
use crate::visitor::{RequestContext, read};

/// The list pages that can show either one tenant or all tenants.
pub(crate) const LISTS: [&str; 6] = [
    "schedules",
    "executions",
    "batches",
    "dead-letters",
    "hosts",
    "channels",
];
/// A page's path, its title, and the id of the API route that it needs.
type MenuEntry = (&'static str, &'static str, &'static str);
/// The groups of pages.
const MENU: &[(&str, &[MenuEntry])] = &[
    (
        "Jobs",
        &[
            ("", "Overview", "getOverview"),
            ("schedules", "Schedules", "listSchedules"),
            ("executions", "Executions", "listExecutions"),
            ("batches", "Batches", "listBatches"),
            ("dead-letters", "Dead letters", "groupDeadLetters"),
            ("operations", "Operations", "listOperations"),
        ],
    ),
    (
        "Capacity",
        &[
            ("queues", "Queues", "listQueues"),
            ("workers", "Workers", "listWorkers"),
            ("hosts", "Hosts", "listHosts"),
            ("forecast", "Forecast", "getForecast"),
        ],
    ),
    (
        "Manifests",
        &[
            ("plans", "Plans", "listPlans"),
            ("drift", "Drift", "listDrift"),
        ],
    ),
    (
        "Admin",
        &[
            ("people", "People", "listTokens"),
            ("tenants", "Tenants", "listTenants"),
            ("channels", "Channels", "listChannels"),
            ("cluster", "Cluster", "getCluster"),
            ("audit", "Audit", "listAudit"),
            ("docs", "API", "getOwnToken"),
        ],
    ),
];
/// The pages that move to the menu's collapsed section while they are empty, each with the id of the API route that
/// lists its content.
const FOLDING: [(&str, &str); 3] = [
    ("batches", "listBatches"),
    ("dead-letters", "listDeadLetters"),
    ("operations", "listOperations"),
];
/// Maximum number of tenants that are checked to see whether a page is empty. With more tenants, the page stays in the
/// main menu.
const FOLDING_TENANTS: usize = 3;
/// Maximum number of tenants in the selector, and on one page of a list across tenants.
pub(crate) const TENANTS: &str = "50";

pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) title: String,
    pub(crate) is_current: bool,
}

/// The first page of tenants that the user can access.
#[derive(Default)]
pub(crate) struct Tenants {
    pub(crate) names: Vec<String>,
    pub(crate) has_more: bool,
}

impl Tenants {
    /// Lists the tenants with a stale read, so that the menu also works without a leader.
    pub(crate) async fn of(visitor: &RequestContext) -> Self {
        if !visitor.may("listTenants") {
            return Self::default();
        }
        let query = [("page_size", TENANTS), ("consistency", "stale")];
        let reply = visitor.call("GET", "/v1/tenants", &query, &[], Bytes::new());
        let page: Page<Tenant> = read(&reply.await).unwrap_or_default();
        Self {
            has_more: page.next_cursor.is_some(),
            names: page.items.into_iter().filter_map(|it| it.tenant).collect(),
        }
    }

    /// The tenant to show, given the tenant `named` in the URL. Empty means all tenants.
    pub(crate) fn select(&self, named: &str) -> String {
        match self.names.as_slice() {
            [only] => only.clone(),
            _ => named.to_owned(),
        }
    }
}

/// The address of one of the [`LISTS`], for one tenant or, if `tenant` is empty, for all.
pub(crate) fn list_address(tenant: &str, list: &str) -> String {
    match tenant {
        "" => format!("/{list}"),
        _ => format!("/t/{}/{list}", encoded(tenant)),
    }
}

/// The paths of the menu's pages that the visitor may open.
pub(crate) fn allowed_pages(visitor: &RequestContext) -> Vec<&'static str> {
    let pages = MENU.iter().flat_map(|(_, pages)| *pages);
    let allowed = pages.filter(|(.., call)| visitor.may(call));
    allowed.map(|(path, ..)| *path).collect()
}

/// Returns the paths of the menu's pages that have no content in `tenant`. If `tenant` is the empty string, returns the
/// pages that are empty in all of `tenants`.
pub(crate) async fn unused_pages(
    visitor: &RequestContext,
    tenants: &Tenants,
    tenant: &str,
) -> Vec<&'static str> {
    let mut unused = vec!["docs"];
    if visitor.is_refresh() {
        return unused;
    }
    if tenants.names.len() == 1 {
        unused.push("tenants");
    }
    let shown = match tenant {
        "" => tenants.names.clone(),
        _ => vec![tenant.to_owned()],
    };
    'pages: for (page, call) in FOLDING {
        let mut paths = vec![format!("/v1/{page}")];
        if LISTS.contains(&page) {
            let is_allowed = |it: &String| visitor.may_in(call, Some(it.as_str()));
            if shown.len() > FOLDING_TENANTS || !shown.iter().all(is_allowed) {
                continue;
            }
            let path = |it: &String| format!("/v1/tenants/{}/{page}", encoded(it));
            paths = shown.iter().map(path).collect();
        } else if !visitor.may(call) {
            continue;
        }
        for path in &paths {
            if !is_empty(visitor, path).await {
                continue 'pages;
            }
        }
        unused.push(page);
    }
    // The drift and plans pages are slow to list, because that checks every managed resource. So first check whether
    // any managed resource exists. Skip this for a token with a limited scope, because the server might have to scan
    // all other teams' resources to find one that the token may see.
    if !visitor.is_scoped() && is_empty(visitor, "/v1/resources").await {
        unused.push("drift");
        if is_empty(visitor, "/v1/plans").await {
            unused.push("plans");
        }
    }
    unused
}

/// Whether the list at `path` is known to be empty. It uses `consistency=stale`, so that the menu also works without a
/// leader.
async fn is_empty(visitor: &RequestContext, path: &str) -> bool {
    let query = [("page_size", "1"), ("consistency", "stale")];
    let reply = visitor.call("GET", path, &query, &[], Bytes::new()).await;
    read::<Page<Json>>(&reply).is_ok_and(|page| page.items.is_empty() && page.next_cursor.is_none())
}

impl Layout {
    /// The menu's links to `pages`: the collapsed ones if `is_folded`, and otherwise the rest. The
    /// current page is never collapsed.
    fn links(&self, pages: &[MenuEntry], is_folded: bool) -> Vec<Link> {
        let is_wanted = |(path, title, _): &&MenuEntry| {
            let folds = self.unused.contains(path) && *title != self.place;
            self.pages.contains(path) && folds == is_folded
        };
        let link = |(path, title, _): &MenuEntry| Link {
            address: self.address_in(&self.tenant, path),
            title: (*title).to_owned(),
            is_current: *title == self.place,
        };
        pages.iter().filter(is_wanted).map(link).collect()
    }

    pub(crate) fn menu(&self) -> Vec<(&'static str, Vec<Link>)> {
        let group = |(heading, pages): &(&'static str, &[MenuEntry])| {
            let links = self.links(pages, false);
            (!links.is_empty()).then_some((*heading, links))
        };
        MENU.iter().filter_map(group).collect()
    }

    pub(crate) fn folded_menu(&self) -> Vec<Link> {
        let groups = MENU.iter();
        groups
            .flat_map(|(_, pages)| self.links(pages, true))
            .collect()
    }

    /// The tenant selector's links. They lead to the same overview or filtered list in each tenant, or from other pages
    /// to the tenant's schedules.
    pub(crate) fn tenant_links(&self) -> Vec<Link> {
        let mut pages = MENU.iter().flat_map(|(_, pages)| *pages);
        let here = pages.find(|(path, title, _)| *title == self.place && LISTS.contains(path));
        let (list, filters) = here.map_or(("schedules", ""), |(path, ..)| (path, &self.filters));
        let link = |tenant: &str| Link {
            address: match self.place {
                "Overview" => self.address_in(tenant, ""),
                _ => list_address(tenant, list) + filters,
            },
            title: if tenant.is_empty() {
                "All tenants"
            } else {
                tenant
            }
            .to_owned(),
            is_current: tenant == self.tenant,
        };
        let names = self.tenants.names.iter().map(String::as_str);
        [""].into_iter().chain(names).map(link).collect()
    }

    fn address_in(&self, tenant: &str, path: &str) -> String {
        if LISTS.contains(&path) {
            list_address(tenant, path)
        } else if tenant.is_empty() || self.tenants.names.len() < 2 || path == "docs" {
            format!("/{path}")
        } else {
            format!("/{path}?tenant={}", encoded(tenant))
        }
    }
}
