//! Defines alerts: the messages with which a channel follows the list of problems.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use punctual_base::ids::{ChannelId, ExecutionId, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;

/// The queue of the jobs that deliver alerts. They have their own queue, because they must be able to report that
/// another one is paused or full.
pub const QUEUE: &str = "punctual.alerts";
/// The source of an alert's notification is this prefix and the problem's id.
pub const SOURCE_PREFIX: &str = "problem/";
/// The alert id of a "news" message. Such a message tells a notification channel about further jobs and errors of open
/// problems, which no earlier message to it mentioned. (An alert about one problem uses that problem's id.)
pub const NEWS: &str = "news";
/// The alert id of the daily digest.
pub const DIGEST: &str = "digest";

/// Whether the alert `id` is a bulletin, which is a message about several problems. No recovery message follows a
/// bulletin.
#[must_use]
pub fn is_bulletin(id: &str) -> bool {
    id == NEWS || id == DIGEST
}

/// The parts of a problem that a channel remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertTopic {
    /// Names the object in a message's title, such as `backup` or `queue mail`.
    pub name: String,
    pub cause: String,
    pub count: u64,
    /// The schedule, if the problem concerns only one.
    pub schedule: Option<ScheduleId>,
}

/// A problem that was sent to a channel, and has not been reported as ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAlert {
    pub topic: AlertTopic,
    /// When the latest message was created, on the replicated clock.
    pub sent_at: Timestamp,
    /// The job that delivers the latest message.
    pub delivery: ExecutionId,
    /// Whether that job ended without success.
    pub is_undelivered: bool,
}

/// A message about an open problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMessage {
    pub topic: AlertTopic,
    pub detail: String,
    pub next_step: String,
    /// The execution whose log the message includes.
    pub execution: Option<ExecutionId>,
    /// The first line, with the job, its host and its error.
    pub title: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertAction {
    /// Opens the alert, or repeats it.
    Send(AlertMessage),
    /// Reports that the problem has ended.
    Close,
    /// Removes the alert without a message, because the channel no longer follows problems.
    Forget,
    /// Ends the backoff of the alert's delivery, because the channel works again or was corrected.
    Retry,
}

/// A change that brings one channel in line with one problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertChange {
    pub tenant: TenantNo,
    pub channel: ChannelId,
    /// The problem's id.
    pub problem: String,
    /// The alert's delivery when the leader looked. If it differs now, the change is outdated.
    pub expected: Option<ExecutionId>,
    pub action: AlertAction,
}

/// Records that a notification channel has been told about an open problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeardProblem {
    /// The hashes of the problem's jobs and errors that the channel has already been notified of.
    pub marks: BTreeSet<u64>,
}

/// Stores or deletes a [`HeardProblem`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeardChange {
    pub tenant: TenantNo,
    pub channel: ChannelId,
    /// The problem's id.
    pub problem: String,
    pub heard: Option<HeardProblem>,
}
