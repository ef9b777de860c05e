//! Sends news: one message about the failures that a channel's alerts have not described, such as a new error in a
//! problem that is already open.
//!
//! A job that a problem affects is news to a channel in any of these cases:
//! - The channel has not been told of the job's problem.
//! - The channel knows the problem, but has not been told that it includes this job, nor that it includes this error.
//! - The job is a schedule with a problem of its own, and its error has changed.
//!
//! What a channel has been told is stored, so a new leader neither repeats nor loses news.
//!
//! Invariant: a job counts as reported only once a message describes it or includes it in a count. Until then,
//! every round of alerting finds it again.

use std::collections::{BTreeMap, BTreeSet};

use super::Review;
use super::bulletins::{self, Item};
use super::rules::Actions;
use crate::case::Case;
use crate::{FoundProblem, Subject};
use punctual_base::fault::Fault;
use punctual_base::time::Millis;
use punctual_model::alert::{AlertAction, HeardProblem, NEWS};

/// Minimum time between two news messages to one channel. News reports failures that no alert has described.
const NEWS_EVERY: Millis = Millis::minutes(5);
/// Maximum number of different errors that are reported for one failing schedule. Some errors
/// differ in every run, and would otherwise cause a message each time.
const ERRORS_MAX: usize = 5;
/// For each problem, a channel stores hashes of the jobs and errors that it was told of. If it has more hashes than
/// this, it drops those of jobs and errors that the problem no longer lists. Only problems of one-off jobs or of a
/// single schedule keep such old hashes at all.
const FORMER_MARKS_MAX: usize = 256;

/// Changes to the record of what a channel has been told, by problem id. `None` deletes the problem's record.
pub(super) type HeardChanges = Vec<(String, Option<HeardProblem>)>;
type Marks = BTreeSet<u64>;

/// Whether the problem is about a single schedule. Returns `false` if the schedule runs on several hosts and the
/// problem describes one host's failure.
fn is_of_schedule(problem: &FoundProblem) -> bool {
    matches!(problem.subject, Subject::Schedule(..))
        && problem.counted.is_none()
        && problem.description.failed_host.is_none()
}

fn unheard_cases<'a>(problem: &'a FoundProblem, heard: Option<&Marks>) -> Vec<&'a Case> {
    let cases = problem.cases.iter().filter(|it| !it.is_held);
    let Some(marks) = heard else {
        return cases.collect();
    };
    // Report a schedule's new error only if the channel was already told of an earlier error. If the alert was about a
    // hung or late run, the first error is only that run's outcome, and not a new incident.
    let tells_errors = is_of_schedule(problem) && {
        let jobs = BTreeSet::from_iter(problem.cases.iter().map(|it| it.job));
        (1..ERRORS_MAX).contains(&marks.difference(&jobs).count())
    };
    Vec::from_iter(cases.filter(|case| {
        (tells_errors || !marks.contains(&case.job))
            && case.error.is_some_and(|it| !marks.contains(&it))
    }))
}

fn all_marks(problem: &FoundProblem) -> Marks {
    problem.cases.iter().flat_map(Case::marks).collect()
}

/// The ids of the alerts that get a message in this round.
fn sent_now(actions: &Actions) -> BTreeSet<&str> {
    let all = actions.iter();
    let sent = all.filter(|it| matches!(it.1, AlertAction::Send(_)));
    sent.map(|it| it.0.as_str()).collect()
}

impl Review<'_> {
    /// Adds a news message to `actions` if one is due; `actions` already holds this round's alerts.
    /// Returns the changes to the record of what the channel has been told.
    pub(super) fn news(&self, actions: &mut Actions) -> Result<HeardChanges, Fault> {
        let channel = self.channel;
        let latest = channel.bulletins.get(NEWS);
        if latest.is_some_and(|it| self.needs_new_delivery(it)) {
            actions.push((NEWS.to_owned(), AlertAction::Forget));
            return Ok(self.forget_news());
        }
        let mut heard = self.heard_after(actions);
        let mut items = Vec::new();
        for problem in self.problems.values().filter(|it| self.is_reportable(it)) {
            let marks = heard.get(problem.shown.id.as_str());
            let cases = unheard_cases(problem, marks).into_iter();
            items.extend(cases.map(|case| Item { problem, case }));
        }
        let is_due = match latest {
            None => true,
            Some(it) if self.can_retry_now(it)? => {
                actions.push((NEWS.to_owned(), AlertAction::Retry));
                false
            }
            // Wait until the previous news message has been delivered. Sending a new one would stop the retries of the
            // previous delivery.
            Some(it) => {
                self.now.since(it.sent_at) >= NEWS_EVERY
                    && !it.is_undelivered
                    && self.has_arrived(it)?
            }
        };
        if is_due
            && !self.can_wait(&items, actions)
            && let Some((message, told)) = self.news_message(&bulletins::lines(items))
        {
            actions.push((NEWS.to_owned(), AlertAction::Send(message)));
            for Item { problem, case } in told {
                let marks = heard.entry(&problem.shown.id).or_default();
                marks.extend(case.marks());
            }
        }
        // While a problem's alert is open, keep the record of what the channel was told about it. The problem may be
        // missing from the list only because its state is unknown.
        let is_over = |id: &&String| {
            !heard.contains_key(id.as_str())
                && !self.counted.contains_key(*id)
                && !channel.alerts.contains_key(*id)
        };
        let over = channel.heard.keys().filter(is_over);
        let mut changes = Vec::from_iter(over.map(|id| (id.clone(), None)));
        for (id, marks) in heard {
            if channel.heard.get(id).is_none_or(|it| it.marks != marks) {
                changes.push((id.to_owned(), Some(HeardProblem { marks })));
            }
        }
        Ok(changes)
    }

    /// Whether the news message about the failures in `items` can be postponed. It can if the channel has just got a
    /// summary alert that counts these failures, and other alerts have already shown the same errors. A channel gets
    /// only one news message per [`NEWS_EVERY`], so postponing leaves that message free for a different failure.
    fn can_wait(&self, items: &[Item<'_>], actions: &Actions) -> bool {
        let (channel, sent) = (self.channel, sent_now(actions));
        let sent_at = |id: &str| match sent.contains(id) {
            true => Some(self.now),
            false => channel.alerts.get(id).map(|it| it.sent_at),
        };
        // Avoid postponing the same failures twice. They may already have been postponed if the summary alert was sent
        // less than `NEWS_EVERY` after the previous news message, so do not postpone them then.
        let latest = channel.bulletins.get(NEWS);
        let is_new = sent_at(&Subject::Summary.id()).is_some_and(|at| {
            self.now.since(at) < NEWS_EVERY
                && latest.is_none_or(|it| at.since(it.sent_at) >= NEWS_EVERY)
        });
        is_new && {
            let alerted = self.problems.iter().filter(|it| sent_at(it.0).is_some());
            let described = alerted.flat_map(|it| Case::described_by(it.1));
            let known = BTreeSet::from_iter(described.map(|it| it.fault));
            items.iter().all(|it| known.contains(&it.case.fault))
        }
    }

    /// For each listed problem, returns the hashes of the jobs and errors that the channel will have been told of once
    /// the messages in `actions` are sent.
    fn heard_after(&self, actions: &Actions) -> BTreeMap<&str, Marks> {
        let sent = sent_now(actions);
        let mut all = BTreeMap::new();
        for (&id, problem) in &self.problems {
            let mut marks = self.heard_before(id, problem);
            if sent.contains(id) {
                let described = Case::described_by(problem).flat_map(Case::marks);
                marks.get_or_insert_default().extend(described);
            }
            all.extend(marks.map(|it| (id, it)));
        }
        all
    }

    fn heard_before(&self, id: &str, problem: &FoundProblem) -> Option<Marks> {
        let has_alert = self.channel.alerts.contains_key(id);
        if !has_alert && (self.reopened.contains(&(problem.tenant, id)) || self.has_just_surged(id))
        {
            return None;
        }
        let Some(stored) = self.channel.heard.get(id) else {
            // Nothing records what the channel was told of this problem. If an alert is open, it was opened below
            // feature level 7, which kept no such records. In that case, or if the problem is acknowledged, assume that
            // the channel knows all of the affected jobs.
            let is_known = has_alert || problem.shown.acknowledged_by.is_some();
            return is_known.then(|| all_marks(problem));
        };
        // Decide whether the channel remembers jobs that the problem no longer lists. For most problems it forgets
        // them, so that they are reported if they fail again. A problem of one-off jobs or of a single schedule lists
        // only its newest jobs or errors. An unlisted job may not have recovered, so there the channel remembers it.
        let keeps_former = (matches!(problem.subject, Subject::FailedJobs(..))
            || is_of_schedule(problem))
            && stored.marks.len() <= FORMER_MARKS_MAX;
        Some(match keeps_former {
            true => stored.marks.clone(),
            false => &stored.marks & &all_marks(problem),
        })
    }

    /// Makes the channel forget all news messages that it was sent, and remember only what its alerts described. Call
    /// this when a news message could not be delivered. All earlier news is then sent again, because there is no record
    /// of which failures were in the lost message.
    fn forget_news(&self) -> HeardChanges {
        let forgotten = self.channel.heard.keys().filter_map(|id| {
            if !self.channel.alerts.contains_key(id) {
                return Some((id.clone(), None));
            }
            let described = Case::described_by(self.problems.get(id.as_str())?);
            let marks = described.flat_map(Case::marks).collect();
            Some((id.clone(), Some(HeardProblem { marks })))
        });
        forgotten.collect()
    }
}
