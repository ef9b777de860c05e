//! Builds the content of a notification, independently of the service that displays it.
//!
//! Invariant: the text fields of a [`NotificationMessage`] are unescaped, and have no control characters except line
//! breaks and tabs. Every field except `link` may come from a job, so each service's format must escape it.

use serde::Deserialize;

use super::job_details::JobDetails;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use punctual_base::http_job::KIND as HTTP_KIND;
use punctual_problems::stored_error::essence;

/// Maximum length of a title with an error, in bytes.
const TITLE_MAX: usize = 250;

/// The payload of a notification's execution, as the state machine writes it.
#[derive(Debug, Deserialize)]
pub(super) struct Notification {
    pub(super) channel: String,
    /// What the notification is about: `schedule/NAME`, `kind/NAME`, `http/HOST`, `problem/ID`, `brake/SCOPE` (a
    /// circuit breaker) or `test`.
    pub(super) source: String,
    /// The execution id of the earlier notification that this one reverses, such as the failure before a recovery. That
    /// one must be sent first.
    pub(super) after: Option<String>,
    pub(super) event: Event,
}

impl Notification {
    /// The problem's id, if this is an alert of a channel that follows the list of problems.
    pub(super) fn problem_id(&self) -> Option<&str> {
        self.source
            .strip_prefix(punctual_model::alert::SOURCE_PREFIX)
    }

    /// Whether this is the message of a channel test, which says nothing about any job.
    pub(super) fn is_test(&self) -> bool {
        self.source == "test" && self.event.event == "test" && self.event.error.is_none()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Event {
    pub(super) event: String,
    /// A sentence that describes the event, with `&`, `<` and `>` escaped.
    text: String,
    at: String,
    pub(super) schedule_id: Option<String>,
    pub(super) execution_id: Option<String>,
    attempts: Option<u32>,
    reason: Option<String>,
    error: Option<String>,
    left_out: u64,
    /// In an alert, the object that has the problem.
    name: Option<String>,
    next_step: Option<String>,
    /// In an alert, the first line.
    pub(super) title: Option<String>,
    /// Whether the channel has been told of the problem before.
    repeated: bool,
}

impl Event {
    /// Whether another attempt follows. Only a finished execution has a `reason`.
    fn will_retry(&self) -> bool {
        self.event == "attempt_failed" && self.reason.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageSeverity {
    Bad,
    Good,
    Test,
}

#[derive(Debug)]
pub(super) struct NotificationMessage {
    pub(super) event: String,
    pub(super) tone: MessageSeverity,
    pub(super) tenant: String,
    /// The schedule's name or, for a job without a schedule, its kind.
    pub(super) name: String,
    /// One line, such as `billing/invoices failed`.
    pub(super) title: String,
    /// A title that also has the host and the error.
    pub(super) first_line: String,
    /// Whether `title` is that line.
    pub(super) has_error_in_title: bool,
    /// One line of details.
    pub(super) text: String,
    pub(super) execution_id: String,
    pub(super) error: String,
    pub(super) log: String,
    /// URL of the console page with the details.
    pub(super) link: String,
    /// Time of the event, in RFC 3339.
    pub(super) at: String,
    /// In an alert, the problem's id and cause.
    pub(super) problem: Option<(String, String)>,
}

impl NotificationMessage {
    pub(super) fn new(
        notification: &Notification,
        tenant: &str,
        console: &str,
        log: String,
        job: &JobDetails,
    ) -> Self {
        let event = &notification.event;
        let (group, name) = notification.source.split_once('/').unwrap_or_default();
        let name = event.name.as_deref().unwrap_or(name);
        let (tone, happened) = match event.event.as_str() {
            "test" => (MessageSeverity::Test, ""),
            "succeeded" => (MessageSeverity::Good, "succeeded"),
            "recovered" => (MessageSeverity::Good, "recovered"),
            "brake_released" => (MessageSeverity::Good, "was released"),
            "brake_engaged" => (MessageSeverity::Bad, "has engaged"),
            "problem" if event.repeated => (MessageSeverity::Bad, "still needs attention"),
            "problem" => (MessageSeverity::Bad, "needs attention"),
            "attempt_failed" if event.will_retry() => (MessageSeverity::Bad, "failed an attempt"),
            "skipped" => (MessageSeverity::Bad, "skipped runs"),
            "paused_itself" => (MessageSeverity::Bad, "paused itself"),
            "not_succeeded" => (MessageSeverity::Bad, "has not succeeded in time"),
            "running_longer_than" => (MessageSeverity::Bad, "is running too long"),
            _ => (MessageSeverity::Bad, "failed"),
        };
        let title = |name: &str| match (tone, group, tenant) {
            (MessageSeverity::Test, ..) => format!("Test of the channel {}", notification.channel),
            (_, "brake", _) => format!("The circuit breaker of {name} {happened}"),
            (_, "http", "default") => format!("{HTTP_KIND} {happened} for {name}"),
            (_, "http", _) => format!("{tenant}/{HTTP_KIND} {happened} for {name}"),
            (.., "default") => format!("{name} {happened}"),
            _ => format!("{tenant}/{name} {happened}"),
        };
        let located = title(
            &job.host
                .as_ref()
                .map_or_else(|| name.to_owned(), |host| format!("{name} on {host}")),
        );
        let mut first_line = match (&event.title, &event.error) {
            (Some(own), _) if tenant == "default" => own.clone(),
            (Some(own), _) => format!("{tenant}: {own}"),
            (None, Some(error)) => format!("{located}: {}", essence(error)),
            (None, None) => located,
        };
        if let Some(program) = &job.other_program {
            first_line += &format!(" (a manual run of {program}, not its own command)");
        }
        if let Some(alert) = &job.closed_alert {
            first_line += &format!(" (was: {alert})");
        }
        if event.repeated && event.title.is_some() {
            first_line += " (still open)";
        }
        let page = match (&event.execution_id, &event.schedule_id) {
            (Some(id), _) => format!("/t/{tenant}/executions/{}", encoded(id)),
            (None, Some(id)) => format!("/t/{tenant}/schedules/{}", encoded(id)),
            _ if tone == MessageSeverity::Test => format!("/t/{tenant}/channels"),
            _ if notification.problem_id().is_some() => "/problems".to_owned(),
            _ => "/".to_owned(),
        };
        Self {
            event: line(&event.event),
            tone,
            tenant: tenant.to_owned(),
            name: line(if group == "http" { HTTP_KIND } else { name }),
            title: line(&title(name)),
            first_line: head(&line(&first_line), TITLE_MAX),
            has_error_in_title: false,
            text: line(format!("{} {}", details(event, tone), job.sentence).trim_end()),
            execution_id: line(event.execution_id.as_deref().unwrap_or_default()),
            error: line(event.error.as_deref().unwrap_or_default()),
            log,
            link: format!("{console}{page}"),
            at: line(&event.at),
            problem: notification
                .problem_id()
                .map(line)
                .zip(event.reason.as_deref().map(line)),
        }
    }

    /// Puts the host and the error into the title.
    pub(super) fn use_first_line(&mut self) {
        self.title.clone_from(&self.first_line);
        self.has_error_in_title = true;
    }

    /// Everything but the title and the link as plain text, with at most `log_max` bytes of the log.
    pub(super) fn plain(&self, log_max: usize) -> String {
        let mut text = match self.title == self.first_line {
            true => self.text.clone(),
            false => format!("{}\n\n{}", self.first_line, self.text),
        };
        if !self.error.is_empty() {
            text += &format!("\n\nError: {}", self.error);
        }
        if !self.log.is_empty() {
            text += &format!("\n\nLast log lines:\n{}", tail(&self.log, log_max));
        }
        text
    }
}

fn details(event: &Event, tone: MessageSeverity) -> String {
    if tone == MessageSeverity::Test {
        return "Punctual can deliver notifications to this channel.".to_owned();
    }
    if let (Some(_), Some(cause)) = (&event.name, &event.reason) {
        let cause = cause.replace('_', " ");
        return match &event.next_step {
            Some(step) if punctual_model::alert::is_bulletin(&cause) => format!("Next: {step}."),
            Some(step) => format!("Cause: {cause}. Next: {step}."),
            None => format!("The problem ({cause}) is closed."),
        };
    }
    if let ("problem", Some(cause)) = (event.event.as_str(), &event.reason) {
        // The problem's description is shown as the error.
        return format!("Cause: {}.", cause.replace('_', " "));
    }
    let (Some(id), Some(attempts), Some(_)) = (&event.execution_id, event.attempts, &event.error)
    else {
        let text = event.text.replace("&lt;", "<").replace("&gt;", ">");
        return format!("{}.", text.replace("&amp;", "&"));
    };
    let plural = if attempts == 1 { "" } else { "s" };
    let reason = event
        .reason
        .as_deref()
        .unwrap_or_default()
        .replace('_', " ");
    let more = match event.left_out {
        0 => String::new(),
        count => format!(" {count} more failed since the last notification."),
    };
    if event.will_retry() {
        return format!("Attempt {attempts} of execution {id} failed, and will be retried.{more}");
    }
    format!("Execution {id} failed after {attempts} attempt{plural} ({reason}).{more}")
}

/// Makes `text` one line of at most 1,000 bytes. Replaces characters that could end a header or reverse the text
/// direction.
fn line(text: &str) -> String {
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    head(&text.replace(is_unsafe, " "), 1_000)
}

pub(super) fn encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, RESERVED).to_string()
}

const CUT: &str = "…";

/// The start of `text`, in at most `max` bytes.
pub(super) fn head(text: &str, max: usize) -> String {
    if text.len() <= max {
        return text.to_owned();
    }
    let (kept, _) = text.split_at(text.floor_char_boundary(max.saturating_sub(CUT.len())));
    format!("{kept}{CUT}")
}

/// The start of `text` with each character escaped, in at most `max` bytes. An escape is never cut in two.
pub(super) fn head_escaped(text: &str, max: usize, escape: impl Fn(char) -> String) -> String {
    let mut kept = String::new();
    for piece in text.chars().map(escape) {
        if kept.len() + piece.len() + CUT.len() > max {
            return kept + CUT;
        }
        kept += &piece;
    }
    kept
}

/// The end of `text`, in at most `max` bytes.
pub(super) fn tail(text: &str, max: usize) -> String {
    tail_escaped(text, max, String::from)
}

/// The end of `text` with each character escaped, in at most `max` bytes. An escape is never cut in two.
pub(super) fn tail_escaped(text: &str, max: usize, escape: impl Fn(char) -> String) -> String {
    let (mut pieces, mut size) = (Vec::new(), CUT.len());
    for piece in text.chars().rev().map(escape) {
        size += piece.len();
        if size > max {
            pieces.push(CUT.to_owned());
            break;
        }
        pieces.push(piece);
    }
    pieces.into_iter().rev().collect()
}
