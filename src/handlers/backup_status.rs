//! Reports the results of scheduled backups, for the status endpoint, the overview and metrics. Also lets an admin
//! request a backup, or confirm that backups or their uploads were turned off on purpose.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::expected_backups::are_expected;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::time::Timestamp;
use punctual_model::command::Command;
use punctual_model::command::admin::{ConfirmUploadsOff, ExpectBackups, RequestBackup};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{BackupStatus, Instant};

pub(super) fn route() -> Route {
    Route::new(
        "GET",
        "/v1/cluster/backup/status",
        "getBackupStatus",
        handler!(get, Small),
    )
    .summary(
        "cluster",
        "Shows the last good scheduled backup, the next one, and why the latest attempt failed.",
    )
    .reads()
    .scoped()
    .response::<BackupStatus>(
        200,
        "The status. It is empty for a token that is limited to some tenants or queues.",
    )
}

pub(super) fn write_routes() -> [Route; 3] {
    let write = |path, id, handler, summary| {
        Route::new("POST", path, id, handler)
            .summary("cluster", summary)
            .asks_leader()
            .response::<BackupStatus>(200, "The status, as the leader sees it.")
    };
    [
        write(
            "/v1/cluster/backup:request",
            "requestBackup",
            handler!(request, Small),
            "Makes the leader take a backup now and upload it, like a scheduled one. The response does not wait for \
             the backup.",
        )
        .errors(&[Code::BackupUnavailable]),
        write(
            "/v1/cluster/backup:confirm-off",
            "confirmBackupsOff",
            handler!(confirm_off, Small),
            "Confirms that scheduled backups were switched off on purpose, so that their absence is not reported as a \
             problem. If a scheduled backup runs later, the cluster expects backups again.",
        ),
        write(
            "/v1/cluster/backup:confirm-uploads-off",
            "confirmUploadsOff",
            handler!(confirm_uploads_off, Small),
            "Confirms that uploads of backups were switched off on purpose, so that their absence is not reported as a \
             problem. If a backup is uploaded later, the cluster expects uploads again.",
        ),
    ]
}

async fn request(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    if api.replica.memory().cluster.is_held() {
        let detail = "the cluster is held after a restore, and takes no backup before `punctual restore continue`; to \
                      download its state, run `punctual backup create DIR`";
        return Err(Error::new(Code::BackupUnavailable, detail));
    }
    if api.backup_schedule.get().is_none() {
        let detail = format!(
            "the leader, node {}, has no backup schedule; set [backup] on every node, or download a backup with \
             `punctual backup create DIR`",
            api.config.node
        );
        return Err(Error::new(Code::BackupUnavailable, detail));
    }
    submit(&api, &call, RequestBackup {}.into(), true).await
}

async fn confirm_off(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let command = ExpectBackups { is_expected: false }.into();
    submit(&api, &call, command, false).await
}

async fn confirm_uploads_off(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    submit(&api, &call, ConfirmUploadsOff {}.into(), true).await
}

async fn submit(
    api: &Arc<Api>,
    call: &Call,
    command: Command,
    stays_on: bool,
) -> Result<Reply, Error> {
    let context = api.write_context(call, None)?;
    let done = api.submit_or_fail(call, &context, command).await?;
    Ok(
        Reply::json(200, &status_of(api, stays_on && are_expected(api)))?
            .at_index(done.index)
            .replayed(done.is_replayed),
    )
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
    let requested_at = api.replica.memory().cluster.backup_requested_at;
    status.requested_at = requested_at.map(Into::into);
    // Backups are switched off, so omit the results of earlier backups, which would raise alerts.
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
        status.uploaded = last.is_uploaded;
        status.directory.clone_from(&last.directory);
    }
    let cluster = &state.cluster;
    let due = api.backup_schedule.get().and_then(|it| it.due_at(cluster));
    // `Timestamp::MIN` means that the first backup is due at once. Show it as the current time.
    let due = due.map(|at| {
        if at == Timestamp::MIN {
            cluster.corrections.shown(now)
        } else {
            at
        }
    });
    status.next_at = due.map(Instant);
    let failed = state.cluster.failed_backup.as_ref();
    status.error =
        failed.and_then(|it| Some(format!("on node {}: {}", it.node, it.error.as_ref()?)));
    status
}
