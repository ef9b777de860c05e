//! Builds the messages that cover several problems: news (failures that no alert has described) and
//! the daily digest.
//!
//! Invariant: each queue's failures take a limited number of lines, and the queues' lines are
//! interleaved, so one queue cannot fill a message.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Review;
use super::message::{TEXT_MAX, shortened};
use super::rarity::rare_lines;
use super::rules::REMIND_EVERY;
use crate::case::Case;
use crate::{FoundProblem, NextStep, Subject, Symptom, text};
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_model::alert::{AlertAction, AlertMessage, AlertTopic, DIGEST, NEWS};

/// If one error occurs in more queues than this, or one job has more different errors than this,
/// their lines are merged into one.
const SIMILAR_LINES_MAX: usize = 20;
/// If the failures of one queue take more lines of a message than this, those lines are merged.
const QUEUE_LINES_MAX: usize = 100;
const SEPARATOR: &str = " | ";

#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) problem: &'a FoundProblem,
    pub(super) case: &'a Case,
}

/// One line of a message, which stands for one or more similar failures.
pub(super) struct Line<'a> {
    /// The newest of the similar failures. The line shows this failure's description for all of them.
    first: Item<'a>,
    others: Vec<Item<'a>>,
    /// Whether this line's text is unlike that of most other lines about the same queue. A rare line is listed first,
    /// and is not merged with the common ones.
    is_rare: bool,
}

impl Line<'_> {
    fn text(&self) -> String {
        let mut seen = BTreeSet::from([self.first.case.name.as_str()]);
        let names = self.others.iter().map(|it| it.case.name.as_str());
        let names = Vec::from_iter(names.filter(|name| seen.insert(*name)));
        text::bulletin_line(&self.first.case.line, &names, 1 + self.others.len())
    }
}

/// If more than `max` lines have the same key, merges them into one line. `key` is called with a line's newest failure
/// and its `is_rare` flag. `lines` must be sorted newest first.
fn join<'a, K: Ord>(
    lines: Vec<Line<'a>>,
    max: usize,
    key: impl Fn(&'a Case, bool) -> K,
) -> Vec<Line<'a>> {
    let mut groups = BTreeMap::<K, Vec<Line<'a>>>::new();
    for line in lines {
        let key = key(line.first.case, line.is_rare);
        groups.entry(key).or_default().push(line);
    }
    let mut all = Vec::new();
    for mut group in groups.into_values() {
        if group.len() > max {
            let rest = group.split_off(1).into_iter();
            let items = rest.flat_map(|it| [it.first].into_iter().chain(it.others));
            if let Some(first) = group.first_mut() {
                first.others.extend(items);
            }
        }
        all.append(&mut group);
    }
    all.sort_by_key(|it| Reverse(it.first.case.since));
    all
}

fn mark_rare(lines: &mut [Line<'_>]) {
    let mut by_queue = BTreeMap::<_, Vec<_>>::new();
    for line in lines {
        let queue = line.first.case.queue;
        by_queue.entry(queue).or_default().push(line);
    }
    for own in by_queue.into_values() {
        let texts = Vec::from_iter(own.iter().map(|it| it.first.case.line.as_str()));
        let marks = rare_lines(&texts);
        for (line, is_rare) in own.into_iter().zip(marks) {
            line.is_rare = is_rare;
        }
    }
}

/// Merges similar failures into the lines of a message. Sorts the lines by priority, because the message may not have
/// space for them all.
pub(super) fn lines(mut items: Vec<Item<'_>>) -> Vec<Line<'_>> {
    items.sort_by_key(|it| Reverse(it.case.since));
    let line = |first| Line {
        first,
        others: Vec::new(),
        is_rare: false,
    };
    let all = items.into_iter().map(line).collect();
    let all = join(all, 1, |it, _| (it.queue, it.fault));
    let mut all = join(all, SIMILAR_LINES_MAX, |it, _| it.fault);
    mark_rare(&mut all);
    let all = join(all, SIMILAR_LINES_MAX, |it, is_rare| {
        (it.queue, it.name.as_str(), is_rare)
    });
    let mut all = join(all, QUEUE_LINES_MAX, |it, is_rare| (it.queue, is_rare));
    all.sort_by_key(|it| !it.is_rare);
    let mut taken = BTreeMap::<_, usize>::new();
    let mut turns = Vec::from_iter(all.into_iter().map(|line| {
        let turn = taken.entry(line.first.case.queue).or_default();
        *turn += 1;
        (*turn, line)
    }));
    turns.sort_by_key(|it| it.0);
    turns.into_iter().map(|it| it.1).collect()
}

/// Renders as many lines as one message holds.
fn fitting<'l, 'a>(lines: &'l [Line<'a>]) -> Vec<(&'l Line<'a>, String)> {
    let mut bytes = 0;
    let rendered = lines.iter().map(|it| (it, it.text()));
    Vec::from_iter(rendered.take_while(|(_, text)| {
        bytes += text.len() + SEPARATOR.len();
        bytes <= TEXT_MAX
    }))
}

fn bulletin(topic: AlertTopic, title: String, lines: &[(&Line<'_>, String)]) -> AlertMessage {
    let texts = Vec::from_iter(lines.iter().map(|it| it.1.as_str()));
    AlertMessage {
        topic,
        detail: texts.join(SEPARATOR),
        next_step: text::next_step(
            &NextStep::ListProblems,
            &Symptom::Unreachable,
            text::AdviceTenant::default(),
            "",
        ),
        execution: None,
        title: Some(shortened(title)),
    }
}

fn topic(name: String, cause: &str, count: usize) -> AlertTopic {
    AlertTopic {
        name,
        cause: cause.to_owned(),
        count: width::to_u64(count),
        schedule: None,
    }
}

impl Review<'_> {
    /// Builds the next message about failures that no alert has described, and returns it with the failures that it
    /// covers. Lines that do not fit wait for a later message.
    pub(super) fn news_message<'a>(
        &self,
        lines: &[Line<'a>],
    ) -> Option<(AlertMessage, Vec<Item<'a>>)> {
        let mut shown = fitting(lines);
        // Put the least frequent error first, so that it becomes the message's title. Further down, it would be easy to
        // miss among the frequent errors.
        shown.sort_by_key(|(line, _)| line.others.len());
        let Item { problem, case } = shown.first()?.0.first;
        let told = shown
            .iter()
            .flat_map(|(it, _)| [&it.first].into_iter().chain(&it.others));
        let told = Vec::from_iter(told.copied());
        let topic = topic(case.name.clone(), NEWS, told.len());
        let message = match told.len() {
            // If the message reports only one failure, and that failure's problem contains no others, send the
            // problem's usual alert text. That text includes advice and a log excerpt.
            1 if problem.cases.len() == 1 && case.line == text::first_line(problem, "") => {
                AlertMessage {
                    topic,
                    ..self.message(problem)
                }
            }
            count => bulletin(topic, text::news_title(&case.line, count - 1), &shown),
        };
        Some((message, told))
    }

    /// Decides whether to send, retry or forget the channel's digest. The digest is one daily message about all open
    /// problems, which replaces the reminders about each of them.
    pub(super) fn digest(&self) -> Result<Option<(String, AlertAction)>, Fault> {
        let channel = self.channel;
        let action = match channel.bulletins.get(DIGEST) {
            Some(_) if !channel.has_digest => Some(AlertAction::Forget),
            _ if channel.may_need_digest(self.now) => self.digest_message().map(AlertAction::Send),
            Some(it) if self.can_retry_now(it)? => Some(AlertAction::Retry),
            _ => None,
        };
        Ok(action.map(|it| (DIGEST.to_owned(), it)))
    }

    /// Builds the digest of all open, unacknowledged problems. Returns `None` if no alert is old
    /// enough to need a reminder.
    fn digest_message(&self) -> Option<AlertMessage> {
        let open = self.problems.values().copied();
        let open = Vec::from_iter(
            open.filter(|it| self.is_reportable(it) && it.shown.acknowledged_by.is_none()),
        );
        let is_old = |id: &String| {
            let alert = self.channel.alerts.get(id);
            alert.is_some_and(|it| self.now.since(it.sent_at) >= REMIND_EVERY)
        };
        if !is_old(&Subject::Summary.id()) && !open.iter().any(|it| is_old(&it.shown.id)) {
            return None;
        }
        let count = open.len() + self.counted.len();
        let cases = Vec::from_iter(open.iter().map(|it| Case::of(it)));
        let items = open.iter().zip(&cases);
        let lines = lines(
            items
                .map(|(problem, case)| Item { problem, case })
                .collect(),
        );
        let topic = topic(text::LIST_OF_PROBLEMS.to_owned(), DIGEST, count);
        let title = text::digest_title(width::to_u64(count));
        (count > 0).then(|| bulletin(topic, title, &fitting(&lines)))
    }
}
