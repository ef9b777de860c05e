//! Implements `punctual status`, which shows the problems that need attention and a summary of the last hour.

use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use super::rules_and_times::{format_time, millis};
use punctual_base::time::Millis;
use punctual_base::time::duration::rough;
use punctual_client::{Call, Client, Method};
use punctual_wire::{BackupStatus, Concern, ConcernObject};

pub(super) async fn run(client: &Client, output: &Output) -> Result<Code, Failure> {
    let answer = client.overview().await?;
    // An older server does not have this endpoint.
    let backup = Call::new(Method::Get, "/v1/cluster/backup/status");
    let backup = client.call_once::<BackupStatus>(backup).await.ok();
    output.response(&answer, |overview| {
        if overview.concerns.is_empty() {
            output.line("nothing needs attention");
        }
        for concern in &overview.concerns {
            output.line(&format!("{:6}  {}", concern.condition, concern.detail));
            output.line(&format!(
                "        punctual {}",
                suggested_command(concern, client.tenant())
            ));
        }
        if overview.more > 0 {
            output.line(&format!("and {} more", overview.more));
        }
        if let Some(backup) = backup.filter(|backup| backup.value.scheduled) {
            output.line(&last_backup(&backup.value));
        }
        if let Some(hour) = &overview.hour {
            output.line(&format!(
                "since {}: {} succeeded, {} failed, {} skipped; lateness p50 {}, p99 {}",
                format_time(hour.from),
                hour.succeeded,
                hour.failed,
                hour.skipped,
                millis(hour.lateness_p50_ms),
                millis(hour.lateness_p99_ms),
            ));
        }
    });
    Ok(Code::Ok)
}

fn last_backup(backup: &BackupStatus) -> String {
    match (&backup.name, backup.age_ms, backup.node) {
        (Some(name), Some(age), Some(node)) => format!(
            "last good backup: {} ago ({name}, on node {node})",
            rough(Millis(age))
        ),
        _ => "last good backup: none yet".to_owned(),
    }
}

/// Returns the CLI command that shows more about a problem.
fn suggested_command(concern: &Concern, own: &str) -> String {
    let words = match concern.object {
        ConcernObject::Cluster if concern.condition == "channel" => "channel get",
        ConcernObject::Cluster if concern.condition == "blocked" => "batch get",
        ConcernObject::Cluster if concern.condition == "host" => return "worker list".to_owned(),
        ConcernObject::Cluster => return "cluster status".to_owned(),
        ConcernObject::DeadLetters => "execution list --group",
        ConcernObject::Schedule => "schedule get",
        ConcernObject::Queue => "queue explain",
        ConcernObject::Operation => "operation get",
        ConcernObject::Resources => "drift list --sync",
        ConcernObject::Provider => return "provider list".to_owned(),
        ConcernObject::Plans if concern.condition == "unfinished" => "plans get",
        ConcernObject::Plans => return "plans list".to_owned(),
    };
    let other = concern.tenant.as_deref().filter(|tenant| *tenant != own);
    format!(
        "{words} {}{}",
        concern.id,
        other
            .map(|tenant| format!(" --tenant {tenant}"))
            .unwrap_or_default()
    )
}
