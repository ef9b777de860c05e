//! Implements `cron --notify` with a channel that every schedule of the crontab subscribes to.

use std::time::Duration;

use axum::http::Uri;
use serde_json::{Value, json};

use super::CronArgs;
use punctual_client::{Client, Error, ExecutionFilter};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// How long a shutdown waits for undelivered notifications.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn put_channel(
    args: &CronArgs,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let Some(url) = args.notify_url() else {
        return Ok(());
    };
    let channel = json!({"type": channel_type(url), "url": url});
    let saved = client.put_channel(&args.group(), &channel, false).await;
    let saved = saved.map_err(|mut error| {
        if let Error::Problem(problem) = &mut error {
            problem
                .detail
                .insert_str(0, "cannot create the channel for --notify: ");
        }
        error
    })?;
    for warning in saved
        .value
        .status
        .iter()
        .flat_map(|status| &status.warnings)
    {
        output.note(&format!("warning: --notify: {}", warning.detail));
    }
    Ok(())
}

fn channel_type(url: &str) -> &'static str {
    const SERVICES: [(&str, &str); 6] = [
        (".hooks.slack.com", "slack"),
        (".discord.com", "discord"),
        (".discordapp.com", "discord"),
        (".logic.azure.com", "teams"),
        (".api.powerplatform.com", "teams"),
        (".ntfy.sh", "ntfy"),
    ];
    let url: Uri = url.parse().unwrap_or_default();
    let host = format!(".{}", url.host().unwrap_or_default().to_ascii_lowercase());
    let service = SERVICES.iter().find(|(domain, _)| host.ends_with(domain));
    service.map_or("webhook", |(_, kind)| kind)
}

/// Adds the channel to a schedule, or removes it if `--notify` is no longer given. Other destinations stay.
pub(super) fn subscribe(schedule: &mut Value, args: &CronArgs) {
    let own = json!(args.group());
    let notify = &schedule["notify"];
    let mut channels = notify["channels"].as_array().cloned().unwrap_or_default();
    match (channels.contains(&own), args.notify_url()) {
        (false, Some(_)) => channels.push(own),
        (true, None) => channels.retain(|name| *name != own),
        _ => return,
    }
    if channels.is_empty() && notify["http"].is_null() && notify["kind"].is_null() {
        schedule["notify"] = Value::Null;
    } else {
        schedule["notify"]["channels"] = json!(channels);
    }
}

/// Lets the embedded node deliver the notifications about the last runs.
pub(super) async fn flush(client: &Client) {
    let mut filter = ExecutionFilter::default();
    filter.list.kind = Some(punctual_model::channel::KIND.into());
    filter.list.state = Some("ready,leased".into());
    let delivered = async {
        while client
            .v1()
            .list_executions(&filter)
            .await
            .is_ok_and(|page| !page.value.items.is_empty())
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let _sent_after_a_restart = tokio::time::timeout(FLUSH_TIMEOUT, delivered).await;
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_host_selects_the_message_format() {
        for (url, kind) in [
            ("https://hooks.slack.com/services/T/B/X", "slack"),
            ("https://a.westus.logic.azure.com:443/workflows", "teams"),
            ("https://example.com/discord.com", "webhook"),
        ] {
            assert_eq!(super::channel_type(url), kind);
        }
    }
}
