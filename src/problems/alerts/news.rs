//! Tells a channel what its alerts leave out.
//!
//! A case is news if the channel has not heard of its problem, or has heard of neither its job nor its error in that
//! problem. A schedule with a problem of its own is also news if its error changes. What a channel has heard is stored,
//! so a new leader neither repeats nor loses news.
//!
//! Invariant: a case counts as heard only once a message describes it or counts it. Until then, every round finds it again.

use std::collections::{BTreeMap, BTreeSet};

use super::Review;
use super::bulletins::{self, Item};
use super::rules::Actions;
use crate::case::Case;
use crate::{FoundProblem, Subject};
use punctual_base::fault::Fault;
use punctual_base::time::Millis;
use punctual_model::alert::{AlertAction, HeardProblem, NEWS};

/// Minimum time between two messages with news.
const NEWS_EVERY: Millis = Millis::minutes(5);
/// A channel hears of this many errors of one failing schedule, because some errors differ in every run.
const ERRORS_MAX: usize = 5;
/// A problem of one-off jobs or of one schedule keeps up to this many marks, including those of cases that it no longer has.
const FORMER_MARKS_MAX: usize = 256;

/// The rows to store or delete, by problem id.
pub(super) type HeardChanges = Vec<(String, Option<HeardProblem>)>;
type Marks = BTreeSet<u64>;

/// Whether the problem is about one schedule, and not about the hosts of its run.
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
    // The first error of a hung or late run only ends the fault that its alert described.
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
    /// Adds the news to `actions`, which hold this round's other messages.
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
            // A newer message would end the retries of one that has not arrived.
            Some(it) => {
                self.now.since(it.sent_at) >= NEWS_EVERY
                    && !it.is_undelivered
                    && self.rows.delivery(channel.tenant, &it.delivery)?.is_none()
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
        // An alert outlasts its problem while the problem's state is unknown.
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

    /// Whether a new summary has just counted the cases, and alerts have named their errors. Sending the rest of a flood at
    /// once would make a different failure wait for five minutes.
    fn can_wait(&self, items: &[Item<'_>], actions: &Actions) -> bool {
        let (channel, sent) = (self.channel, sent_now(actions));
        let sent_at = |id: &str| match sent.contains(id) {
            true => Some(self.now),
            false => channel.alerts.get(id).map(|it| it.sent_at),
        };
        // Cases that were already waiting for the next news must not wait twice.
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

    /// What the channel will have heard of the listed problems once `actions` are done.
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
            // An alert has no row if it was opened below feature level 7.
            let is_known = has_alert || problem.shown.acknowledged_by.is_some();
            return is_known.then(|| all_marks(problem));
        };
        // A job that has left a problem is news if it returns. But one-off jobs and a schedule's errors leave only because
        // later ones replace them.
        let keeps_former = (matches!(problem.subject, Subject::FailedJobs(..))
            || is_of_schedule(problem))
            && stored.marks.len() <= FORMER_MARKS_MAX;
        Some(match keeps_former {
            true => stored.marks.clone(),
            false => &stored.marks & &all_marks(problem),
        })
    }

    /// Nothing records which cases a lost message had, so everything that only the news can have told becomes news again.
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
