//! Tests that the cost of a page is limited, however many rows the store has.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::testkit::{StateFixture, TENANT, a_put, by_anyone, complete, create, minute, plan};
use punctual_model::command::{Actor, Envelope};
use punctual_store::Direction;
use punctual_store::{KeyRange, MemStore, ScanVisitor, StateStore, WriteBatch};

const ROWS: usize = 5_000;
const EXAMINED: usize = 200;

/// Counts the rows that are read.
struct ReadCountingStore(MemStore, AtomicUsize);

impl View for ReadCountingStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        self.0.scan(family, range, direction, &mut |key, bytes| {
            self.1.fetch_add(1, Ordering::Relaxed);
            visit(key, bytes)
        })
    }
}

/// Creates one row of every listed kind, then `ROWS` copies of each under longer keys.
fn large_store() -> (ListReader, Arc<ReadCountingStore>, ExecutionId) {
    let mut world = StateFixture::new();
    let actor = Actor::Named("ada".into());
    world.apply(vec![Envelope {
        actor,
        ..by_anyone(a_put("s").into(), None)
    }]);
    world.now = minute(1);
    let id = world
        .fired(
            "s",
            vec![create(minute(1))],
            plan(minute(1), Some(minute(2))),
        )
        .remove(0);
    let lease = world.grant("w", &id).lease;
    world.report("w", &lease, complete());
    world.plain();
    let mut copies = WriteBatch::default();
    for family in [Family::Live, Family::History] {
        for (key, bytes) in world.rows(family, &[]) {
            for n in 0..ROWS {
                copies.put(
                    family,
                    [&key, format!("-{n:04}").as_bytes()].concat(),
                    bytes.clone(),
                );
            }
        }
    }
    world.store.write(copies).unwrap();
    let token = log_index_of(&world.state);
    let counting = Arc::new(ReadCountingStore(world.store, AtomicUsize::new(0)));
    let view = Arc::<ReadCountingStore>::clone(&counting);
    (
        ListReader {
            view,
            cluster: world.state.cluster,
            now: world.now,
            log_index: token,
        },
        counting,
        id,
    )
}

#[test]
fn a_page_reads_a_bounded_number_of_rows_even_if_it_finds_nothing() {
    let (all, counting, _) = large_store();
    let size = PageLimits {
        examined: EXAMINED,
        ..PageLimits::of(ROWS)
    };
    let bounded = |what: &str, next: Option<Vec<u8>>| {
        let read = counting.1.swap(0, Ordering::Relaxed);
        assert!(
            next.is_some() && (EXAMINED / 2..3 * EXAMINED).contains(&read),
            "{what}: {read}"
        );
    };
    let (s, gone) = (
        ScheduleId::new("s").unwrap(),
        ScheduleId::new("gone").unwrap(),
    );
    bounded(
        "schedules",
        all.schedules(TENANT, "", None, size, |_, _| false)
            .unwrap()
            .next,
    );
    bounded(
        "open",
        all.open_executions(TENANT, None, size, |_| false)
            .unwrap()
            .next,
    );
    bounded(
        "open of one",
        all.open_executions_of(TENANT, &gone, None, size, |_| false)
            .unwrap()
            .next,
    );
    bounded(
        "final",
        all.search_final(TENANT, &ExecutionSearch::default(), None, size, |_| false)
            .unwrap()
            .next,
    );
    bounded(
        "final of one",
        all.final_executions_of(TENANT, &s, None, size, |_| false)
            .unwrap()
            .next,
    );
    bounded(
        "ledger",
        all.occurrence_history((TENANT, &s), 1, &[], None, size)
            .unwrap()
            .next,
    );
    let range = AuditRange {
        owners: vec![TENANT],
        ..AuditRange::default()
    };
    bounded(
        "audit",
        all.audit(&range, None, size, |_| false).unwrap().next,
    );
    bounded("chain", all.audit_chain(None, size).unwrap().next);
}

#[test]
fn a_search_looks_only_where_it_can_find() {
    let (all, _, id) = large_store();
    let size = PageLimits {
        examined: EXAMINED,
        ..PageLimits::of(ROWS)
    };
    for (search, count) in [
        (
            ExecutionSearch {
                prefix: format!("{id}-001"),
                ..ExecutionSearch::default()
            },
            10,
        ),
        (
            ExecutionSearch {
                finished_to: Some(all.now.minus(Millis::days(1))),
                ..ExecutionSearch::default()
            },
            0,
        ),
        (
            ExecutionSearch {
                finished_from: Some(all.now.plus(Millis::days(1))),
                ..ExecutionSearch::default()
            },
            0,
        ),
        (
            ExecutionSearch {
                group: Some(7),
                ..ExecutionSearch::default()
            },
            0,
        ),
    ] {
        let page = all
            .search_final(TENANT, &search, None, size, |_| true)
            .unwrap();
        assert_eq!((page.items.len(), page.next), (count, None), "{search:?}");
    }
}
