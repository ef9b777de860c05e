//! Notices, in both directions.
//!
//! Callers: `convert::schedule`, for schedules and submissions; `convert::brake`.
//! Invariant: [`shown`] gives back what [`asked`] was given, with
//! concrete defaults.

use std::collections::{BTreeMap, BTreeSet};

use crate::convert::{http_call, kind, queue_name};
use crate::defaults;
use crate::issues::{At, Issues};
use punctual_base::ids::{Kind, QueueId};
use punctual_base::time::{Millis, duration};
use punctual_model::notice::{NoticeEvent, Notify};
use punctual_wire::http_call::{KIND, LABEL};
use punctual_wire::{self as wire, HttpCall, HttpPayload, Json, Span, limits};

/// Begins the event that has a duration.
const WITHIN: &str = "not_succeeded_within:";

/// Whose notices they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Teller {
    /// Tells of its end.
    Submission,
    /// Tells of the ends of its executions, and of itself.
    Schedule,
    /// Tells of itself.
    Brake,
}

impl Teller {
    fn tells(self, event: NoticeEvent) -> bool {
        match event {
            NoticeEvent::Succeeded | NoticeEvent::DeadLettered | NoticeEvent::Failed => {
                self != Self::Brake
            }
            NoticeEvent::Skipped | NoticeEvent::PausedItself | NoticeEvent::NotSucceeded => {
                self == Self::Schedule
            }
            NoticeEvent::BrakeEngaged | NoticeEvent::BrakeReleased => self == Self::Brake,
        }
    }

    /// All that it tells, for messages.
    fn words(self) -> String {
        let told = NoticeEvent::ALL.iter().filter(|event| self.tells(**event));
        let words = told.map(|event| match event {
            NoticeEvent::NotSucceeded => format!("{WITHIN}2h"),
            _ => event.as_str().to_owned(),
        });
        words.collect::<Vec<_>>().join(", ")
    }
}

/// Towards the model. `None`: no notices, or something was noted.
pub fn asked(
    issues: &mut Issues,
    at: &At<'_>,
    wire: wire::Notify,
    teller: Teller,
) -> Option<Notify> {
    if wire == wire::Notify::default() {
        return None;
    }
    let usual = match teller {
        Teller::Brake => NoticeEvent::BrakeEngaged,
        _ => NoticeEvent::Failed,
    };
    let words = wire
        .on
        .or_else(|| wire.http.is_some().then(|| vec![usual.as_str().to_owned()]));
    let (on, within) = events(
        issues,
        &at.key("on"),
        words.as_deref().unwrap_or_default(),
        teller,
    );
    let queue = match wire.queue.as_deref() {
        None => Some(QueueId::default_queue()),
        Some(text) => queue_name(issues, &at.key("queue"), text),
    };
    let at_most_every = wire.at_most_every.map_or(defaults::NOTICE_EVERY, |span| {
        issues.span(&at.key("at_most_every"), span, &limits::NOTICE_EVERY_MS)
    });
    let mut notify = Notify {
        on,
        not_succeeded_within: within,
        at_most_every,
        queue: queue?,
        kind: handler(issues, at, wire.kind.as_deref(), wire.http.is_some())?,
        requires: BTreeMap::new(),
        before: Vec::new(),
        after: Vec::new(),
    };
    if let Some(call) = wire.http {
        let place = at.key("http");
        http_call::check(issues, &place, &call);
        if call.body.is_some() {
            let detail = "cannot be set, because a notification's body is the event; remove it";
            issues.add(&place.key("body"), "invalid", detail);
        }
        let (name, value) = LABEL;
        notify.requires.insert(name.to_owned(), value.to_owned());
        (notify.before, notify.after) = around(call)?;
    }
    Some(notify)
}

fn events(
    issues: &mut Issues,
    at: &At<'_>,
    words: &[String],
    teller: Teller,
) -> (BTreeSet<NoticeEvent>, Option<Millis>) {
    let (mut on, mut within) = (BTreeSet::new(), None);
    if words.is_empty() {
        issues.add(
            at,
            "required",
            format!(
                "is required: the events to notify about, from {}",
                teller.words()
            ),
        );
    }
    for (index, word) in words.iter().enumerate() {
        let place = at.index(index);
        let event = match word.strip_prefix(WITHIN) {
            Some(span) => match duration::parse(span) {
                Ok(span) => {
                    let span = issues.span(&place, Span(span), &limits::NOT_SUCCEEDED_MS);
                    within = Some(span);
                    Some(NoticeEvent::NotSucceeded)
                }
                Err(why) => {
                    issues.add(&place, "invalid", format!("{span:?}: {why}"));
                    continue;
                }
            },
            None => NoticeEvent::from_word(word).filter(|e| *e != NoticeEvent::NotSucceeded),
        };
        match event {
            Some(event) if teller.tells(event) => {
                on.insert(event);
            }
            _ => {
                let detail = format!(
                    "{word:?} is not a valid event here; use one of {}",
                    teller.words()
                );
                issues.add(&place, "invalid", detail);
            }
        }
    }
    (on, within)
}

fn handler(issues: &mut Issues, at: &At<'_>, given: Option<&str>, is_call: bool) -> Option<Kind> {
    let place = at.key("kind");
    match given {
        Some(text) if is_call && text != KIND => {
            let detail = "kind cannot be combined with http; remove one of them";
            issues.add(&place, "contradiction", detail);
            None
        }
        _ if is_call => kind(issues, &place, KIND),
        given => kind(issues, &place, given.unwrap_or(defaults::NOTICE_KIND)),
    }
}

/// The payload of a call, in front of its body and behind it.
fn around(call: HttpCall) -> Option<(Vec<u8>, Vec<u8>)> {
    let http = HttpCall { body: None, ..call };
    let payload = Json::from_value(&HttpPayload { http }).ok()?;
    // `{"http":{…}}`, where `url` at least is always there.
    let open = payload.text().strip_suffix("}}")?;
    Some((format!("{open},\"body\":").into_bytes(), b"}}".to_vec()))
}

#[must_use]
pub fn shown(notify: &Notify, is_basic: bool) -> wire::Notify {
    let word = |event: &NoticeEvent| match (event, notify.not_succeeded_within) {
        (NoticeEvent::NotSucceeded, Some(within)) => {
            format!("{WITHIN}{}", duration::format(within))
        }
        (event, _) => event.as_str().to_owned(),
    };
    let payload = [notify.before.as_slice(), b"null", &notify.after].concat();
    let call = Json::from_stored(&payload).parse::<HttpPayload>().ok();
    let is_call = call.is_some();
    wire::Notify {
        on: Some(notify.on.iter().map(word).collect()),
        queue: Some(notify.queue.to_string()),
        kind: (!is_call).then(|| notify.kind.to_string()),
        http: call.map(|payload| payload.http).filter(|_| !is_basic),
        at_most_every: Some(notify.at_most_every.into()),
    }
}
