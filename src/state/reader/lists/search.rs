//! Filters of executions that say where to look, so that a page does not spend its rows elsewhere.
//!
//! Callers: `api`. An id's prefix is a range of keys, a finish time is some buckets, a bucket knows its groups of dead letters,
//! and a label may have an index.

use super::page::{Filling, weighed};
use super::{Listing, PageOf, Size};
use crate::reader::Found;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_store::{Family, keys, value};

#[derive(Clone, Debug, Default)]
pub struct Search {
    /// What the id begins with. Positions of pages are the rest of an id.
    pub prefix: String,
    /// Text in lower case that the id, the kind or the schedule's name contains, ignoring case.
    pub contains: Option<String>,
    /// Ended at or after it.
    pub finished_from: Option<Timestamp>,
    /// Ended before it.
    pub finished_to: Option<Timestamp>,
    /// Only buckets that have this group of dead letters.
    pub group: Option<u64>,
    /// The name and value of a label whose index is ready. Only executions with it are read.
    pub indexed_label: Option<(String, String)>,
}

impl Search {
    /// Whether it may hold open executions.
    #[must_use]
    pub const fn takes_open(&self) -> bool {
        self.finished_from.is_none() && self.finished_to.is_none()
    }

    /// Whether the id, the names and the finish time match.
    #[must_use]
    pub fn takes(&self, found: &Found) -> bool {
        let in_time = match found {
            Found::Open(..) => self.takes_open(),
            Found::Final(done) => {
                self.finished_from
                    .is_none_or(|from| done.finished_at >= from)
                    && self.finished_to.is_none_or(|to| done.finished_at < to)
            }
        };
        let execution = found.execution();
        let has = |part: &String| {
            let schedule = execution.occurrence.iter().map(|it| it.schedule.as_str());
            let names = [execution.id.as_str(), execution.template.kind.as_str()];
            let mut names = names.into_iter().chain(schedule);
            names.any(|name| name.to_lowercase().contains(part.as_str()))
        };
        in_time
            && execution.id.as_str().starts_with(&self.prefix)
            && self.contains.as_ref().is_none_or(has)
    }
}

impl Listing {
    /// Open executions where `search` looks, before `before`, by id, newest first.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
    pub fn search_open(
        &self,
        tenant: TenantNo,
        search: &Search,
        before: Option<&[u8]>,
        size: Size,
        keep: impl FnMut(&Found) -> bool,
    ) -> Result<PageOf<Found>, Fault> {
        let range = (tenant, search.prefix.as_str());
        let mut page = match &search.indexed_label {
            Some((name, value)) => {
                self.labelled_open(range, (name, value), (before, size), keep)?
            }
            None => self.walk_open(range, before, Filling::new(size), keep)?,
        };
        // The id that is the prefix itself comes last.
        page.next.take_if(|rest| rest.is_empty());
        Ok(page)
    }

    /// The same of final ones.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
    pub fn search_final(
        &self,
        tenant: TenantNo,
        search: &Search,
        before: Option<&[u8]>,
        size: Size,
        mut keep: impl FnMut(&Found) -> bool,
    ) -> Result<PageOf<Found>, Fault> {
        let start = search.prefix.as_bytes();
        let rows = |(class, bucket)| [&keys::final_prefix(class, bucket, tenant), start].concat();
        let mut buckets = self.buckets(|class, bucket| match &search.indexed_label {
            Some((name, value)) => [
                &keys::label_prefix(Some((class, bucket)), tenant, (name, value)),
                start,
            ]
            .concat(),
            None => rows((class, bucket)),
        });
        for one in &mut buckets {
            let (class, bucket) = one.place;
            one.is_done = search
                .finished_from
                .is_some_and(|from| bucket < class.bucket(from))
                || search
                    .finished_to
                    .is_some_and(|to| bucket > class.bucket(to));
            if let Some(group) = search.group {
                let key = keys::dead_group(class, bucket, tenant, group);
                one.is_done |= self.view.get(Family::History, &key)?.is_none();
            }
        }
        self.merged(buckets, before, size, |place, rest, bytes| {
            let row = match search.indexed_label {
                Some(_) => self
                    .view
                    .get(Family::History, &[&rows(place), rest].concat())?,
                None => None,
            };
            let bytes = row.as_deref().unwrap_or(bytes);
            let found = Found::Final(Box::new(value::decode(bytes)?));
            Ok(keep(&found).then(|| weighed(found, bytes.len(), size)))
        })
    }
}
