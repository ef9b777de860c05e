//! Delivers notifications to channels. Each delivery is an execution of kind [`punctual_model::channel::KIND`], which
//! the node's built-in HTTP worker claims.
//!
//! Invariants:
//! 1. Each attempt reads the channel and the job's log from a state that is at least as new as the lease.
//! 2. Connections use the same address checks and the same secrets as HTTP jobs.
//! 3. Errors never contain a secret, key, password or URL path, because viewers can read them in `status`.
//! 4. Only notifications that the server created are sent, apart from the fixed text of a test.

mod alerts;
mod direct;
mod email;
mod job_details;
mod message;
mod service_formats;
mod webhook;

#[cfg(test)]
mod tests;

use std::sync::Weak;
use std::time::Duration;

use serde_json::{Value, json};

use alerts::AlertAttempt;
pub use direct::DirectAlert;
use message::{MessageSeverity, Notification, NotificationMessage};
use punctual_api::Api;
use punctual_base::address::split_port;
use punctual_base::ids::{ChannelId, ExecutionId, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_client::worker::http::{Delivery, HttpHandler};
use punctual_client::worker::{Outcome, Work};
use punctual_model::notification::{NoticeEvent, NotificationHistory, changes_state, is_healthy};
use punctual_validate::convert::channel::{self, MailServer, whole_secret};
use punctual_wire::{Cause, Channel, ChannelType, HttpCall, Lease, Span, Warning};

/// Time limit for one request or one email.
const TIMEOUT: Millis = Millis::secs(15);
/// The default number of lines from the job's log that a notification includes.
const LOG_LINES: u32 = 10;
/// How many times, and at what interval, a delivery checks whether this node has applied the Raft entry that granted
/// its lease.
const CATCH_UP: (u32, Duration) = (250, Duration::from_millis(20));
/// Pause between checks of whether the previous message is still being sent.
const ORDER_POLL: Duration = Duration::from_millis(20);
/// A replayed execution may itself be replayed. The search for the original follows at most this many replays.
const REPLAYS_MAX: usize = 32;
/// Minimum length of a string that is redacted from errors. Shorter strings would match ordinary words.
const CONCEALED_MIN: usize = 6;

/// Sends notifications from this node.
pub struct NotificationSender {
    /// A weak reference avoids a cycle: the API owns the worker, which owns this sender.
    pub api: Weak<Api>,
    /// The console's public URL, without a trailing slash.
    pub console_url: String,
}

/// The data that one delivery reads from the replicated state.
struct DeliveryContext {
    channel: Channel,
    log: String,
    job_details: Option<job_details::JobDetails>,
    /// Whether the tenant has chosen the recommended rules for alerts.
    is_recommended: bool,
    /// Whether a newer message about the same source, such as a schedule, has made this one outdated.
    is_superseded: bool,
    cluster_id: u64,
}

impl NotificationSender {
    pub async fn deliver(&self, handler: &HttpHandler, work: &Work) -> Outcome {
        let mut delivery = handler.delivery(&work.lease().tenant);
        let outcome = self.attempt(&mut delivery, work).await;
        // `Err(Success)` means that the message was skipped, so it is not counted in the metrics.
        if let Ok(outcome) | Err(outcome @ Outcome::Failure { .. }) = &outcome {
            self.count(outcome);
        }
        explained(outcome.unwrap_or_else(|early| early), &delivery)
    }

    /// Counts an attempt to send a notification in the node's metrics.
    pub fn count(&self, outcome: &Outcome) {
        match (self.api.upgrade(), outcome) {
            (Some(api), Outcome::Success { .. }) => api.metrics.count_notification(true),
            (Some(api), Outcome::Failure { .. }) => api.metrics.count_notification(false),
            _ => {}
        }
    }

    async fn attempt(&self, delivery: &mut Delivery<'_>, work: &Work) -> Result<Outcome, Outcome> {
        let lease = work.lease();
        let notification = work.payload::<Notification>();
        let notification = notification.map_err(|why| {
            invalid(format!(
                "the execution's payload is not a notification: {why}"
            ))
        })?;
        let api = self
            .api
            .upgrade()
            .ok_or_else(|| release_lease("the node is stopping"))?;
        Self::catch_up(&api, lease.fencing_token).await?;
        wait_for_previous(&api, lease, &notification).await;
        let Some(mut alert) = AlertAttempt::of(&api, work, &notification) else {
            let stored = Self::read(&api, lease, &notification)?;
            return self
                .transmit(delivery, work, &notification, stored, None)
                .await;
        };
        if alert.is_outdated {
            return Err(skipped());
        }
        let sent = match Self::read(&api, lease, &notification) {
            Ok(stored) => {
                self.transmit(
                    delivery,
                    work,
                    &notification,
                    stored,
                    Some(&mut alert.reached),
                )
                .await
            }
            Err(early) => Err(early),
        };
        sent.map(|it| alert.retried(it))
            .map_err(|it| alert.retried(it))
    }

    /// Formats the message for the channel's service, and sends it. `reached` is passed to [`email::send`].
    async fn transmit(
        &self,
        delivery: &mut Delivery<'_>,
        work: &Work,
        notification: &Notification,
        stored: DeliveryContext,
        reached: Option<&mut Vec<String>>,
    ) -> Result<Outcome, Outcome> {
        let lease = work.lease();
        let kind = ChannelType::of(&stored.channel);
        let kind = kind.ok_or_else(|| {
            Outcome::fail("Channel", "this node does not know the channel's type")
        })?;
        let channel = with_secrets(delivery, stored.channel).map_err(no_secret)?;
        let mut message = NotificationMessage::new(
            notification,
            &lease.tenant,
            &self.console_url,
            stored.log,
            &stored.job_details.unwrap_or_default(),
        );
        // Programs can match on the title of these types, as mail filters do, so it changes only on request.
        let is_matched = matches!(
            kind,
            ChannelType::Webhook | ChannelType::PagerDuty | ChannelType::Email
        );
        if stored.is_recommended || !is_matched {
            message.use_first_line();
        }
        let is_late = lease.attempt > 1 || lease.cause == Cause::Replay;
        let is_checked = is_late || kind == ChannelType::PagerDuty;
        if is_checked && stored.is_superseded {
            return Err(skipped());
        }
        let call = match kind {
            ChannelType::Email => {
                let id = format!("{:016x}-{}", stored.cluster_id, lease.execution_id);
                return email::send(delivery, &channel, &message, &id, reached).await;
            }
            ChannelType::PagerDuty => {
                // PagerDuty alerts nobody when an event is added to an incident that is already open. So give each
                // message about new problems a unique source, which makes PagerDuty open a new incident.
                let source = match notification.problem_id() {
                    Some(punctual_model::alert::NEWS) => {
                        format!("{}/{}", notification.source, lease.execution_id)
                    }
                    _ => notification.source.clone(),
                };
                let incident =
                    service_formats::dedup_key(stored.cluster_id, &lease.tenant, &source);
                let first = send(
                    delivery,
                    work,
                    service_formats::pagerduty(&channel, &message, &incident),
                )
                .await;
                if message.tone != MessageSeverity::Test
                    || !matches!(first, Outcome::Success { .. })
                {
                    return Ok(first);
                }
                // Resolve the test incident immediately, so that it does not stay open.
                let resolved = NotificationMessage {
                    tone: MessageSeverity::Good,
                    ..message
                };
                service_formats::pagerduty(&channel, &resolved, &incident)
            }
            ChannelType::Slack => service_formats::slack(&channel, &message),
            ChannelType::Discord => service_formats::discord(&channel, &message),
            ChannelType::Teams => service_formats::teams(&channel, &message),
            ChannelType::Ntfy => service_formats::ntfy(&channel, &message),
            ChannelType::Webhook => webhook::request(delivery, &channel, &message)?,
        };
        Ok(send(delivery, work, call).await)
    }

    /// Waits until this node has applied the Raft entry that granted the lease with fencing token `token`. A follower's
    /// worker can receive the lease before that.
    async fn catch_up(api: &Api, token: u64) -> Result<(), Outcome> {
        let (tries, pause) = CATCH_UP;
        for _ in 0..tries {
            let applied = {
                let state = api.replica.memory();
                let index = state.applied.position.map_or(0, |position| position.index);
                index.saturating_add(state.cluster.index_base)
            };
            if applied >= token {
                return Ok(());
            }
            tokio::time::sleep(pause).await;
        }
        Err(release_lease(
            "this node has not caught up with the leader yet",
        ))
    }

    fn read(
        api: &Api,
        lease: &Lease,
        notification: &Notification,
    ) -> Result<DeliveryContext, Outcome> {
        let origin = origin(api, lease);
        if origin.is_some_and(|cause| cause != Cause::Notification) && !notification.is_test() {
            return Err(invalid("only the server can create notifications; delete the schedule or job that uses this kind".to_owned()));
        }
        let reader = api.replica.read();
        let name = &notification.channel;
        let ids = TenantId::new(&lease.tenant)
            .ok()
            .zip(ChannelId::new(name).ok());
        let row = ids.and_then(|(tenant, id)| reader.channel(&tenant, &id));
        let row = row.ok_or_else(|| invalid(format!("the channel {name} does not exist")))?;
        let channel = channel::channel_definition_out(&row.definition, true);
        let lines = width::to_usize(channel.log_lines.unwrap_or(LOG_LINES).into());
        let job = notification.event.execution_id.as_deref();
        let job = job.and_then(|id| ExecutionId::new(id).ok());
        // Include a log only in notifications that Punctual created. Otherwise, anybody who may submit jobs could leak
        // any of the tenant's logs.
        let job = job.filter(|_| lines > 0 && origin == Some(Cause::Notification));
        let log = job.map(|id| reader.log_tail(row.tenant, &id, None, lines));
        let memory = row.sources.get(&notification.source);
        let known = memory.zip(NoticeEvent::from_word(&notification.event.event));
        let latest = row.latest.get(&notification.source);
        let overtaken = ExecutionId::new(&lease.execution_id)
            .ok()
            .filter(|id| lease.cause == Cause::Notification && latest.is_some_and(|it| it != id))
            .and_then(|id| reader.execution(row.tenant, &id).ok()?)
            .map(|own| own.execution().created_at);
        let is_superseded = match notification.problem_id() {
            Some(id) => {
                let is_closing = notification.event.event == NoticeEvent::Recovered.as_str();
                row.alerts.contains_key(id) == is_closing
            }
            None => known.is_some_and(|(memory, event)| is_superseded(event, overtaken, memory)),
        };
        let cluster_id = reader.cluster.original_id.unwrap_or(reader.cluster.id);
        let tenant = (origin == Some(Cause::Notification)).then_some(row.tenant);
        let settings = reader
            .tenants
            .get(&row.tenant)
            .and_then(|it| it.notify.as_ref());
        let is_recommended = settings
            .is_some_and(|it| it.wants(NoticeEvent::Recommended) && it.channels.contains(&row.id));
        drop(reader);
        let shows_response = lines > 0 && channel.response_body != Some(false);
        Ok(DeliveryContext {
            job_details: tenant
                .and_then(|no| job_details::describe(api, no, notification, shows_response)),
            channel,
            // If the log cannot be read, send the notification without it.
            log: log.and_then(Result::ok).unwrap_or_default(),
            is_superseded,
            cluster_id,
            is_recommended,
        })
    }
}

/// Whether a message would misstate the job's state if it were delivered late. `overtaken` is its creation time, if a newer
/// message exists.
fn is_superseded(
    event: NoticeEvent,
    overtaken: Option<Timestamp>,
    memory: &NotificationHistory,
) -> bool {
    let is_outdated = |created_at| match event {
        NoticeEvent::AttemptFailed | NoticeEvent::Problem | NoticeEvent::Recovered => true,
        // The other events each report their own run, and `at_most_every: 0s` promises to deliver them all. An alert is
        // outdated only if its incident has been resolved.
        _ if is_healthy(event) => false,
        _ => memory
            .iter()
            .any(|(other, told)| is_healthy(*other) && told.at >= Some(created_at)),
    };
    changes_state(memory, event) || overtaken.is_some_and(is_outdated)
}

fn tenant_of(api: &Api, lease: &Lease) -> Option<TenantNo> {
    let id = TenantId::new(&lease.tenant).ok()?;
    api.replica.memory().tenant_numbers.get(&id).copied()
}

/// Returns why the leased execution was created or, for a replay, why its original was. `None` if the original cannot
/// be found.
///
/// The job kind does not prove that Punctual created a notification: release 0.2.0 let users submit that kind, so the
/// store may have such jobs and schedules.
fn origin(api: &Api, lease: &Lease) -> Option<Cause> {
    if lease.cause != Cause::Replay {
        return Some(lease.cause);
    }
    let tenant = tenant_of(api, lease)?;
    let mut id = ExecutionId::new(&lease.execution_id).ok()?;
    for _ in 0..REPLAYS_MAX {
        let found = api.replica.read().execution(tenant, &id).ok()??;
        match &found.execution().replay_of {
            Some(earlier) => id = earlier.clone(),
            None => return Some(found.execution().cause),
        }
    }
    None
}

/// Waits while any node is sending the earlier message that this one reverses, such as the failure before a recovery.
/// This keeps the two in order.
async fn wait_for_previous(api: &Api, lease: &Lease, notification: &Notification) {
    let previous = notification
        .after
        .as_deref()
        .and_then(|id| ExecutionId::new(id).ok());
    let Some((tenant, id)) = tenant_of(api, lease).zip(previous) else {
        return;
    };
    let is_running = || api.replica.memory().lease(tenant, &id).is_some();
    let finished = async {
        while is_running() {
            tokio::time::sleep(ORDER_POLL).await;
        }
    };
    // Stop waiting after the delivery timeout. By then, the node that was sending the earlier message has probably
    // died.
    let _send_anyway = tokio::time::timeout(TIMEOUT.to_duration(), finished).await;
}

async fn send(delivery: &mut Delivery<'_>, work: &Work, call: HttpCall) -> Outcome {
    let timeout = Some(Span(TIMEOUT));
    delivery.send(work, &HttpCall { timeout, ..call }).await
}

fn skipped() -> Outcome {
    Outcome::success_with(&json!({"skipped": "a newer event replaced this one"}))
}

fn release_lease(reason: &str) -> Outcome {
    Outcome::Release {
        delay: Duration::ZERO,
        reason: reason.to_owned(),
    }
}

fn invalid(why: String) -> Outcome {
    Outcome::fail_for_good("Channel", why)
}

/// A missing secret is a retryable failure, because an operator can add it before the next attempt.
fn no_secret(why: String) -> Outcome {
    Outcome::fail("Secret", why)
}

/// Resolves the secret references that the request builder of HTTP jobs does not handle. Also registers the channel's
/// credentials for redaction from errors.
fn with_secrets(delivery: &mut Delivery<'_>, mut channel: Channel) -> Result<Channel, String> {
    let url = channel
        .url
        .as_mut()
        .filter(|url| whole_secret(url).is_some());
    for text in [url, channel.key.as_mut(), channel.password.as_mut()]
        .into_iter()
        .flatten()
    {
        *text = delivery.fill(text, str::to_owned)?;
    }
    let after_host = channel
        .url
        .as_deref()
        .and_then(|url| url.splitn(4, '/').nth(3));
    let parts = after_host
        .into_iter()
        .flat_map(|rest| rest.split(['/', '?', '&', '=']));
    let headers = channel.headers.iter().flatten();
    let headers = headers.filter(|(name, _)| !name.eq_ignore_ascii_case("content-type"));
    let words = headers.filter_map(|(_, value)| value.rsplit(' ').next());
    let credentials = [channel.key.as_deref(), channel.password.as_deref()]
        .into_iter()
        .flatten();
    for text in parts.chain(words).chain(credentials) {
        if text.len() >= CONCEALED_MIN {
            delivery.conceal(text);
        }
    }
    Ok(channel)
}

/// Adds the start of the service's response to a failure, because that usually names the cause.
fn explained(mut outcome: Outcome, delivery: &Delivery<'_>) -> Outcome {
    if let Outcome::Failure { error, .. } = &mut outcome {
        let details: Value = error.details.parse().unwrap_or_default();
        let mut text = delivery.hide(error.message.as_deref().unwrap_or_default());
        if let Some(response) = job_details::response_start(&details) {
            text = format!("{text}: {response}");
        }
        error.message = Some(text);
    }
    outcome
}

/// Resolves the channel's host, and returns a warning if this node is not allowed to connect to any of the host's
/// addresses. Nothing is sent to the channel.
pub async fn check_address(
    handler: &HttpHandler,
    tenant: &str,
    channel: &Channel,
) -> Option<Warning> {
    let mut delivery = handler.delivery(tenant);
    let url = service_formats::url(&with_secrets(&mut delivery, channel.clone()).ok()?);
    let authority = url.split(['/', '?', '#']).nth(2)?;
    let host = split_port(authority).map_or(authority, |(host, _)| host);
    let Err(Outcome::Failure { error, .. }) = delivery.resolve(host, 0).await else {
        return None;
    };
    Some(Warning {
        code: "undeliverable".to_owned(),
        detail: delivery.hide(&error.message?),
    })
}

/// Returns warnings if this node could not deliver to the channel. It sends nothing and makes no DNS lookup.
pub fn check(handler: &HttpHandler, tenant: &str, channel: &Channel) -> Vec<Warning> {
    let warning = |code: &str, why: &str| Warning {
        code: code.to_owned(),
        detail: format!("the notification cannot be delivered: {why}"),
    };
    let mut delivery = handler.delivery(tenant);
    let template = channel.body.as_ref().map_or("", |body| body.text());
    let filled = delivery.fill(template, str::to_owned);
    let channel = match filled.and_then(|_| with_secrets(&mut delivery, channel.clone())) {
        Ok(channel) => channel,
        Err(why) => return vec![warning("secret_missing", &why)],
    };
    if ChannelType::of(&channel) == Some(ChannelType::Email) {
        let server = MailServer::parse(channel.url.as_deref().unwrap_or_default());
        let server = server.map_err(|why| format!("url {why}"));
        let checked = server.and_then(|server| delivery.check_host(&server.host));
        return Vec::from_iter(checked.err().map(|why| warning("undeliverable", &why)));
    }
    let call = HttpCall {
        url: Some(service_formats::url(&channel)),
        headers: channel.headers,
        sign: channel.sign,
        ..HttpCall::default()
    };
    delivery.check(&call)
}
