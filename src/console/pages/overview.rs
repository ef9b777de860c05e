//! Renders the overview page, which shows problems that need attention and recent activity.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::v1::Token;
use punctual_wire::{
    Activity, Cluster, Instant, Overview, TenantUsage, Upcoming, UpcomingOccurrences,
};

use super::executions::OPEN;
use super::problems::ProblemList;
use super::{of_tenant, render};
use crate::bar_chart::MinuteBarChart;
use crate::formatting::{encoded, grouped, measured};
use crate::layout::Layout;
use crate::navigation::{Tenants, list_address};
use crate::visitor::{PageError, RequestContext};

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    f: &'a Layout,
    /// `None` if no leader responded, or if the token does not see the whole cluster.
    overview: Option<Overview>,
    problems: Option<ProblemList>,
    upcoming: Vec<Upcoming>,
    /// The selected tenant. Empty if none is selected, or if the user can access only one.
    scope: &'a str,
    /// The summary tiles: label, URL of the matching list, and count.
    tiles: Vec<(&'static str, String, u64)>,
}

pub(super) async fn page(visitor: &RequestContext) -> Result<Reply, PageError> {
    let tenants = Tenants::of(visitor).await;
    let tenant = tenants.select(visitor.param("tenant").unwrap_or_default());
    let scope = if tenants.names.len() > 1 {
        tenant.as_str()
    } else {
        ""
    };
    let mut query = vec![("count", "10")];
    query.extend((!scope.is_empty()).then_some(("tenant", scope)));
    let upcoming: UpcomingOccurrences = visitor.get("/v1/upcoming", &query).await?;
    let problems = ProblemList::read(visitor, scope, &[("limit", "20")])
        .await
        .ok();
    // Request the cluster's totals only if the token may read them, because a denial would go to the audit log.
    let sees_cluster = !visitor.is_scoped();
    let overview = match sees_cluster && !visitor.has_no_leader() {
        true => visitor.try_get("/v1/overview", &[]).await,
        false => None,
    };
    let counts = match tenant.as_str() {
        "" if sees_cluster => {
            let cluster: Option<Cluster> = visitor.try_get("/v1/cluster", &[]).await;
            cluster.map(|it| {
                [
                    it.totals.schedules,
                    it.totals.open_executions,
                    it.totals.leased,
                ]
            })
        }
        "" if tenants.has_more => None,
        "" => usage(visitor, &tenants.names).await,
        _ => usage(visitor, std::slice::from_ref(&tenant)).await,
    };
    let lists = [
        ("Schedules", "schedules".to_owned()),
        ("Unfinished executions", format!("executions?state={OPEN}")),
        ("Running now", "executions?state=leased".to_owned()),
    ];
    let tiles = lists.into_iter().zip(counts.into_iter().flatten());
    let tiles = tiles.map(|((name, list), count)| (name, list_address(&tenant, &list), count));
    let tiles = tiles.collect();
    render(&OverviewPage {
        f: &Layout::new(visitor, "Overview", "Overview").await.every(5),
        overview,
        problems,
        upcoming: upcoming.occurrences,
        scope,
        tiles,
    })
}

/// Returns the total numbers of schedules, unfinished executions and running executions of these tenants.
async fn usage(visitor: &RequestContext, tenants: &[String]) -> Option<[u64; 3]> {
    if visitor.has_token() {
        // Usage covers all queues, so it would not match the lists that a token limited to some queues can see.
        let own: Token = visitor.try_get("/v1/tokens:self", &[]).await?;
        if own.queues.is_some() {
            return None;
        }
    }
    let [mut schedules, mut open, mut running] = [0; 3];
    for tenant in tenants {
        let usage: TenantUsage = visitor.try_get(&of_tenant(tenant, "usage"), &[]).await?;
        schedules += usage.schedules;
        open += usage.open_executions;
        running += usage.leased;
    }
    Some([schedules, open, running])
}

impl OverviewPage<'_> {
    fn heading(&self) -> String {
        match self.problems.as_ref().map(ProblemList::count) {
            None => "The cluster needs attention".to_owned(),
            Some(0) => "Nothing needs attention".to_owned(),
            Some(1) => "1 problem needs attention".to_owned(),
            Some(count) => format!("{} problems need attention", grouped(count)),
        }
    }

    /// Returns the URL that an execution count links to. The counts cover all tenants, so the list does too.
    fn executions(&self, states: &str, since: &Option<Instant>) -> String {
        let since = since.map(|at| format!("&finished_from={}", encoded(&at.to_string())));
        format!(
            "/executions?state={}{}",
            encoded(states),
            since.unwrap_or_default()
        )
    }

    fn is_new(&self) -> bool {
        !self.tiles.is_empty() && self.tiles.iter().all(|(.., count)| *count == 0)
    }

    fn load(&self, minutes: &[Activity]) -> MinuteBarChart {
        MinuteBarChart {
            names: ["finished", "failed"],
            class: "bad",
            unit: grouped,
            is_logarithmic: false,
            minutes: minutes
                .iter()
                .map(|m| [m.succeeded + m.failed, m.failed])
                .collect(),
        }
    }

    fn lateness(&self, minutes: &[Activity]) -> MinuteBarChart {
        MinuteBarChart {
            names: ["99th percentile", "median"],
            class: "run",
            unit: measured,
            is_logarithmic: true,
            minutes: minutes
                .iter()
                .map(|m| [m.lateness_p99_ms, m.lateness_p50_ms])
                .collect(),
        }
    }
}
