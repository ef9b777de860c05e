//! The classes of a line: made, split by a key with limits, changed, forgotten.

use std::sync::Arc;

use crate::lines::order::aged;
use crate::lines::{Class, Edge, HeldBy, Line, ROOM, ROOM_LEAST, Window};
use punctual_model::command::outcome::LineValue;

impl Line {
    /// The class of an item, made if need be; `Err` with it when there is no room for one more.
    pub(super) fn class_for(
        &mut self,
        rank: u8,
        value: &LineValue,
        is_limited: bool,
    ) -> Result<Arc<Class>, Class> {
        let mut class = Class {
            kind: value.kind.clone(),
            requires: value.requires.clone(),
            prefers: value.prefers.clone(),
            rank: (self.ageing.is_some() || value.prefers.is_some()).then_some(rank),
            key: value.concurrency_key.clone(),
        };
        if class.key.is_some() {
            if let Some((known, _)) = self.classes.get_key_value(&class) {
                return Ok(Arc::clone(known));
            }
            if is_limited {
                return Ok(self.split(class));
            }
            class.key = None;
        }
        if let Some((known, _)) = self.classes.get_key_value(&class) {
            return Ok(Arc::clone(known));
        }
        if !self.has_room() {
            return Err(class);
        }
        Ok(self.let_in(class))
    }

    /// Makes a class without key that is not in memory.
    pub(super) fn let_in(&mut self, class: Class) -> Arc<Class> {
        let class = Arc::new(class);
        let window = Window {
            edge: self.known_outside(&class).clone(),
            ..Window::default()
        };
        self.classes.insert(Arc::clone(&class), window);
        class
    }

    /// Gives what has the key of `class` a class of its own. It is known as far as the one without key, in which it was.
    fn split(&mut self, class: Class) -> Arc<Class> {
        let from = Class {
            key: None,
            ..class.clone()
        };
        let class = Arc::new(class);
        let mut window = Window {
            edge: self.known_outside(&from).clone(),
            ..Window::default()
        };
        if let Some((from, _)) = self.classes.get_key_value(&from) {
            let from = Arc::clone(from);
            self.change(&from, |w| {
                window.edge = w.edge.clone();
                window.items = w
                    .items
                    .extract_if(.., |_, v| v.concurrency_key == class.key)
                    .collect();
            });
        }
        self.classes.insert(Arc::clone(&class), window);
        self.keyed += 1;
        class
    }

    /// Changes a class and gives it the head that follows; forgets it when nothing of it is left.
    pub(super) fn change<T>(
        &mut self,
        class: &Arc<Class>,
        change: impl FnOnce(&mut Window) -> T,
    ) -> Option<T> {
        let window = self.classes.get_mut(class)?;
        let answer = change(window);
        let first = window.items.first_key_value().map(|(order, _)| order);
        let head = first.filter(|_| window.held.is_none());
        if head != window.head.as_ref() {
            let head = head.cloned();
            if let Some(old) = std::mem::replace(&mut window.head, head.clone()) {
                self.heads.remove(&aged(&old, self.ageing));
            }
            if let Some(new) = head {
                self.heads
                    .insert(aged(&new, self.ageing).into_owned(), Arc::clone(class));
            }
        }
        if window.items.is_empty() && self.knows_as_much_without(class) {
            self.keyed -= usize::from(class.key.is_some());
            let held = self.classes.remove(class).and_then(|w| w.held);
            if let Some(by) = held {
                self.unlist(&by, class);
            }
        }
        Some(answer)
    }

    /// Whether a class would be made again with an edge that is not beyond its own.
    fn knows_as_much_without(&self, class: &Class) -> bool {
        let base = class.key.as_ref().and_then(|_| {
            let base = Class {
                key: None,
                ..class.clone()
            };
            self.classes.get(&base)
        });
        let again = base.map_or_else(|| self.known_outside(class), |w| &w.edge);
        self.classes.get(class).is_some_and(|w| w.edge >= *again)
    }

    /// Takes a class out of the list of those that `by` holds.
    pub(super) fn unlist(&mut self, by: &HeldBy, class: &Arc<Class>) {
        if let Some(classes) = self.held.get_mut(by) {
            classes.remove(class);
            if classes.is_empty() {
                self.held.remove(by);
            }
        }
    }

    /// Whether one more class may be made. Those of keys do not count, or full keys would shut other work out.
    pub(super) fn has_room(&self) -> bool {
        self.classes.len() - self.keyed < self.bounds.classes
    }

    /// Items that one class may hold.
    pub(super) fn share(&self) -> usize {
        (ROOM / self.classes.len().max(1)).max(ROOM_LEAST)
    }

    /// Forgets the far end of a class that offers have made too large.
    pub(super) fn trim(&mut self, class: &Arc<Class>) {
        let share = self.share();
        let is_large = |w: &Window| w.items.len() > 2 * share;
        if !self.classes.get(class).is_some_and(is_large) {
            return;
        }
        self.change(class, |w| {
            let last = w.items.keys().nth(share).cloned();
            if let Some(last) = last {
                w.items.split_off(&last);
                w.edge = Edge::At(last, false);
            }
        });
        self.void_page();
    }
}
