//! The overview: does anything need me?

use askama::Template;
use punctual_api::reply::Reply;
use punctual_base::width;
use punctual_wire::{
    Activity, Cluster, Concern, ConcernObject, Instant, Overview, Upcoming, UpcomingOccurrences,
};

use super::drawn;
use crate::frame::Frame;
use crate::show::{encoded, grouped, measured};
use crate::svg::Bars;
use crate::visitor::{Refused, Visitor};

#[derive(Template)]
#[template(path = "overview.html")]
struct Page<'a> {
    f: &'a Frame,
    /// `None`: no leader answered.
    overview: Option<Overview>,
    upcoming: Vec<Upcoming>,
    /// `None`: the visitor reaches only a part of it.
    cluster: Option<Cluster>,
}

pub(super) async fn page(visitor: &Visitor) -> Result<Reply, Refused> {
    let upcoming: UpcomingOccurrences = visitor.get("/v1/upcoming", &[("count", "12")]).await?;
    let overview: Option<Overview> = visitor.try_get("/v1/overview", &[]).await;
    // Not asked for in vain: what is denied goes to the audit log.
    let cluster = match overview.as_ref().is_none_or(|it| it.hour.is_some()) {
        true => visitor.try_get("/v1/cluster", &[]).await,
        false => None,
    };
    drawn(&Page {
        f: &Frame::new(visitor, "Overview", "Overview").await.every(5),
        overview,
        upcoming: upcoming.occurrences,
        cluster,
    })
}

impl Page<'_> {
    fn heading(&self) -> String {
        match self
            .overview
            .as_ref()
            .map(|it| it.more + width::to_u64(it.concerns.len()))
        {
            None => "The cluster needs attention".to_owned(),
            Some(0) => "Nothing needs attention".to_owned(),
            Some(1) => "1 problem needs attention".to_owned(),
            Some(count) => format!("{} problems need attention", grouped(count)),
        }
    }

    /// The list behind a count of executions. Counts cover all tenants, so the list does too.
    fn executions(&self, states: &str, since: &Option<Instant>) -> String {
        let since = since.map(|at| format!("&finished_from={}", encoded(&at.to_string())));
        format!(
            "/executions?state={}{}",
            encoded(states),
            since.unwrap_or_default()
        )
    }

    fn open_executions(&self) -> String {
        self.executions(super::executions::OPEN, &None)
    }

    fn is_new(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|it| it.totals.schedules + it.totals.open_executions == 0)
    }

    /// The page on which a concern is dealt with, and the word on the way there.
    fn way(&self, concern: &Concern) -> (String, &'static str) {
        let (tenant, id) = (
            encoded(concern.tenant.as_deref().unwrap_or_default()),
            encoded(&concern.id),
        );
        match concern.object {
            ConcernObject::Cluster => ("/cluster".to_owned(), "Open"),
            ConcernObject::DeadLetters => (format!("/t/{tenant}/dead-letters/{id}"), "Review"),
            ConcernObject::Schedule => (format!("/t/{tenant}/schedules/{id}"), "Open"),
            ConcernObject::Queue => (format!("/queues/{id}"), "Explain"),
            ConcernObject::Operation => (format!("/operations/{id}"), "Open"),
            ConcernObject::Resources => (format!("/drift?sync={id}"), "Open"),
            ConcernObject::Provider => (format!("/drift?provider={id}"), "Open"),
            ConcernObject::Plans => ("/plans".to_owned(), "Open"),
        }
    }

    fn load(&self, minutes: &[Activity]) -> Bars {
        Bars {
            names: ["finished", "failed"],
            class: "bad",
            unit: grouped,
            minutes: minutes
                .iter()
                .map(|m| [m.succeeded + m.failed, m.failed])
                .collect(),
        }
    }

    fn lateness(&self, minutes: &[Activity]) -> Bars {
        Bars {
            names: ["p99", "p50"],
            class: "run",
            unit: measured,
            minutes: minutes
                .iter()
                .map(|m| [m.lateness_p99_ms, m.lateness_p50_ms])
                .collect(),
        }
    }
}
