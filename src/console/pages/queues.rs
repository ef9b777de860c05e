//! Renders the pages for queues, tenants and workers.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::v1::QueueStats;
use punctual_wire::{Explanation, Queue, QueueStatus, Tenant, TenantStatus, TenantUsage, Worker};

use super::{List, drawn, list};
use crate::frame::{Button, Frame};
use crate::show::encoded;
use crate::visitor::{Refused, Visitor};

#[derive(Template)]
#[template(path = "queues.html")]
struct All<'a> {
    f: &'a Frame,
    list: List<(String, QueueStatus)>,
}

pub(super) async fn all(visitor: &Visitor) -> Result<Reply, Refused> {
    let found: List<Queue> = list(visitor, "/v1/queues", &[], &[]).await?;
    let row = |queue: Queue| {
        (
            queue.queue.unwrap_or_default(),
            queue.status.unwrap_or_default(),
        )
    };
    drawn(&All {
        f: &Frame::new(visitor, "Queues", "Queues").await,
        list: found.map(row),
    })
}

#[derive(Template)]
#[template(path = "queue.html")]
struct One<'a> {
    f: &'a Frame,
    queue: Queue,
    status: QueueStatus,
    stats: QueueStats,
    explained: Option<Explanation>,
    actions: Vec<Button>,
}

pub(super) async fn one(visitor: &Visitor, name: &str) -> Result<Reply, Refused> {
    let path = format!("/v1/queues/{}", encoded(name));
    let mut queue: Queue = visitor.get(&path, &[]).await?;
    let status = queue.status.take().unwrap_or_default();
    let hold = match status.paused {
        Some(_) => "resumeQueue",
        None => "pauseQueue",
    };
    drawn(&One {
        f: &Frame::new(visitor, "Queues", name).await.every(5),
        stats: visitor.get(&format!("{path}/stats"), &[]).await?,
        explained: visitor.try_get(&format!("{path}:explain"), &[]).await,
        queue,
        status,
        actions: [hold, "putQueue"]
            .map(|call| visitor.button(call, &[("queue", name)]))
            .into(),
    })
}

/// A row of the tenant list, with the tenant's usage.
#[derive(Default)]
struct Owner {
    name: String,
    tenant: Tenant,
    status: TenantStatus,
    usage: TenantUsage,
    actions: Vec<Button>,
}

#[derive(Template)]
#[template(path = "tenants.html")]
struct Tenants<'a> {
    f: &'a Frame,
    list: List<Owner>,
}

pub(super) async fn tenants(visitor: &Visitor) -> Result<Reply, Refused> {
    let mut found: List<Tenant> = list(visitor, "/v1/tenants", &[], &[]).await?;
    let mut owners = Vec::with_capacity(found.items.len());
    for mut tenant in std::mem::take(&mut found.items) {
        let name = tenant.tenant.take().unwrap_or_default();
        let status = tenant.status.take().unwrap_or_default();
        let hold = match status.paused {
            Some(_) => "resumeTenant",
            None => "pauseTenant",
        };
        let usage = visitor
            .try_get(&format!("/v1/tenants/{}/usage", encoded(&name)), &[])
            .await;
        owners.push(Owner {
            actions: [hold, "putTenant"]
                .map(|call| visitor.button(call, &[("tenant", &name)]))
                .into(),
            usage: usage.unwrap_or_default(),
            name,
            tenant,
            status,
        });
    }
    drawn(&Tenants {
        f: &Frame::new(visitor, "Tenants", "Tenants").await,
        list: List {
            items: owners,
            ..found.map(|_| Owner::default())
        },
    })
}

#[derive(Template)]
#[template(path = "workers.html")]
struct Workers<'a> {
    f: &'a Frame,
    list: List<(Worker, Vec<Button>)>,
}

pub(super) async fn workers(visitor: &Visitor) -> Result<Reply, Refused> {
    let found: List<Worker> = list(visitor, "/v1/workers", &[], &[]).await?;
    let row = |worker: Worker| {
        let named = [("worker", worker.worker_id.as_str())];
        let buttons = ["drainWorker", "signOffWorker"].map(|call| visitor.button(call, &named));
        (worker, buttons.into())
    };
    drawn(&Workers {
        f: &Frame::new(visitor, "Workers", "Workers").await.every(5),
        list: found.map(row),
    })
}
