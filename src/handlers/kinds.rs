//! Handles the endpoints that pause, resume and list job kinds. A kind is just a name on schedules and executions; only
//! its pause, throttle and circuit breaker are stored.

use std::sync::Arc;

use super::pauses;
use punctual_api::Api;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::Kind;
use punctual_model::command::admin::PauseScope;
use punctual_validate::convert::paused;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("kinds", summary)
            .writes()
            .optional_request::<wire::Pause>()
            .response::<wire::KindPause>(200, "The kind.")
            .errors(&[Code::QuotaReached])
    };
    vec![
        Route::new("GET", "/v1/kinds", "listPausedKinds", handler!(list, List))
            .summary("kinds", "Lists the kinds that are paused, by name.")
            .reads()
            .page_response::<wire::KindPause>("A page.")
            .errors(&[Code::InvalidCursor]),
        act(
            "/v1/kinds/{kind}:pause",
            "pauseKind",
            handler!(pause, Small),
            "Pauses a kind: none of its executions is leased, in any queue or tenant, until it is resumed.",
        ),
        act(
            "/v1/kinds/{kind}:resume",
            "resumeKind",
            handler!(resume, Small),
            "Resumes a paused job kind, so that workers can claim its executions again.",
        ),
    ]
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let all = memory.cluster.paused_kinds.iter().map(|(kind, pause)| {
        let shown = wire::KindPause {
            kind: kind.to_string(),
            paused: Some(paused(pause)),
        };
        (kind.as_str(), shown)
    });
    page_of(&query, all)
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, true).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, false).await
}

async fn set_pause(api: Arc<Api>, call: Call, is_paused: bool) -> Result<Reply, Error> {
    let kind = kind_name(&call)?;
    let shown = || {
        let cluster = &api.state(&call).cluster;
        let shown = wire::KindPause {
            kind: kind.to_string(),
            paused: cluster.paused_kinds.get(&kind).map(paused),
        };
        Ok((shown, cluster.revision))
    };
    let scope = PauseScope::Kind(kind.clone());
    pauses::set_pause(&api, &call, scope, is_paused, shown).await
}

pub(super) fn kind_name(call: &Call) -> Result<Kind, Error> {
    Kind::new(call.part("kind"))
        .map_err(|why| Error::parameter("path:kind", format!("the name {why}")))
}
