//! Implements the commands for the backups that the leader takes: `backup now` and `backup confirm-off`.

use std::time::Duration;

use tokio::time::Instant;

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_base::time::Millis;
use punctual_base::time::duration::rough;
use punctual_client::{Call, Client, Method};
use punctual_wire::BackupStatus;

/// How long `backup now` waits for the result. It equals the default of `backup.timeout`.
const WAIT_MAX: Duration = Duration::from_secs(2 * 3_600);
const POLL: Duration = Duration::from_millis(500);

pub(super) async fn take_now(client: &Client, output: &Output) -> Result<Code, Failure> {
    let mut answer = client.request_backup().await?;
    output.note("waiting for the backup; it continues if you interrupt this command");
    let deadline = Instant::now() + WAIT_MAX;
    while answer.value.requested_at.is_some() {
        if Instant::now() >= deadline {
            return Err(Failure::other(
                "the backup has no result after two hours; see `punctual status`",
            ));
        }
        tokio::time::sleep(POLL).await;
        let status = Call::new(Method::Get, "/v1/cluster/backup/status");
        answer = client.call::<BackupStatus>(status).await?;
    }
    if let Some(error) = &answer.value.error {
        return Err(Failure::other(format!("the backup failed {error}")));
    }
    if !answer.value.expected {
        return Err(Failure::other(
            "backups were switched off meanwhile; see `punctual status`",
        ));
    }
    output.response(&answer, |status| output.line(&last_backup(status)));
    Ok(Code::Ok)
}

pub(super) async fn confirm_off(
    client: &Client,
    only_uploads: bool,
    output: &Output,
) -> Result<Code, Failure> {
    if only_uploads {
        let answer = client.confirm_uploads_off().await?;
        output.response(&answer, |_| {
            output.line("uploads of backups are no longer expected")
        });
        return Ok(Code::Ok);
    }
    let answer = client.confirm_backups_off().await?;
    output.response(&answer, |status| {
        output.line("scheduled backups are no longer expected");
        if status.scheduled {
            output.note("warning: the leader still has a backup schedule, and its next backup makes them expected again; remove the schedule from every node");
        }
    });
    Ok(Code::Ok)
}

pub(crate) fn last_backup(backup: &BackupStatus) -> String {
    let (Some(name), Some(age), Some(node)) = (&backup.name, backup.age_ms, backup.node) else {
        return "last good backup: none yet".to_owned();
    };
    let upload = match backup.uploaded {
        Some(true) => ", uploaded",
        Some(false) => ", not uploaded",
        None => "",
    };
    let age = rough(Millis(age));
    format!("last good backup: {age} ago ({name}, on node {node}){upload}")
}
