//! Creates, splits, updates and evicts a ready queue's job classes. A class groups the jobs that every worker filter
//! and limit treats alike.

use std::sync::Arc;

use crate::ready_queue::fair_keys::fair_key;
use crate::ready_queue::order::aged;
use crate::ready_queue::{
    CACHE_CAPACITY, CLASS_CAPACITY_MIN, JobClass, JobClassBlocker, JobClassCache, ReadBoundary,
    ReadyQueue,
};
use punctual_model::command::outcome::LineValue;

impl ReadyQueue {
    /// Finds or creates a job's class, the group of similar jobs that it is cached with. Returns the class as `Err` if
    /// the limit on classes is reached.
    pub(super) fn class_for(
        &mut self,
        rank: u8,
        value: &LineValue,
        is_limited: bool,
    ) -> Result<Arc<JobClass>, JobClass> {
        let mut class = JobClass {
            fair_key: self.fair.as_ref().map_or((0, 0), |_| fair_key(rank, value)),
            kind: value.kind.clone(),
            requires: value.requires.clone(),
            prefers: value.prefers.clone(),
            suspicion: value.suspicion,
            rank: (self.ageing.is_some() || value.prefers.is_some()).then_some(rank),
            key: value.concurrency_key.clone(),
        };
        if class.key.is_some() {
            if let Some((known, _)) = self.classes.get_key_value(&class) {
                return Ok(Arc::clone(known));
            }
            if self.evicted_keys.boundary(&class).is_some() {
                return match self.evicted_keys.is_released(&class) && self.can_add_keyed_class() {
                    true => Ok(self.insert_class(class)),
                    false => Err(class),
                };
            }
            if is_limited {
                return Ok(self.split(class));
            }
            class.key = None;
        }
        if let Some((known, _)) = self.classes.get_key_value(&class) {
            return Ok(Arc::clone(known));
        }
        if !self.can_add_class() {
            return Err(class);
        }
        Ok(self.insert_class(class))
    }

    /// Starts caching a group of similar jobs. It must not be in memory yet, and its key, if any, must be evicted.
    pub(super) fn insert_class(&mut self, class: JobClass) -> Arc<JobClass> {
        self.keyed += usize::from(class.key.is_some());
        let class = Arc::new(class);
        let window = JobClassCache {
            boundary: self.uncached_boundary(&class).clone(),
            ..JobClassCache::default()
        };
        self.classes.insert(Arc::clone(&class), Box::new(window));
        class
    }

    /// Moves the jobs with the concurrency key of `class` into a group of their own. The new group has been read from
    /// the store as far as the original one.
    fn split(&mut self, class: JobClass) -> Arc<JobClass> {
        let from = JobClass {
            key: None,
            ..class.clone()
        };
        let class = Arc::new(class);
        let mut window = JobClassCache {
            boundary: self.uncached_boundary(&from).clone(),
            ..JobClassCache::default()
        };
        if let Some((from, _)) = self.classes.get_key_value(&from) {
            let from = Arc::clone(from);
            self.change(&from, |w| {
                window.boundary = w.boundary.clone();
                window.items = w
                    .items
                    .extract_if(.., |_, v| v.concurrency_key == class.key)
                    .collect();
            });
        }
        self.classes.insert(Arc::clone(&class), Box::new(window));
        self.keyed += 1;
        class
    }

    /// Applies `change` to the cached jobs of `class`, and updates the index of first jobs (`heads`). Drops that cache
    /// if it is empty and no longer needed.
    pub(super) fn change<T>(
        &mut self,
        class: &Arc<JobClass>,
        change: impl FnOnce(&mut JobClassCache) -> T,
    ) -> Option<T> {
        let window = self.classes.get_mut(class)?;
        let answer = change(window);
        let first = window.items.first_key_value().map(|(order, _)| order);
        let head = first.filter(|_| window.held.is_none());
        if head != window.head.as_ref() {
            let head = head.cloned();
            match (&mut self.fair, &window.head, &head) {
                (Some(fair), None, _) => fair.join(Arc::clone(class)),
                (Some(fair), _, None) => fair.leave(class),
                _ => {}
            }
            if let Some(old) = std::mem::replace(&mut window.head, head.clone()) {
                self.heads.remove(&aged(&old, self.ageing));
            }
            if let Some(new) = head {
                self.heads
                    .insert(aged(&new, self.ageing).into_owned(), Arc::clone(class));
            }
        }
        if window.items.is_empty() && self.can_drop(class) {
            self.keyed -= usize::from(class.key.is_some());
            let held = self.classes.remove(class).and_then(|w| w.held);
            if let Some(by) = held {
                self.unlist(&by, class);
            }
        }
        Some(answer)
    }

    /// Drops a class and its cached jobs. The caller must move the boundaries back before them.
    pub(super) fn drop_class(&mut self, class: &Arc<JobClass>) {
        self.change(class, |w| {
            w.items.clear();
            w.boundary = ReadBoundary::End;
        });
    }

    /// Whether the empty cache for `class` can be dropped. It must stay if a recreated cache would wrongly treat some
    /// stored jobs as already read.
    fn can_drop(&self, class: &JobClass) -> bool {
        let key = class
            .key
            .as_ref()
            .filter(|_| self.evicted_keys.boundary(class).is_none());
        let base = key.and_then(|_| {
            let base = JobClass {
                key: None,
                ..class.clone()
            };
            self.classes.get(&base)
        });
        let again = base.map_or_else(|| self.uncached_boundary(class), |w| &w.boundary);
        self.classes
            .get(class)
            .is_some_and(|w| w.boundary >= *again)
    }

    /// Removes a class from the set of classes that `by` blocks.
    pub(super) fn unlist(&mut self, by: &JobClassBlocker, class: &Arc<JobClass>) {
        if let Some(classes) = self.held.get_mut(by) {
            classes.remove(class);
            if classes.is_empty() {
                self.held.remove(by);
            }
        }
    }

    /// Whether another group of similar jobs fits in memory. Groups with a concurrency key do not count, because keys
    /// at their limit could otherwise crowd out all other work.
    pub(super) fn can_add_class(&self) -> bool {
        self.classes.len() - self.keyed < self.limits.classes
    }

    /// Number of jobs that each group of similar jobs may cache.
    pub(super) fn share(&self) -> usize {
        let classes = self.classes.len().max(1);
        let affordable = (self.affordable_jobs() / classes).max(2);
        (CACHE_CAPACITY / classes)
            .max(CLASS_CAPACITY_MIN)
            .min(affordable)
    }

    /// Evicts the last cached jobs of `class` if it uses more than twice its share of the cache.
    pub(super) fn trim(&mut self, class: &Arc<JobClass>) {
        let share = self.share();
        if self
            .classes
            .get(class)
            .is_none_or(|w| w.items.len() <= 2 * share)
        {
            return;
        }
        self.change(class, |w| {
            let last = w.items.keys().nth(share).cloned();
            if let Some(last) = last {
                w.items.split_off(&last);
                w.boundary = ReadBoundary::At(last, false);
            }
        });
        self.invalidate_page();
    }
}
