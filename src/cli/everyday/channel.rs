//! Implements `punctual channel`, which manages notification channels, and the `notify` subcommands of `tenant` and
//! `queue`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::display::field_diff;
use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::http_job::header;
use crate::flags::notify::{MuteArgs, UnmuteArgs, show_mute};
use crate::flags::request_body::Body;
use crate::flags::rules_and_times::format_time;
use crate::flags::settings::{self, SettingsUpdate};
use crate::output::Output;
use punctual_client::{Call, Client, Method};
use punctual_wire::{Channel, ChannelType, Json, Notify};

/// The subcommands of `punctual channel`.
#[derive(Debug, Subcommand)]
pub(crate) enum ChannelCommand {
    /// Create or replace a channel.
    Put(Box<PutChannelArgs>),
    /// Send a test message and wait for the result.
    Test(ChannelNameArg),
    /// Show a channel and the result of its last delivery.
    Get(ChannelNameArg),
    /// List channels.
    List(PageArgs),
    /// Hold back a channel's notifications for a time. Jobs keep running.
    Mute(MuteArgs),
    /// End a channel's mute early.
    Unmute(UnmuteArgs),
    /// Delete a channel.
    Delete(ChannelNameArg),
}

#[derive(Debug, Args)]
pub(crate) struct ChannelNameArg {
    /// Channel name.
    channel: String,
}

#[derive(Debug, Args)]
pub(crate) struct PutChannelArgs {
    /// Channel name.
    channel: String,
    /// The service that receives the messages.
    #[arg(long = "type", value_name = "TYPE", value_parser = ChannelType::ALL.map(|(_, word)| word), required_unless_present = "file")]
    kind: Option<String>,
    /// The webhook URL or ntfy topic URL. For email, the mail server: smtps://HOST (TLS), smtp://HOST (STARTTLS) or
    /// smtp+insecure://HOST. '${NAME}' reads the URL, or a part of its path, from a secret.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// The PagerDuty integration key, or an ntfy access token. Can be '${NAME}'.
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// How many of the job's last log lines a message includes (default: 10).
    #[arg(long, value_name = "N")]
    log_lines: Option<u32>,
    /// Do not quote the response body of a failed HTTP job.
    #[arg(long)]
    no_response_body: bool,
    /// Read the channel from a JSON file. `-` is standard input. Flags override the file.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Check the channel without saving it.
    #[arg(long)]
    dry_run: bool,
    /// The sender's address.
    #[arg(long, value_name = "ADDRESS", help_heading = "Email")]
    from: Option<String>,
    /// A recipient's address. Repeatable.
    #[arg(long, value_name = "ADDRESS", help_heading = "Email")]
    to: Vec<String>,
    /// The user name on the mail server.
    #[arg(long, value_name = "NAME", help_heading = "Email")]
    username: Option<String>,
    /// The password on the mail server. Use '${NAME}' to read it from a secret.
    #[arg(long, value_name = "PASSWORD", help_heading = "Email")]
    password: Option<String>,
    /// A template for the body: JSON, or any text. {{title}}, {{text}}, {{event}}, {{name}}, {{tenant}}, {{execution_id}},
    /// {{error}}, {{log}}, {{link}}, {{at}}, {{problem_id}} and {{cause}} are replaced. In JSON, put them inside strings.
    #[arg(long, value_name = "TEMPLATE", help_heading = "Webhook")]
    body: Option<String>,
    /// Request header. In 'authorization: Bearer ${api_key}', ${api_key} names a secret. Repeatable.
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = header, help_heading = "Webhook")]
    headers: Vec<(String, String)>,
    /// Sign the request (Standard Webhooks) with the secret of this name.
    #[arg(long, value_name = "SECRET", help_heading = "Webhook")]
    sign: Option<String>,
}

pub(crate) async fn run(
    verb: ChannelCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        ChannelCommand::Put(put) => {
            let (name, dry_run) = (put.channel.clone(), put.dry_run);
            let answer = client
                .put_channel(&name, &put.into_body()?, dry_run)
                .await?;
            output.response(&answer, |it| {
                field_diff::headline(answer.outcome.as_deref(), &name, dry_run, output);
                warn(it, output);
            });
        }
        ChannelCommand::Test(ChannelNameArg { channel }) => {
            let answer = client.test_channel(&channel).await?;
            output.response(&answer, |result| match &result.error {
                None => output.line(&format!("delivered a test message to {channel}")),
                Some(error) => output.line(&format!("could not deliver to {channel}: {error}")),
            });
            if !answer.value.delivered {
                return Ok(Code::Unsuccessful);
            }
        }
        ChannelCommand::Get(which) => {
            let answer = client.get_channel(&which.channel).await?;
            output.response(&answer, |it| {
                let mut facts = facts(it);
                facts.retain(|(_, value)| !value.is_empty());
                output.record(&facts);
                warn(it, output);
            });
        }
        ChannelCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_channels(Some(size), cursor.as_deref()).await
            };
            let headings = ["CHANNEL", "TYPE", "STATE", "LAST DELIVERY", "ERROR"];
            let row = |it: &Channel| {
                facts(it)
                    .into_iter()
                    .take(headings.len())
                    .map(|(_, value)| value)
                    .collect()
            };
            paging::list(&page, output, &headings, fetch, row).await?;
        }
        ChannelCommand::Mute(args) => {
            let answer = client.mute_channel(&args.name, &args.body()).await?;
            show_mute(&args.name, &answer, output);
        }
        ChannelCommand::Unmute(args) => {
            let answer = client.unmute_channel(&args.name, &args.body()).await?;
            show_mute(&args.name, &answer, output);
        }
        ChannelCommand::Delete(ChannelNameArg { channel }) => {
            let answer = client.delete_channel(&channel).await?;
            output.response(&answer, |_| output.line(&format!("deleted {channel}")));
        }
    }
    Ok(Code::Ok)
}

impl PutChannelArgs {
    fn into_body(self) -> Result<Body, Failure> {
        let mut body = Body::from_file(self.file.as_deref())?;
        body.set("type", self.kind);
        body.set("url", self.url);
        body.set("key", self.key);
        body.set("log_lines", self.log_lines);
        body.set("response_body", self.no_response_body.then_some(false));
        body.set("from", self.from);
        body.set("to", Some(self.to).filter(|to| !to.is_empty()));
        body.set("username", self.username);
        body.set("password", self.password);
        body.set("sign", self.sign);
        body.add_pairs("headers", &self.headers);
        match self.body.map(|text| (Json::from_text(text.clone()), text)) {
            Some((Ok(json), _)) => body.set_json("body", Some(json)),
            // Reject a template that looks like broken JSON, because as plain text its values would not be escaped.
            Some((Err(why), text))
                if text
                    .trim_start()
                    .trim_start_matches(['{', ' ', '\n'])
                    .starts_with('"') =>
            {
                return Err(Failure::usage(format!(
                    "--body is not valid JSON ({why}); put each placeholder inside a string, as in {{\"text\": \"{{{{title}}}}\"}}"
                )));
            }
            other => body.set("body", other.map(|(_, text)| text)),
        }
        Ok(body)
    }
}

fn warn(channel: &Channel, output: &Output) {
    for warning in channel.status.iter().flat_map(|status| &status.warnings) {
        output.warning(warning);
    }
}

/// Returns a channel's fields for display, starting with the columns of `channel list`. Keys, passwords and header
/// values are shown only with `--output json`.
fn facts(it: &Channel) -> Vec<(&'static str, String)> {
    let status = it.status.clone().unwrap_or_default();
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let mut state = match (status.failing_since, status.delivered_at) {
        (Some(_), _) => format!("failing since {}", format_time(status.failing_since)),
        (None, Some(_)) => "ok".to_owned(),
        (None, None) => "unused".to_owned(),
    };
    if status.muted_until.is_some() {
        state += &format!(", muted until {}", format_time(status.muted_until));
    }
    vec![
        ("channel", text(&it.channel)),
        ("type", text(&it.kind)),
        ("state", state),
        ("last delivery", format_time(status.delivered_at)),
        ("error", text(&status.error)),
        ("url", text(&it.url)),
        ("from", text(&it.from)),
        ("to", it.to.clone().unwrap_or_default().join(", ")),
        ("username", text(&it.username)),
        ("body", it.body.as_ref().map_or("", Json::text).to_owned()),
        ("log lines", text(&it.log_lines.map(|n| n.to_string()))),
        (
            "response body",
            text(&it.response_body.map(|is_sent| is_sent.to_string())),
        ),
    ]
}

/// Arguments of `tenant notify` and `queue notify`. Without flags, they show the current settings.
#[derive(Debug, Args)]
pub(crate) struct SubscribeArgs {
    /// Name of the tenant or queue.
    name: String,
    /// A channel to notify. Repeatable. The channels replace the current ones.
    #[arg(long = "channel", value_name = "NAME")]
    channels: Vec<String>,
    /// Send one message when a problem opens, and one when it closes. This covers all that `status` lists for a tenant.
    #[arg(long, requires = "channels")]
    problems: bool,
    /// Also send the cluster's problems: nodes, disks, certificates and backups. Needs an operator token for all tenants.
    #[arg(long, requires = "problems")]
    cluster: bool,
    /// Repeat each unacknowledged problem once a day.
    #[arg(long, requires = "problems")]
    remind: bool,
    /// Send one message a day that lists the unacknowledged problems, instead of a reminder for each.
    #[arg(long, requires = "problems")]
    digest: bool,
    /// Use the recommended rules: respect each schedule's timeouts and --notify-after-failures, ignore short reboots and runs
    /// of another command, report schedules that are paused for a week, jobs that are given back for a day and deadlines, and
    /// remind daily.
    #[arg(long, requires = "problems")]
    recommended: bool,
    /// Event to notify on: failed, recovered, problem, attempt_failed, dead_lettered, succeeded, skipped, paused_itself or
    /// running_longer_than:1h (default without --problems: failed and recovered). Repeatable.
    #[arg(long, value_name = "EVENT", requires = "channels")]
    on: Vec<String>,
    /// Minimum time between two messages about the same job and event (default: 5m).
    #[arg(long, value_name = "DURATION", requires = "channels")]
    at_most_every: Option<String>,
    /// Notify only after N failures in a row: failed runs of a schedule, or failed attempts for attempt_failed.
    #[arg(long, value_name = "N", requires = "channels")]
    after_failures: Option<u32>,
    /// Stop notifying.
    #[arg(long, conflicts_with = "channels")]
    off: bool,
    /// Show what would change without changing it.
    #[arg(long)]
    dry_run: bool,
}

impl SubscribeArgs {
    /// Shows or changes the notification settings of a tenant or queue. `collection` is `/v1/tenants` or `/v1/queues`.
    pub(crate) async fn run(
        self,
        collection: &str,
        client: &Client,
        output: &Output,
    ) -> Result<(), Failure> {
        let path = format!("{}/notify", settings::path(collection, &self.name));
        if self.channels.is_empty() && !self.off {
            let answer = client.call::<Notify>(Call::new(Method::Get, path)).await?;
            output.response(&answer, |it| match it.events() {
                None => output.line(&format!("{} has no notification channels", self.name)),
                Some(events) => output.record(&[
                    ("channels", it.channels().collect::<Vec<_>>().join(", ")),
                    ("on", events.join(", ")),
                    (
                        "after failures",
                        it.after_failures().unwrap_or(1).to_string(),
                    ),
                    (
                        "at most every",
                        it.at_most_every
                            .map(|span| span.to_string())
                            .unwrap_or_default(),
                    ),
                ]),
            });
            return Ok(());
        }
        let mut body = Body::default();
        if self.problems && collection != "/v1/tenants" {
            return Err(Failure::usage(
                "only a tenant can follow problems; use `punctual tenant notify`",
            ));
        }
        let options = [
            (self.problems, "problems"),
            (self.cluster, "cluster_problems"),
            (self.remind, "daily_reminder"),
            (self.recommended, "recommended"),
            (self.digest, "daily_digest"),
        ];
        let mut on = self.on;
        on.extend(options.iter().filter(|it| it.0).map(|it| it.1.to_owned()));
        body.set(
            "channels",
            Some(self.channels).filter(|all| !all.is_empty()),
        );
        body.set("on", Some(on).filter(|all| !all.is_empty()));
        body.set("at_most_every", self.at_most_every);
        body.set("after_failures", self.after_failures);
        let write = SettingsUpdate {
            path,
            name: &self.name,
            if_revision: None,
            dry_run: self.dry_run,
        };
        let saved = write.put::<Notify>(&body, client, output).await?;
        let tenant = if collection == "/v1/tenants" {
            &self.name
        } else {
            client.tenant()
        };
        crate::flags::notify::hint_at_problems(Some(&saved.value), tenant, client, output).await;
        Ok(())
    }
}
