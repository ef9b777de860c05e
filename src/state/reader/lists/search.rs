//! Searches executions with filters that narrow the scan. An id prefix selects a key range, a finish time or dead
//! letter group selects time buckets of the history, and a label can use its index.

use super::labels::LabelSearch;
use super::page::{PageBuilder, with_size};
use super::{ListPage, ListReader, PageLimits};
use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_store::{Family, keys, value};

#[derive(Clone, Debug, Default)]
pub struct ExecutionSearch {
    /// Required prefix of the execution id. Page positions are ids without this prefix.
    pub prefix: String,
    /// A lowercase substring to find in the execution's id, kind or schedule name, ignoring case.
    pub contains: Option<String>,
    /// Earliest finish time, inclusive.
    pub finished_from: Option<Timestamp>,
    /// Latest finish time, exclusive.
    pub finished_to: Option<Timestamp>,
    /// Searches only the time buckets of the history that contain dead letters of this error group.
    pub group: Option<u64>,
    /// The name and value of a label whose index is fully built. Only executions with this label are read.
    pub indexed_label: Option<(String, String)>,
}

impl ExecutionSearch {
    /// Whether open executions can match the search.
    #[must_use]
    pub const fn can_match_open(&self) -> bool {
        self.finished_from.is_none() && self.finished_to.is_none()
    }

    /// Whether an execution passes the search's id prefix, substring and finish time filters.
    #[must_use]
    pub fn matches(&self, found: &StoredExecution) -> bool {
        let in_time = match found {
            StoredExecution::Open(..) => self.can_match_open(),
            StoredExecution::Final(done) => {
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

impl ListReader {
    /// Searches open executions in descending id order, from position `before`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn search_open(
        &self,
        tenant: TenantNo,
        search: &ExecutionSearch,
        before: Option<&[u8]>,
        size: PageLimits,
        keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let prefix = search.prefix.as_str();
        let mut page = match &search.indexed_label {
            Some((name, value)) => self.labelled_open(
                tenant,
                LabelSearch {
                    name,
                    value,
                    prefix,
                },
                before,
                size,
                keep,
            )?,
            None => self.walk_open(tenant, prefix, before, PageBuilder::new(size), keep)?,
        };
        // An empty position means that the id equals the prefix. That id comes last, so there is no next page.
        page.next.take_if(|rest| rest.is_empty());
        Ok(page)
    }

    /// Searches finished executions in descending id order, from position `before`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn search_final(
        &self,
        tenant: TenantNo,
        search: &ExecutionSearch,
        before: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let start = search.prefix.as_bytes();
        let rows = |(class, bucket)| [&keys::final_prefix(class, bucket, tenant), start].concat();
        let mut buckets = self.buckets(|class, bucket| match &search.indexed_label {
            Some((name, value)) => [
                &keys::label_prefix(Some((class, bucket)), tenant, name, value),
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
            let found = StoredExecution::Final(Box::new(value::decode(bytes)?));
            Ok(keep(&found).then(|| with_size(found, bytes.len(), size)))
        })
    }
}
