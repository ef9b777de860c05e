//! Defines the `--notify-*` flags and the arguments of `mute` and `unmute`, and converts them to requests.

use clap::Args;
use serde_json::json;

use crate::flags::request_body::Body;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use crate::suggestion::{self, option};
use punctual_base::time::{Millis, duration};
use punctual_client::{Answer, Call, Client, Method};
use punctual_wire::{Mute, MuteStatus, Notify, Span, Unmute, Warning};

const HEADING: &str = "Notifications";

/// The flags that choose which events cause notifications, and where those are sent.
#[derive(Debug, Args)]
pub(crate) struct NotifyArgs {
    /// Event to notify on: failed, recovered, attempt_failed, dead_lettered, succeeded or running_longer_than:1h. Schedules
    /// also have problem, skipped, paused_itself and not_succeeded_within:2h. Circuit breakers have
    /// brake_engaged and brake_released. Repeatable.
    #[arg(long, value_name = "EVENT", help_heading = HEADING)]
    notify_on: Vec<String>,
    /// Notify this channel (see `punctual channel`). Without --notify-on, it is notified of failures and recoveries. Repeatable.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    notify_channel: Vec<String>,
    /// Post notifications to this URL, such as a Slack incoming webhook. Without --notify-on, only permanent failures are
    /// posted.
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    notify_post: Option<String>,
    /// Fill in only this secret in the URL of --notify-post. Repeatable.
    #[arg(long, value_name = "NAME", requires = "notify_post", help_heading = HEADING)]
    notify_secret: Vec<String>,
    /// Send notifications to this queue, for your own worker to handle.
    #[arg(long, value_name = "QUEUE", help_heading = HEADING)]
    notify_queue: Option<String>,
    /// Notify only after N failures in a row: failed runs of a schedule, or failed attempts for attempt_failed. It also applies to
    /// `tenant notify --problems --recommended`.
    #[arg(long, value_name = "N", help_heading = HEADING)]
    notify_after_failures: Option<u32>,
}

impl NotifyArgs {
    pub(crate) fn apply_to(self, body: &mut Body) {
        let on = (!self.notify_on.is_empty()).then_some(self.notify_on);
        body.set_in("notify", "on", on);
        let channels = Some(self.notify_channel).filter(|all| !all.is_empty());
        body.set_in("notify", "channels", channels);
        let call = self
            .notify_post
            .map(|url| match self.notify_secret.is_empty() {
                true => json!({"url": url}),
                false => json!({"url": url, "secrets": self.notify_secret}),
            });
        body.set_in("notify", "http", call);
        body.set_in("notify", "queue", self.notify_queue);
        body.set_in("notify", "after_failures", self.notify_after_failures);
    }
}

/// Fetches the tenant's notification settings. Returns `None` if the request fails, as when the token may not read
/// them.
async fn tenant_settings(tenant: &str, client: &Client) -> Option<Notify> {
    let path = format!(
        "{}/notify",
        crate::flags::settings::path("/v1/tenants", tenant)
    );
    let call = Call::new(Method::Get, path);
    Some(client.call_once::<Notify>(call).await.ok()?.value)
}

/// Warns if a channel would get two messages for one failure: one from the schedule's notification `settings`, and one
/// from the tenant's `problems` event.
pub(crate) async fn warn_of_repeated_alerts(
    settings: &Notify,
    is_patch: bool,
    client: &Client,
    output: &Output,
) {
    let reports_failures = settings
        .events()
        .is_none_or(|all| all.iter().any(|it| is_failure(it)));
    if !reports_failures || settings.channels().next().is_none() {
        return;
    }
    let of_tenant = tenant_settings(client.tenant(), client)
        .await
        .unwrap_or_default();
    let covered: Vec<_> = settings
        .channels()
        .filter(|name| of_tenant.channels().any(|it| it == *name))
        .collect();
    if covered.is_empty() || !of_tenant.on.iter().flatten().any(|it| it == "problems") {
        return;
    }
    output.warning(&Warning {
        code: "repeated_alerts".to_owned(),
        detail: format!(
            "the tenant's alerts already go to {}, so one failure can send two messages there{}",
            covered.join(", "),
            advice(settings, &covered, is_patch).unwrap_or_default()
        ),
    });
}

/// Whether this notification event reports failures that the tenant's `problems` event reports too.
fn is_failure(event: &str) -> bool {
    ["failed", "dead_lettered", "problem"].contains(&event)
}

/// Returns advice on changing a schedule's `settings` so that no channel gets two alerts for one failure. `covered`
/// lists the channels that already get the tenant's alerts. Returns `None` if the schedule also has other destinations
/// and other events. All its destinations share one list of events, so any change would then stop a wanted message.
fn advice(settings: &Notify, covered: &[&str], is_patch: bool) -> Option<String> {
    let events = settings.events().unwrap_or_default();
    let has_other_events = events.iter().any(|it| !is_failure(it) && it != "recovered");
    let has_other_destinations =
        settings.channels().count() > covered.len() || settings.http.is_some();
    let channels = covered.iter().map(|it| option("--notify-channel", it));
    let on = |event: &String| option("--notify-on", event);
    // If the user is advised to remove the failure events, `--notify-after-failures` must go too. The server rejects
    // that flag when no remaining event uses it.
    let count = settings
        .after_failures()
        .filter(|count| *count > 1 && events.iter().all(|it| it != "attempt_failed"))
        .map(|it| option("--notify-after-failures", &it.to_string()));
    let flags: String = match (has_other_events, has_other_destinations) {
        (true, true) => return None,
        (true, false) => {
            let failures = events.iter().filter(|it| is_failure(it));
            failures.map(on).chain(count).collect()
        }
        (false, true) => channels.collect(),
        // Advise `--unset`: leaving out flags would not help, because `schedule set` keeps the existing settings.
        (false, false) if is_patch => {
            return Some("; remove the schedule's own with --unset notify".to_owned());
        }
        (false, false) => {
            let queue = settings.queue.as_deref().filter(|it| *it != "default");
            let queue = queue.map(|it| option("--notify-queue", it));
            // Do not list the default events as flags to remove: the server adds them, so the user may not have typed
            // them.
            let events = match events.is_empty() || events == ["failed", "recovered"] {
                true => " and any --notify-on".to_owned(),
                false => events.iter().map(on).collect(),
            };
            channels.chain(count).chain(queue).chain([events]).collect()
        }
    };
    Some(format!("; leave out{flags}"))
}

/// Prints a hint if neither these settings nor the tenant's would report a dead worker.
pub(crate) async fn hint_at_problems(
    settings: Option<&Notify>,
    tenant: &str,
    client: &Client,
    output: &Output,
) {
    let reports_waits = |it: &Notify| {
        let mut events = it.on.iter().flatten();
        events.any(|event| event.starts_with("problem") || event.starts_with("not_succeeded"))
    };
    let silent = settings.filter(|it| !reports_waits(it) && !output.is_json());
    let Some(channel) = silent.and_then(|it| it.channels().next()) else {
        return;
    };
    let of_tenant = tenant_settings(tenant, client).await.unwrap_or_default();
    if reports_waits(&of_tenant) {
        return;
    }
    let flags = match of_tenant.channels().next() {
        Some(_) => kept_flags(&of_tenant),
        None => option("--channel", channel),
    };
    let command = suggestion::in_cluster(&format!(
        "tenant notify {tenant}{flags} --problems --recommended --digest"
    ));
    output.note(&format!(
        "hint: these events do not report a dead worker; to hear of every problem: {command}"
    ));
}

/// Formats a tenant's current notification settings as command-line flags. A `tenant notify` command that the CLI
/// suggests must include them, because that command replaces all settings.
fn kept_flags(settings: &Notify) -> String {
    let mut events = settings.events().unwrap_or_default();
    let after_failures = settings.after_failures().filter(|count| *count > 1);
    // Drop the default events. The `problems` event covers them, so keeping them would report each
    // failure twice.
    if after_failures.is_none() && events == ["failed", "recovered"] {
        events.clear();
    }
    let channels = settings.channels().map(|it| option("--channel", it));
    channels
        .chain(events.iter().map(|it| option("--on", it)))
        .chain(after_failures.map(|it| option("--after-failures", &it.to_string())))
        .chain(
            settings
                .at_most_every
                .map(|it| option("--at-most-every", &it.to_string())),
        )
        .collect()
}

#[derive(Debug, Args)]
pub(crate) struct MuteArgs {
    /// Name of the schedule or channel.
    pub(crate) name: String,
    /// How long the mute lasts, such as 2h. At most 30d.
    #[arg(long = "for", visible_alias = "duration", value_name = "DURATION", value_parser = duration::parse)]
    duration: Millis,
    /// Reason, recorded in the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl MuteArgs {
    pub(crate) fn body(&self) -> Mute {
        let mut body = Mute::default();
        (body.duration, body.reason) = (Some(Span(self.duration)), self.reason.clone());
        body
    }
}

#[derive(Debug, Args)]
pub(crate) struct UnmuteArgs {
    /// Name of the schedule or channel.
    pub(crate) name: String,
    /// Reason, recorded in the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl UnmuteArgs {
    pub(crate) fn body(&self) -> Unmute {
        let mut body = Unmute::default();
        body.reason.clone_from(&self.reason);
        body
    }
}

pub(crate) fn show_mute(name: &str, answer: &Answer<MuteStatus>, output: &Output) {
    output.response(answer, |status| match status.muted_until {
        None => output.line(&format!("{name} is not muted")),
        until => output.line(&format!("{name} is muted until {}", format_time(until))),
    });
}
