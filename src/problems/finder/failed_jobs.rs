//! Chooses which problems of failed one-off jobs are read in full, and which are only counted.
//! These problems stay until somebody acknowledges them, so a tenant can have thousands.
//!
//! Invariant: counting a problem reads only its row in the problem index, during a scan, and nothing else.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{EXAMINED_MAX, Finder};
use crate::Subject;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::problem::FailedJobs;
use punctual_state::problems::ProblemRow;
use punctual_state::reader::lists::ListReader;

/// A stored count of failed jobs that belong to no schedule, with its tenant, its problem's id and its storage key.
pub struct CountedJobs<'a> {
    pub tenant: TenantNo,
    /// The id of the problem that reports these jobs.
    pub id: &'a str,
    /// The name under which the count is stored in the problem index.
    pub name: &'a str,
    pub jobs: &'a FailedJobs,
}

/// Selects which problems of failed one-off jobs are read in full. The others are only counted.
#[derive(Clone, Copy)]
pub enum Described<'a> {
    /// Read at most this many problems of each tenant in full, choosing those with the most failed jobs.
    First(usize),
    /// The problems for which the function returns `true`, up to [`EXAMINED_MAX`] for each tenant.
    Matching(&'a dyn Fn(&CountedJobs<'_>) -> bool),
}

/// A tenant's problems that were counted, but not read in full. All have the cause `failed`, and
/// none is acknowledged.
#[derive(Debug, Default)]
pub struct OnlyCounted {
    pub count: u64,
    /// The number of failed jobs in each of these problems, by problem id. Only [`Described::Matching`] fills this in.
    pub ids: BTreeMap<String, u64>,
}

impl Finder<'_> {
    /// The number of problems that the search has counted, but not returned.
    #[must_use]
    pub fn only_counted(&self) -> u64 {
        self.counted.values().map(|it| it.count).sum()
    }

    /// Scans the problem index rows that count the tenant's failed one-off jobs. Returns the rows whose problems must
    /// be described in detail, each with its key. The other problems are only counted, in `self.counted`.
    pub(super) fn chosen_rows(
        &mut self,
        tenant: TenantNo,
    ) -> Result<Vec<(String, FailedJobs)>, Fault> {
        let own = self.found.range((tenant, String::new())..);
        let own = own.take_while(|(key, _)| key.0 == tenant);
        let retrying = BTreeSet::from_iter(own.filter_map(|(_, it)| match &it.subject {
            Subject::FailedJobs(_, name) => Some(name.as_str()),
            _ => None,
        }));
        let (mut chosen, mut rest) = (Vec::new(), OnlyCounted::default());
        let mut first = BTreeMap::<((Reverse<u64>, Timestamp), String), FailedJobs>::new();
        let mut seen_queues = BTreeMap::new();
        let visit = |name: &str, jobs: FailedJobs| {
            // Always read a row's details if it has no error group, if it counts Punctual's own provider jobs, or if
            // some of its jobs are still retrying. Such rows are few, and their details may show that the problem is
            // over.
            if jobs.error_group.is_none()
                || jobs.job == punctual_base::system::STEP
                || retrying.contains(name)
            {
                chosen.push((name.to_owned(), jobs));
                return Ok(());
            }
            let sees = || self.sees(&self.replica.memory(), tenant, jobs.queue);
            if !*seen_queues.entry(jobs.queue).or_insert_with(sees) {
                return Ok(());
            }
            match self.described {
                Described::First(max) => {
                    let rank = (Reverse(jobs.count), jobs.since);
                    let is_full = first.len() >= max;
                    rest.count += u64::from(is_full);
                    let last = first.last_key_value();
                    if !is_full || last.is_some_and(|((last, _), _)| rank < *last) {
                        first.insert((rank, name.to_owned()), jobs);
                    }
                    if first.len() > max {
                        first.pop_last();
                    }
                }
                Described::Matching(is_needed) => {
                    let id = Subject::FailedJobs(tenant, name.to_owned()).id();
                    let row = CountedJobs {
                        tenant,
                        id: &id,
                        name,
                        jobs: &jobs,
                    };
                    if chosen.len() < EXAMINED_MAX && is_needed(&row) {
                        chosen.push((name.to_owned(), jobs));
                    } else {
                        rest.count += 1;
                        rest.ids.insert(id, jobs.count);
                    }
                }
            }
            Ok(())
        };
        ListReader::of(self.replica).each_problem_row(tenant, ProblemRow::FailedJobs, visit)?;
        chosen.extend(first.into_iter().map(|((_, name), jobs)| (name, jobs)));
        if rest.count > 0 {
            self.counted.insert(tenant, rest);
        }
        Ok(chosen)
    }
}
