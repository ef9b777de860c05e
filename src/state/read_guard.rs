//! Provides the read guard for a replica's in-memory state, and detects recursive locking.
//!
//! Applying an entry waits for all readers, and new readers wait behind it. So a thread that takes the read lock twice
//! can deadlock the node. That needs a commit between the two locks, so tests would rarely hit it by chance.
//!
//! Invariant: a thread holds at most one guard on a state. Tests and debug builds panic on a second one, even without a
//! writer.

use std::ops::Deref;

use parking_lot::{RwLock, RwLockReadGuard};

use crate::memory::MemoryState;

/// A read lock on the in-memory state. Drop it quickly, because no entry can be applied while it is held.
pub struct MemoryReadGuard<'a> {
    memory: RwLockReadGuard<'a, MemoryState>,
    #[cfg(any(debug_assertions, feature = "testing"))]
    _once: once::ReentryCheck,
}

impl<'a> MemoryReadGuard<'a> {
    #[track_caller]
    pub(crate) fn take(memory_state: &'a RwLock<MemoryState>) -> Self {
        Self {
            #[cfg(any(debug_assertions, feature = "testing"))]
            _once: once::ReentryCheck::take(std::ptr::from_ref(memory_state).addr()),
            memory: memory_state.read(),
        }
    }
}

impl Deref for MemoryReadGuard<'_> {
    type Target = MemoryState;

    fn deref(&self) -> &MemoryState {
        &self.memory
    }
}

#[cfg(any(debug_assertions, feature = "testing"))]
#[allow(
    clippy::panic,
    reason = "this is a check for tests, and says what is wrong in the code"
)]
mod once {
    use std::cell::RefCell;
    use std::panic::Location;

    thread_local! {
        /// The address of each lock that this thread holds, and the source location that acquired it.
        static HELD: RefCell<Vec<(usize, &'static Location<'static>)>> = const { RefCell::new(Vec::new()) };
    }

    pub(super) struct ReentryCheck(usize);

    impl ReentryCheck {
        #[track_caller]
        pub(super) fn take(which: usize) -> Self {
            let here = Location::caller();
            let earlier = HELD.with_borrow_mut(|held| {
                let earlier = held.iter().find(|(one, _)| *one == which);
                let earlier = earlier.map(|(_, by)| *by);
                held.push((which, here));
                earlier
            });
            if let Some(earlier) = earlier {
                panic!(
                    "{here}: this thread reads the memory since {earlier}, so it could wait for itself"
                );
            }
            Self(which)
        }
    }

    impl Drop for ReentryCheck {
        fn drop(&mut self) {
            HELD.with_borrow_mut(|held| held.retain(|(one, _)| *one != self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_reads_again_when_it_has_let_go() {
        let memory = RwLock::new(MemoryState::default());
        let others = RwLock::new(MemoryState::default());
        drop(MemoryReadGuard::take(&memory));
        let _copy = MemoryReadGuard::take(&others);
        drop(MemoryReadGuard::take(&memory));
    }

    #[test]
    #[should_panic(expected = "it could wait for itself")]
    fn a_recursive_read_lock_panics_even_without_a_writer() {
        let memory = RwLock::new(MemoryState::default());
        let _first = MemoryReadGuard::take(&memory);
        let _second = MemoryReadGuard::take(&memory);
    }
}
