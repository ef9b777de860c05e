//! Handles the endpoint that deletes a tenant. The deletion runs as a bulk operation.

use std::sync::Arc;

use super::operations::started_reply;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_api::{Api, actions};
use punctual_base::time::{Millis, duration};
use punctual_leader::bulk_steps::MatchCount;
use punctual_model::command::admin::{AdminCommand, DeleteTenant};
use punctual_validate::defaults;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{limits, v1};

pub(super) fn route() -> Route {
    const SUMMARY: &str = "Pauses and closes a tenant now, and deletes all its data after a hold period. Abort the operation to keep the tenant.";
    Route::new(
        "DELETE",
        "/v1/tenants/{tenant}",
        "deleteTenant",
        handler!(delete, Small),
    )
    .summary("tenants", SUMMARY)
    .writes()
    .conditional()
    .param(
        "hold",
        "string",
        "How long to wait before deleting any data. Default: one day.",
    )
    .response::<v1::Operation>(
        202,
        "The operation. A repeated request returns the same operation.",
    )
    .errors(&[
        Code::TenantNotFound,
        Code::Protected,
        Code::RevisionMismatch,
        Code::QuotaExceeded,
    ])
}

fn hold(text: &str) -> Result<Millis, Error> {
    let wrong = |detail: String| Error::parameter("query:hold", detail);
    let hold = duration::parse(text).map_err(|why| wrong(why.to_string()))?;
    let longest = Millis(limits::TENANT_HOLD_MS.max);
    match hold <= longest {
        true => Ok(hold),
        false => Err(wrong(format!(
            "may be {} at most",
            duration::format(longest)
        ))),
    }
}

async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let tenant = call.tenant()?;
    let object = format!("tenant {tenant}");
    let command = AdminCommand::DeleteTenant(DeleteTenant {
        tenant,
        hold: call
            .param("hold")?
            .map_or(Ok(defaults::TENANT_HOLD), hold)?,
        rate: u32::try_from(limits::OPERATION_RATE.max).unwrap_or(u32::MAX),
        expect: call.expect(None)?,
    });
    let purpose = api.write_context(&call, None)?;
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await?;
    Ok(Reply {
        status: 202,
        ..started_reply(&api, &call, &done, MatchCount::default())?
    })
}
