//! Handles the endpoints for the notification settings that cover all jobs of a tenant or queue.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::actions::unexpected;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::ChannelId;
use punctual_model::channel::{PutSubscription, Subscriber};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::notification::{NoticeEvent, Notify};
use punctual_state::memory::MemoryState;
use punctual_validate::convert::notify;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const TENANT: &str = "/v1/tenants/{tenant}/notify";
const QUEUE: &str = "/v1/queues/{queue}/notify";

pub(super) fn routes() -> Vec<Route> {
    let put = |pattern, id, summary, missing: &'static [Code]| {
        Route::new("PUT", pattern, id, handler!(put, Small))
            .summary("channels", summary)
            .writes()
            .takes_force()
            .request::<wire::Notify>()
            .response::<wire::Notify>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(missing)
    };
    let get = |pattern, id, summary, missing: &'static [Code]| {
        Route::new("GET", pattern, id, handler!(get, Small))
            .summary("channels", summary)
            .reads()
            .response::<wire::Notify>(200, "The settings; `{}` if there are none.")
            .errors(missing)
    };
    let (tenant, queue) = (&[Code::TenantNotFound], &[Code::QueueNotFound]);
    vec![
        put(
            TENANT,
            "putTenantNotify",
            "Sets the channels that are notified about all jobs of a tenant; `{}` removes them.",
            tenant,
        ),
        get(
            TENANT,
            "getTenantNotify",
            "Reads the notification settings of a tenant.",
            tenant,
        ),
        put(
            QUEUE,
            "putQueueNotify",
            "Sets the channels that are notified about all jobs in a queue; `{}` removes them. Each job uses its own tenant's channels.",
            queue,
        ),
        get(
            QUEUE,
            "getQueueNotify",
            "Reads the notification settings of a queue.",
            queue,
        )
        .scoped(),
    ]
}

/// The tenant or queue that the path names, which must exist.
fn subscriber(state: &MemoryState, call: &Call) -> Result<Subscriber, Error> {
    if call.path.contains_key("tenant") {
        let tenant = call.tenant()?;
        return tenant_no(state, &tenant).map(|_| Subscriber::Tenant(tenant));
    }
    let queue = call.queue()?;
    match state.queue_numbers.contains_key(&queue) {
        true => Ok(Subscriber::Queue(queue)),
        false => Err(Refusal::QueueNotFound.into()),
    }
}

fn shown(settings: Option<&Notify>) -> wire::Notify {
    settings.map_or_else(wire::Notify::default, |it| notify::notify_out(it, false))
}

/// Validates notification settings and checks that their channels exist, because a misspelt name would silence every
/// alert. For a queue, the channel may belong to any tenant.
fn checked(
    state: &MemoryState,
    who: &Subscriber,
    body: wire::Notify,
) -> Result<Option<Notify>, Error> {
    let mut issues = ValidationErrors::default();
    let settings = notify::shared(&mut issues, &FieldPath::Root, body, who);
    let exists = |id: &ChannelId| match who {
        Subscriber::Tenant(tenant) => state.channel(tenant, id).is_some(),
        Subscriber::Queue(_) => state.channels.keys().any(|(_, other)| other == id),
    };
    for id in settings.iter().flat_map(|it| &it.channels) {
        if !exists(id) {
            let detail = format!("the channel {id} does not exist; create it first");
            issues.add(&FieldPath::Root.key("channels"), "invalid", detail);
        }
    }
    issues.finish().map(|()| settings)
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Notify = call.body()?;
    let (subscriber, settings) = {
        let reader = api.state(&call);
        let subscriber = subscriber(&reader, &call)?;
        let settings = checked(&reader, &subscriber, body)?;
        (subscriber, settings)
    };
    if let Some(settings) = &settings {
        call.check_queue(&settings.queue)?;
        if settings.wants(NoticeEvent::ClusterProblems) && !call.rights.is_unscoped() {
            let detail = "following the cluster's problems needs an operator token for all tenants and queues; use one, or leave out cluster_problems (--cluster)";
            return Err(Error::new(Code::Forbidden, detail));
        }
    }
    let (purpose, out) = (api.write_context(&call, None)?, shown(settings.as_ref()));
    let command = PutSubscription {
        subscriber,
        notify: settings.map(Box::new),
    };
    let done = api.submit_or_fail(&call, &purpose, command.into()).await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    Ok(Reply::json(200, &out)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let reader = api.state(&call);
    Reply::json(
        200,
        &shown(reader.subscription(&subscriber(&reader, &call)?)),
    )
}
