//! Compares each channel's open alerts with the open problems, and decides which messages to send.
//!
//! Invariants:
//! 1. A channel hears only of its own tenant and, if it subscribes to them, of the problems that belong to no tenant.
//! 2. An alert stays open while its problem is listed, and while the list may be incomplete.

mod redelivery;

use std::collections::{BTreeMap, BTreeSet};

use punctual_api::Api;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::limits::CHANNEL_SOURCES;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::alert::{AlertAction, AlertChange, AlertMessage, AlertTopic, OpenAlert};
use punctual_model::channel::Channel;
use punctual_model::notification::{NoticeEvent, Notify};
use punctual_model::problem::ProblemCause;
use punctual_problems::{Finder, FoundProblem, NO_TENANT, NextStep, Subject, text};
use punctual_validate::convert::channel::channel_definition_out;
use punctual_validate::problem::Error;
use punctual_wire::ConcernObject as About;

const REMIND_EVERY: Millis = Millis::days(1);
/// An open alert is repeated at most this often because its problem got worse.
const UPDATE_EVERY: Millis = Millis::hours(1);
/// A reminder waits up to this long for a running job, whose outcome may change or end the problem.
const REMINDER_GRACE: Millis = Millis::hours(2);
/// A new leader needs this long to hear from all nodes and workers.
const LEARNING_TIME: Millis = Millis::minutes(2);
/// Memory of an open alert.
const ALERT_BYTES: u64 = 768;
/// A channel may have this many open alerts, however little memory there is.
const ALERTS_MIN: usize = 4;
/// Maximum length of a text in a message, in bytes.
const TEXT_MAX: usize = 900;
/// How many lines at the end of a log are searched for the cause of a failure.
const LINES_SEARCHED: u32 = 10;

/// Problems by id.
type Problems<'a> = BTreeMap<&'a str, &'a FoundProblem>;

/// One round of decisions.
pub(super) struct AlertReview<'a> {
    pub(super) api: &'a Api,
    pub(super) finder: &'a Finder<'a>,
    /// The problems whose acknowledgement has just ended.
    pub(super) reopened: BTreeSet<(TenantNo, &'a str)>,
    pub(super) flapping: &'a mut BTreeMap<(TenantNo, String), Timestamp>,
}

/// A channel that follows the list of problems.
struct Follower<'a> {
    channel: &'a Channel,
    settings: &'a Notify,
    problems: Problems<'a>,
    alerts_max: usize,
}

impl AlertReview<'_> {
    pub(super) fn changes(&mut self, all: &[FoundProblem]) -> Result<Vec<AlertChange>, Error> {
        let (api, now) = (self.api, self.finder.now);
        let by_tenant = self.by_tenant(all)?;
        let (keys, limits) = {
            let state = api.replica.memory();
            self.flapping.retain(|(tenant, _), at| {
                let settings = state.tenants.get(tenant).and_then(|it| it.notify.as_ref());
                settings.is_some_and(|it| now.since(*at) < it.at_most_every)
            });
            (
                Vec::from_iter(state.channels.keys().cloned()),
                state.cluster.state_limits,
            )
        };
        let affordable = limits.map_or(usize::MAX, |it| {
            width::to_usize(it.channel_bytes / ALERT_BYTES) / keys.len().max(1)
        });
        let mut changes = Vec::new();
        for key in keys {
            let Some((channel, settings)) = self.subscription(&key) else {
                continue;
            };
            let actions = match &settings {
                Some(settings) => {
                    let cluster = settings
                        .wants(NoticeEvent::ClusterProblems)
                        .then_some(NO_TENANT);
                    let owners = cluster.into_iter().chain([key.0]);
                    let problems = owners.filter_map(|it| by_tenant.get(&it)).flatten();
                    self.actions(&Follower {
                        channel: &channel,
                        settings,
                        problems: problems.map(|(id, it)| (*id, *it)).collect(),
                        alerts_max: affordable.clamp(ALERTS_MIN, CHANNEL_SOURCES.longest()),
                    })?
                }
                None => Vec::from_iter(
                    channel
                        .alerts
                        .keys()
                        .map(|id| (id.clone(), AlertAction::Forget)),
                ),
            };
            changes.extend(actions.into_iter().map(|(problem, action)| AlertChange {
                tenant: key.0,
                channel: key.1.clone(),
                expected: channel.alerts.get(&problem).map(|it| it.delivery.clone()),
                problem,
                action,
            }));
        }
        for closed in changes.iter().filter(|it| it.action == AlertAction::Close) {
            self.flapping
                .insert((closed.tenant, closed.problem.clone()), now);
        }
        Ok(changes)
    }

    /// Sorts the problems by who may hear of them.
    fn by_tenant<'p>(
        &self,
        all: &'p [FoundProblem],
    ) -> Result<BTreeMap<TenantNo, Problems<'p>>, Error> {
        let mut sorted = BTreeMap::<_, Problems<'_>>::new();
        for problem in all {
            let mut tenants = vec![problem.tenant];
            if problem.shown.object == About::Provider {
                let users =
                    punctual_control::concerns::tenants_of_provider(self.api, &problem.shown.name)?;
                let users = self
                    .finder
                    .tenants
                    .iter()
                    .filter(|(_, name)| users.contains(name.as_str()));
                tenants.extend(users.map(|(no, _)| *no));
            }
            for tenant in tenants {
                sorted
                    .entry(tenant)
                    .or_default()
                    .insert(&problem.shown.id, problem);
            }
        }
        Ok(sorted)
    }

    /// Copies a channel that may need changes now, with its settings if it follows problems.
    fn subscription(
        &self,
        key: &(TenantNo, punctual_base::ids::ChannelId),
    ) -> Option<(Channel, Option<Notify>)> {
        let state = self.api.replica.memory();
        let channel = state
            .channels
            .get(key)
            .filter(|it| it.muted_until <= Some(self.finder.now))?;
        let tenant = state
            .tenants
            .get(&key.0)
            .filter(|it| it.deletion.is_none())?;
        let settings = tenant.notify.as_deref();
        let settings =
            settings.filter(|it| it.wants(NoticeEvent::Problems) && it.channels.contains(&key.1));
        (settings.is_some() || !channel.alerts.is_empty())
            .then(|| (channel.clone(), settings.cloned()))
    }

    fn actions(&mut self, follower: &Follower<'_>) -> Result<Vec<(String, AlertAction)>, Error> {
        let Follower {
            channel, problems, ..
        } = follower;
        let summary_id = Subject::Summary.id();
        let mut free = follower.alerts_max.saturating_sub(channel.alerts.len());
        let mut actions = Vec::new();
        let mut unsent = Vec::new();
        for problem in problems.values() {
            let shown = &problem.shown;
            if let Some(seen_at) = self.flapping.get_mut(&(channel.tenant, shown.id.clone())) {
                *seen_at = self.finder.now;
            }
            let is_own_failure =
                problem.cause() == Some(ProblemCause::Channel) && shown.name == channel.id.as_str();
            if shown.pending
                || shown.acknowledged_by.is_some()
                || problem.is_muted
                || is_own_failure
            {
                continue;
            }
            match channel.alerts.get(&shown.id) {
                Some(alert) if self.is_repeated(follower, alert, problem) => {
                    actions.push(send(self.api, channel, problem))
                }
                Some(alert) if redelivery::can_retry_now(self.api, channel, alert)? => {
                    actions.push((shown.id.clone(), AlertAction::Retry));
                }
                Some(_) => {}
                None if free == 0 => unsent.push(*problem),
                None => {
                    free -= 1;
                    actions.push(send(self.api, channel, problem));
                }
            }
        }
        if !unsent.is_empty() {
            let summary = FoundProblem::summary(channel.tenant, &unsent);
            if channel
                .alerts
                .get(&summary_id)
                .is_none_or(|it| self.is_repeated(follower, it, &summary))
            {
                actions.push(send(self.api, channel, &summary));
            }
        }
        for (id, alert) in &channel.alerts {
            let is_listed =
                problems.contains_key(id.as_str()) || (*id == summary_id && !unsent.is_empty());
            if !is_listed && self.may_close(follower, id, alert)? {
                actions.push((id.clone(), redelivery::closing(self.api, channel, alert)));
            }
        }
        Ok(actions)
    }

    /// Whether the channel needs another message about a problem that it knows.
    fn is_repeated(
        &self,
        follower: &Follower<'_>,
        alert: &OpenAlert,
        problem: &FoundProblem,
    ) -> bool {
        let age = self.finder.now.since(alert.sent_at);
        let shown = &problem.shown;
        // One alert covers a whole queue, host or kind of resource, so it must not hide a new outage.
        let was_served = matches!(
            ProblemCause::from_word(&alert.topic.cause),
            Some(ProblemCause::Backlog | ProblemCause::Limit)
        );
        let is_worse = problem.worked_at > Some(alert.sent_at)
            || (was_served && problem.cause() == Some(ProblemCause::NoWorker))
            || (shown.object == About::Resources && shown.count > alert.topic.count);
        let is_reminded = follower.settings.wants(NoticeEvent::DailyReminder);
        let has_hung = alert.topic.cause == ProblemCause::Overlap.as_str()
            && problem.cause() == Some(ProblemCause::Hung);
        let awaits_outcome = follower.settings.wants(NoticeEvent::Recommended)
            && matches!(problem.next_step, NextStep::WaitForRun(..))
            && self.finder.now < alert.sent_at.plus(REMIND_EVERY).plus(REMINDER_GRACE);
        (is_worse && age >= UPDATE_EVERY)
            || has_hung
            || self.reopened.contains(&(problem.tenant, shown.id.as_str()))
            || (is_reminded && age >= REMIND_EVERY && !awaits_outcome)
            || redelivery::needs_new_delivery(self.api, follower.channel, alert, age)
    }

    /// Whether it is time to close an alert whose problem is not listed.
    fn may_close(
        &self,
        follower: &Follower<'_>,
        id: &str,
        alert: &OpenAlert,
    ) -> Result<bool, Error> {
        use ProblemCause::{Behind, Certificate, Compaction, Disk, Host, Memory, TooMany};
        let (tenant, now) = (follower.channel.tenant, self.finder.now);
        let cause = ProblemCause::from_word(&alert.topic.cause);
        // Without a recent scan, the state of a provider's jobs is unknown.
        let hides = |it: &&FoundProblem| {
            it.cause() == Some(TooMany)
                || (it.shown.object == About::Provider && is_of_resources(tenant, id, alert))
        };
        // A hung job that has become a dead letter has another problem now, but it has not recovered.
        let continues = |it: &&FoundProblem| {
            cause == Some(ProblemCause::Hung)
                && follower.settings.wants(NoticeEvent::Recommended)
                && it.shown.object == About::DeadLetters
                && it
                    .shown
                    .since
                    .is_some_and(|at| at.0.logged() >= alert.sent_at)
                && it.subject_if_hung().is_some_and(|hung| hung.id() == id)
        };
        if follower
            .problems
            .values()
            .any(|it| hides(it) || continues(it))
            || self.flapping.contains_key(&(tenant, id.to_owned()))
        {
            return Ok(false);
        }
        let reader = self.api.replica.read();
        let is_unknown = matches!(
            cause,
            Some(Behind | Certificate | Compaction | Disk | Host | Memory)
        ) && now.since(reader.cluster.took_office_at) < LEARNING_TIME;
        let schedule = alert
            .topic
            .schedule
            .as_ref()
            .map(|id| reader.schedule(tenant, id));
        let is_muted = schedule
            .transpose()?
            .flatten()
            .is_some_and(|it| it.1.muted_until > Some(now));
        Ok(!is_unknown && !is_muted)
    }
}

/// Whether the alert `id` is about managed resources. They are grouped by their condition, which is also the alert's cause.
fn is_of_resources(tenant: TenantNo, id: &str, alert: &OpenAlert) -> bool {
    let subject = |tenant| Subject::Object {
        tenant,
        object: About::Resources,
        name: alert.topic.cause.clone(),
        condition: alert.topic.cause.clone(),
    };
    subject(tenant).id() == id || subject(NO_TENANT).id() == id
}

/// The log lines that a title may quote, which are no more than the channel may receive.
fn log_of(api: &Api, channel: &Channel, problem: &FoundProblem) -> Option<String> {
    let job = match &problem.description.failed_host {
        Some(host) => host.job.clone(),
        None => ExecutionId::new(problem.shown.execution_id.as_deref()?).ok()?,
    };
    let allowed = channel_definition_out(&channel.definition, true).log_lines;
    let lines = allowed.map_or(LINES_SEARCHED, |it| it.min(LINES_SEARCHED));
    if lines == 0 {
        return None;
    }
    let reader = api.replica.read();
    reader
        .log_tail(channel.tenant, &job, None, width::to_usize(lines.into()))
        .ok()
}

fn send(api: &Api, channel: &Channel, problem: &FoundProblem) -> (String, AlertAction) {
    let shortened = |mut text: String| {
        text.truncate(text.floor_char_boundary(TEXT_MAX));
        text
    };
    let shown = &problem.shown;
    let has_title = api
        .replica
        .memory()
        .cluster
        .has(punctual_base::feature::RECOMMENDED_ALERTS);
    let log = log_of(api, channel, problem).unwrap_or_default();
    let message = AlertMessage {
        topic: AlertTopic {
            name: text::alert_name(problem),
            cause: shown.cause.clone(),
            count: shown.count,
            schedule: ScheduleId::new(&shown.name)
                .ok()
                .filter(|_| shown.object == About::Schedule),
        },
        detail: shortened(text::alert_detail(problem)),
        title: has_title.then(|| shortened(text::first_line(problem, &log))),
        next_step: shortened(shown.next_step.clone()),
        execution: shown
            .execution_id
            .as_deref()
            .and_then(|id| ExecutionId::new(id).ok()),
    };
    (shown.id.clone(), AlertAction::Send(message))
}
