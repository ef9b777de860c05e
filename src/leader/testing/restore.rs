//! Restores the state of a fake cluster as a new one.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{FakeCluster, PausedClock};
use crate::clock::BOOT_SYNC_TIME;
use punctual_base::time::{Clock as _, Timestamp};
use punctual_budget::MemoryLimit;
use punctual_state::backup::restore::{NewClusterParams, plan_restore};
use punctual_store::{Direction, Family, KeyRange, MemStore, StateStore, WriteBatch};

impl FakeCluster {
    /// Restores a copy of the present state at the time `wall`, as one unelected node with a manual clock.
    #[must_use]
    pub fn restored(&self, wall: Timestamp, is_held: bool) -> Self {
        let (view, mut rows) = (self.replica().view().0, WriteBatch::default());
        for family in Family::ALL {
            let mut copy = |key: &[u8], row: &[u8]| {
                rows.put(family, key.to_vec(), row.to_vec());
                ControlFlow::Continue(())
            };
            view.scan(
                family,
                &KeyRange::prefix(&[]),
                Direction::Forward,
                &mut copy,
            )
            .expect("readable");
        }
        let new = NewClusterParams {
            old_peers: Vec::new(),
            cluster_id: 99,
            node: 0,
            members: Bytes::new(),
            wall,
            is_held,
        };
        let plan = plan_restore(view.as_ref(), &new).expect("restorable");
        let store = MemStore::default();
        store.write(rows).expect("written");
        store.write(plan.writes).expect("written");
        // A node trusts its clock only some time after its machine has started.
        let clock = PausedClock::manual(wall.minus(BOOT_SYNC_TIME));
        clock.move_to(wall);
        let cluster = Self::over(1, vec![store], clock, MemoryLimit::UNLIMITED);
        cluster.commit_within(0);
        let mut log = cluster.shared.log.lock();
        (log.term, log.next_index) = (plan.position.term, plan.position.index);
        drop(log);
        cluster
    }
}
