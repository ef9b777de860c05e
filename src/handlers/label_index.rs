//! Handles the endpoints that set and show which labels a tenant indexes.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::actions::{self, unexpected};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::command::admin::AdminCommand;
use punctual_model::command::outcome::Outcome;
use punctual_model::label_index::{LabelState, PutIndexedLabels};
use punctual_validate::convert::label_name;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

const PATH: &str = "/v1/tenants/{tenant}/indexed-labels";

pub(super) fn routes() -> Vec<Route> {
    let put = "Sets the labels that are indexed for fast searches. Existing executions are indexed in the background.";
    vec![
        Route::new("PUT", PATH, "putIndexedLabels", handler!(put_labels, Small))
            .summary("tenants", put)
            .writes()
            .takes_force()
            .request::<wire::IndexedLabels>()
            .response::<wire::IndexedLabels>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::TenantNotFound, Code::QuotaReached]),
        Route::new("GET", PATH, "getIndexedLabels", handler!(get_labels, Small))
            .summary("tenants", "Shows the labels that a tenant indexes.")
            .reads()
            .response::<wire::IndexedLabels>(200, "The indexed labels.")
            .errors(&[Code::TenantNotFound]),
    ]
}

async fn put_labels(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::IndexedLabels = call.body()?;
    let tenant = call.tenant()?;
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let at = root.key("labels");
    issues.length(&at, body.labels.len(), &limits::INDEXED_LABELS);
    for (place, name) in body.labels.iter().enumerate() {
        label_name(&mut issues, &at.index(place), name);
    }
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let object = format!("tenant {tenant}");
    let labels = body.labels.into_iter().collect();
    let command = AdminCommand::PutIndexedLabels(PutIndexedLabels { tenant, labels });
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    Ok(Reply::json(200, &shown(&api, &call)?)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn get_labels(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &shown(&api, &call)?)
}

fn shown(api: &Api, call: &Call) -> Result<wire::IndexedLabels, Error> {
    let state = api.state(call);
    let row = state.tenants.get(&tenant_no(&state, &call.tenant()?)?);
    let mut shown = wire::IndexedLabels::default();
    let index = row.and_then(|row| row.label_index.as_ref());
    for (name, state) in index.into_iter().flat_map(|index| &index.labels) {
        if *state != LabelState::Dropping {
            shown.labels.push(name.clone());
        }
        if *state == LabelState::Building {
            shown.building.push(name.clone());
        }
    }
    Ok(shown)
}
