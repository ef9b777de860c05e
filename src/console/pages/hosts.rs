//! Renders the list of known hosts, and a schedule's grid of outcomes by host and run.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::v1::Token;
use punctual_wire::{Batch, BatchMember, Host, Page};

use super::cross_tenant::{self, TenantRows};
use super::{PagedList, of_tenant, render};
use crate::layout::{Button, Layout};
use crate::visitor::{PageError, RequestContext};

/// The number of runs and hosts in a schedule's grid of outcomes. A run's own page lists all of its hosts.
const GRID_RUNS: &str = "12";
const GRID_HOSTS: usize = 50;

#[derive(Template)]
#[template(path = "hosts.html")]
struct HostListPage<'a> {
    f: &'a Layout,
    list: PagedList<TenantRows<(Host, Button)>>,
}

pub(super) async fn all(visitor: &RequestContext, tenant: &str) -> Result<Reply, PageError> {
    let (list, _) = cross_tenant::list::<Host>(visitor, tenant, "hosts", &[]).await?;
    let own: Option<Token> = match visitor.has_token() {
        true => visitor.try_get("/v1/tokens:self", &[]).await,
        false => None,
    };
    let has_all_tenants = own.is_none_or(|token| token.tenants.is_none());
    // A host that serves all tenants appears in each tenant's list. Show it only once.
    let mut shared = BTreeSet::new();
    let rows = |part: TenantRows<Host>| {
        let row = |host: Host| {
            let named = [
                ("tenant", part.tenant.as_str()),
                ("host", host.host.as_str()),
            ];
            let retire = match has_all_tenants || !host.shared {
                true => visitor.button("retireHost", &named),
                false => Button::none(),
            };
            (host, retire)
        };
        let hosts = part.items.into_iter();
        TenantRows {
            items: hosts
                .filter(|it| !it.shared || shared.insert(it.host.clone()))
                .map(row)
                .collect(),
            tenant: part.tenant,
            more: part.more,
        }
    };
    render(&HostListPage {
        f: &Layout::new(visitor, "Hosts", "Hosts").await.for_list(),
        list: list.map(rows),
    })
}

/// The outcome on each host in the latest runs of a schedule.
pub(super) struct HostRunGrid {
    /// The runs that form the grid's columns, newest first.
    pub(super) runs: Vec<Batch>,
    /// Each host's name, with its job in each of `runs`. Hosts with recent problems come first.
    pub(super) rows: Vec<(String, Vec<Option<BatchMember>>)>,
    /// The number of hosts omitted from the grid.
    pub(super) left_out: usize,
}

impl HostRunGrid {
    pub(super) async fn read(
        visitor: &RequestContext,
        tenant: &str,
        schedule: &str,
    ) -> Option<Self> {
        let query = [
            ("schedule", schedule),
            ("view", "full"),
            ("page_size", GRID_RUNS),
        ];
        let page: Page<Batch> = visitor
            .try_get(&of_tenant(tenant, "batches"), &query)
            .await?;
        Some(Self::of(page.items))
    }

    fn of(mut runs: Vec<Batch>) -> Self {
        let (mut hosts, width) = (BTreeMap::new(), runs.len());
        for (column, run) in runs.iter_mut().enumerate() {
            for member in run.hosts.take().unwrap_or_default() {
                let name = member.host.clone().unwrap_or_default();
                let cells = hosts.entry(name).or_insert_with(|| vec![None; width]);
                cells[column] = Some(member);
            }
        }
        let is_problem = |cell: &Option<BatchMember>| {
            cell.as_ref()
                .is_some_and(|it| it.state == "failed" || it.state == "missed")
        };
        let mut rows: Vec<(String, Vec<Option<BatchMember>>)> = hosts.into_iter().collect();
        rows.sort_by_key(|(_, cells)| cells.iter().position(is_problem).unwrap_or(width));
        let left_out = rows.len().saturating_sub(GRID_HOSTS);
        rows.truncate(GRID_HOSTS);
        Self {
            runs,
            rows,
            left_out,
        }
    }
}

/// The heading of a run's column: its date without the year, and its time of day.
pub(super) fn column_title(run: &Batch) -> (String, String) {
    let at = run
        .nominal_at
        .or(run.created_at)
        .map(|at| at.0.to_rfc3339());
    let at = at.unwrap_or_default();
    let part = |from: usize, to: usize| at.get(from..to).unwrap_or_default().to_owned();
    (part(5, 10), part(11, 19))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_grid_of_many_hosts_keeps_those_with_problems() {
        let member = |host: &str, state: &str| json!({"host": host, "state": state});
        let mut newest: Vec<_> = (0..60)
            .map(|n| member(&format!("a{n:02}"), "succeeded"))
            .collect();
        newest.push(member("z", "missed"));
        let runs = json!([{"hosts": newest}, {"hosts": [member("y", "failed")]}]);
        let grid = HostRunGrid::of(serde_json::from_value(runs).unwrap());
        let names: Vec<_> = grid.rows.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names[..3], ["z", "y", "a00"]);
        assert_eq!((names.len(), grid.left_out), (50, 12));
        let cells = &grid.rows[1].1;
        assert!(cells[0].is_none() && cells[1].is_some());
    }
}
