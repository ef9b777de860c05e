//! Sizes a ready queue's cache from the bytes that it may use, and from the largest job that it has seen.

use crate::ready_queue::overflow::{JobClassLimits, JobClassSearch};
use crate::ready_queue::{ReadBoundary, ReadyQueue};
use punctual_model::command::outcome::LineValue;
use punctual_model::execution::Labels;

/// Memory of a job class, besides its copy of a job's attributes.
const CLASS_BYTES: usize = 1_536;

/// Memory of an evicted key: its boundary, and the leader's records of when to release it. Each has a copy of the key.
const fn key_bytes(length: usize) -> usize {
    512 + 3 * length
}

pub(super) fn label_bytes(labels: &Labels) -> usize {
    let texts = labels
        .iter()
        .map(|(name, value)| name.len() + value.len() + 96);
    texts.sum::<usize>() + 512 * usize::from(!labels.is_empty())
}

/// Approximate memory of a cached job.
pub(crate) fn job_bytes(value: &LineValue) -> usize {
    let key = value.concurrency_key.as_ref().map_or(0, String::len);
    let prefers = value
        .prefers
        .as_ref()
        .map_or(0, |it| label_bytes(&it.labels));
    256 + key + label_bytes(&value.requires) + prefers
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    bytes: usize,
    largest_job: usize,
    longest_key: usize,
}

impl ReadyQueue {
    /// The bytes that the cache may use, if the node has a memory limit.
    pub(crate) fn allowance(&self) -> Option<usize> {
        self.allowance.map(|it| it.bytes)
    }

    /// Limits what the cache adds from now on.
    pub(crate) fn allow(&mut self, bytes: usize) {
        let largest_job = self.allowance.map_or(1, |it| it.largest_job);
        let longest_key = self.allowance.map_or(0, |it| it.longest_key);
        self.allowance = Some(Allowance {
            bytes,
            largest_job,
            longest_key,
        });
        let most = self.largest_limits();
        // A class has several jobs, and searches may double the number of classes.
        let classes = (bytes / (2 * CLASS_BYTES + 8 * largest_job)).clamp(2, most.classes);
        self.limits = JobClassLimits {
            classes,
            found: most.found.min(classes),
        };
    }

    /// Lowers the limits if this is the largest job so far. Returns how much memory the job may add.
    pub(crate) fn prepare_for(&mut self, value: &LineValue) -> usize {
        let Some(allowance) = &mut self.allowance else {
            return 0;
        };
        let (size, bytes) = (job_bytes(value), allowance.bytes);
        if let Some(key) = &value.concurrency_key {
            allowance.longest_key = allowance.longest_key.max(key.len());
        }
        if size > allowance.largest_job {
            allowance.largest_job = size;
            self.allow(bytes);
        }
        2 * size
    }

    /// Whether a limited concurrency key may get a class before it blocks a job. Otherwise its jobs stay in an ordinary
    /// class, which is cheaper to evict.
    pub(super) fn can_split_early(&self) -> bool {
        self.allowance
            .is_none_or(|it| self.keyed * (CLASS_BYTES + 2 * it.largest_job) < it.bytes / 16)
            && self.evicted_keys.is_empty()
    }

    /// How many jobs the cache may hold, given that a class is trimmed only at twice its share.
    pub(super) fn affordable_jobs(&self) -> usize {
        self.allowance
            .map_or(usize::MAX, |it| it.bytes / it.largest_job / 2)
    }

    /// How many evicted keys the queue may list, if the node has a memory limit.
    pub(super) fn affordable_keys(&self) -> Option<usize> {
        self.allowance
            .map(|it| it.bytes / key_bytes(it.longest_key))
    }

    /// The cache's memory.
    pub(crate) fn bytes(&self) -> usize {
        let (job, key) = self
            .allowance
            .map_or((0, 0), |it| (it.largest_job, it.longest_key));
        let searches: usize = self.searched.keys().map(JobClassSearch::bytes).sum();
        self.classes.len() * (CLASS_BYTES + job)
            + self.len() * job
            + self.evicted_keys.len() * key_bytes(key)
            + searches
    }

    /// Whether the queue can be dropped and read again without losing a page or its place in the turns.
    pub(crate) fn can_unload(&self) -> bool {
        self.loading.is_none() && !self.takes_turns()
    }

    /// Empties the cache. The queue is read again when a worker asks for it.
    pub(crate) fn evict(&mut self) {
        self.invalidate_page();
        self.turn.is_exhausted = false;
        *self = Self {
            wanted: Some(ReadBoundary::Start),
            loading: self.loading.take(),
            ageing: self.ageing,
            allowance: self.allowance,
            limits: self.limits,
            turn: self.turn,
            fair: self.fair.as_ref().map(|_| Box::default()),
            ..Self::default()
        };
    }
}
