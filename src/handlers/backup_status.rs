//! Reports the results of scheduled backups, for the status endpoint, the overview and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use punctual_api::Api;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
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

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    match call.rights.is_unscoped() {
        true => Reply::json(200, &backup_status(&api)),
        false => Reply::json(200, &BackupStatus::default()),
    }
}

pub(crate) fn backup_status(api: &Api) -> BackupStatus {
    let mut status = BackupStatus::default();
    status.scheduled = api.expects_backups.load(Ordering::Relaxed);
    if !status.scheduled {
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
