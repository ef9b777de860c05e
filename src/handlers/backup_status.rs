//! Reports the results of scheduled backups, for the status endpoint, the overview and metrics. Also lets an admin
//! confirm that they are off.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::expected_backups::are_expected;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::command::admin::ExpectBackups;
use punctual_validate::problem::Error;
use punctual_wire::BackupStatus;

pub(super) fn route() -> Route {
    Route::new(
        "GET",
        "/v1/cluster/backup/status",
        "getBackupStatus",
        handler!(get, Small),
    )
    .summary(
        "cluster",
        "Shows the last good scheduled backup, and why the latest attempt failed.",
    )
    .reads()
    .scoped()
    .response::<BackupStatus>(
        200,
        "The status. It is empty for a token that is limited to some tenants or queues.",
    )
}

pub(super) fn confirm_off_route() -> Route {
    Route::new(
        "POST",
        "/v1/cluster/backup:confirm-off",
        "confirmBackupsOff",
        handler!(confirm_off, Small),
    )
    .summary(
        "cluster",
        "Confirms that scheduled backups were switched off on purpose. The next scheduled backup makes them expected again.",
    )
    .asks_leader()
    .response::<BackupStatus>(200, "The status, as the leader sees it.")
}

async fn confirm_off(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let context = api.write_context(&call, None)?;
    let command = ExpectBackups { is_expected: false }.into();
    let done = api.submit_or_fail(&call, &context, command).await?;
    Ok(Reply::json(200, &status_of(&api, false))?
        .at_index(done.index)
        .replayed(done.is_replayed))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    match call.rights.is_unscoped() {
        true => Reply::json(200, &backup_status(&api)),
        false => Reply::json(200, &BackupStatus::default()),
    }
}

pub(crate) fn backup_status(api: &Api) -> BackupStatus {
    status_of(api, are_expected(api))
}

fn status_of(api: &Api, is_expected: bool) -> BackupStatus {
    let mut status = BackupStatus::default();
    status.scheduled = api.backup_schedule.get().is_some();
    status.expected = is_expected;
    // The old results of backups that were switched off must raise no alerts.
    if !status.scheduled && !status.expected {
        return status;
    }
    let now = api.leader.now();
    let state = api.replica.memory();
    if let Some(last) = &state.cluster.last_backup {
        status.succeeded_at = Some(last.started_at.into());
        status.age_ms = Some(now.since(last.started_at).0);
        status.node = Some(last.node);
        status.name = Some(last.name.clone());
    }
    let failed = state.cluster.failed_backup.as_ref();
    status.error =
        failed.and_then(|it| Some(format!("on node {}: {}", it.node, it.error.as_ref()?)));
    status
}
