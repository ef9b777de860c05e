//! Tests that no entry of the due index is missed, even if the index is written while it is being read.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::timing_wheel::TICK;
use punctual_model::due::{DueKey, DueKind};
use punctual_store::{MemStore, StateStore, WriteBatch, due_keys};

fn t0() -> Timestamp {
    Timestamp::from_millis(1_800_000_007_123)
}

fn entry(inserted: Timestamp, due_at: Timestamp, tenant: u32, id: u64) -> DueEntry {
    DueEntry {
        key: DueKey::new(inserted, due_at),
        tenant: TenantNo(tenant),
        kind: if id.is_multiple_of(3) {
            DueKind::Alarm
        } else {
            DueKind::Execution
        },
        id: format!("e{id}"),
    }
}

fn put(store: &MemStore, entry: &DueEntry) {
    let mut batch = WriteBatch::default();
    batch.put(
        due_keys::family(entry.key.level),
        due_keys::encode(entry),
        Vec::new(),
    );
    store.write(batch).expect("memory takes it");
}

fn delete(store: &MemStore, entry: &DueEntry) {
    let mut batch = WriteBatch::default();
    batch.delete(due_keys::family(entry.key.level), due_keys::encode(entry));
    store.write(batch).expect("memory takes it");
}

fn read_all(store: &MemStore, scan: DueScan) -> Vec<DueEntry> {
    let mut all = Vec::new();
    let mut next = Some(scan);
    while let Some(scan) = next {
        let page = scan.read(store.snapshot().as_ref()).expect("readable");
        all.extend(page.entries);
        next = page.rest;
    }
    all
}

proptest! {
    /// A scan of any span finds exactly the entries of that span.
    #[test]
    fn a_scan_finds_exactly_its_span(
        entries in proptest::collection::vec((0_u64..20_000_000, 1_u32..200), 1..80),
        from in 0_u64..20_000_000,
        len in 0_u64..10_000_000,
    ) {
        let store = MemStore::default();
        let mut all = BTreeSet::new();
        for (id, (ahead, tenant)) in (0_u64..).zip(entries) {
            let entry = entry(t0(), t0().plus(Millis(ahead)), tenant, id);
            put(&store, &entry);
            all.insert(entry);
        }
        let (from, to) = (t0().plus(Millis(from)), t0().plus(Millis(from + len)));
        for level in Level::ALL {
            let found: BTreeSet<_> =
                read_all(&store, DueScan::new(level, from, to)).into_iter().collect();
            let inside = |e: &&DueEntry| e.key.level == level && e.key.at >= from && e.key.at < to;
            let wanted: BTreeSet<_> = all.iter().filter(inside).cloned().collect();
            prop_assert_eq!(&found, &wanted);
            let tenant = TenantNo(7);
            let scan = DueScan::of_tenant(level, tenant, from, to);
            let found: BTreeSet<_> = read_all(&store, scan).into_iter().collect();
            let wanted: BTreeSet<_> =
                wanted.into_iter().filter(|e| e.tenant == tenant).collect();
            prop_assert_eq!(found, wanted);
        }
    }
}

#[derive(Clone, Debug)]
enum TestAction {
    /// Writes an entry: the milliseconds until it is due, and its tenant.
    Write(u64, u32),
    /// One of the entries is deleted before its time.
    Delete(usize),
    /// Advances time and processes the due entries.
    Pass(u64),
    /// Reads one page.
    Read,
    /// Stores a timer without telling the leader, which must then reload all timers.
    Lose(u64, u32),
}

fn op() -> impl Strategy<Value = TestAction> {
    // Timers with the same due time are stored by kind and id, not in the order in which they were written.
    let ahead = prop_oneof![
        Just(3_000),
        Just(3_000),
        0_u64..5_000,
        0_u64..400_000,
        0_u64..8_000_000
    ];
    prop_oneof![
        6 => (ahead.clone(), 1_u32..4).prop_map(|(a, t)| TestAction::Write(a, t)),
        1 => any::<usize>().prop_map(TestAction::Delete),
        3 => (0_u64..60_000).prop_map(TestAction::Pass),
        6 => Just(TestAction::Read),
        1 => (ahead, 1_u32..4).prop_map(|(a, t)| TestAction::Lose(a, t)),
    ]
}

/// Reads the due index from a store one page at a time, as the leader does.
struct DueIndexFixture {
    store: MemStore,
    live: BTreeSet<DueEntry>,
    index: DueIndex,
    now: Timestamp,
    scans: Vec<DueScan>,
    handed: BTreeSet<DueEntry>,
    made: u64,
}

impl DueIndexFixture {
    fn new(tenant_max: usize) -> Self {
        Self {
            store: MemStore::default(),
            live: BTreeSet::new(),
            index: DueIndex::new(t0(), [Timestamp::MIN; 4], TICK).with_tenant_max(tenant_max),
            now: t0(),
            scans: Vec::new(),
            handed: BTreeSet::new(),
            made: 0,
        }
    }

    fn write(&mut self, ahead: u64, tenant: u32) -> DueEntry {
        self.made += 1;
        let entry = entry(self.now, self.now.plus(Millis(ahead)), tenant, self.made);
        put(&self.store, &entry);
        self.live.insert(entry.clone());
        entry
    }

    fn read(&mut self) -> bool {
        if self.scans.is_empty() && self.index.is_low(self.now) {
            self.scans = self.index.begin_fill(self.now);
        }
        if self.scans.is_empty() {
            self.scans.extend(self.index.begin_refill());
        }
        let Some(scan) = self.scans.pop() else {
            return false;
        };
        let page = scan.read(self.store.snapshot().as_ref()).expect("readable");
        let last = page.entries.last().cloned();
        for entry in page.entries {
            self.index.arm(entry);
        }
        let rest = page
            .rest
            .filter(|rest| !self.index.is_spilled(rest, last.as_ref()));
        self.scans.extend(rest);
        true
    }

    fn pass(&mut self, ms: u64) {
        self.now = self.now.plus(Millis(ms));
        for entry in self.index.advance(self.now) {
            assert!(entry.key.at <= self.now, "never early");
            if self.live.remove(&*entry) {
                assert!(self.handed.insert((*entry).clone()), "handed out once");
                delete(&self.store, &entry);
            }
            self.index.done(&entry);
        }
    }
}

proptest! {
    #[test]
    fn everything_due_is_handed_out_once(
        ops in proptest::collection::vec(op(), 1..150),
        tenant_max in 1_usize..12,
    ) {
        let mut bench = DueIndexFixture::new(tenant_max);
        for op in ops {
            match op {
                TestAction::Write(ahead, tenant) => {
                    let entry = bench.write(ahead, tenant);
                    bench.index.arm(entry);
                }
                TestAction::Delete(n) => {
                    let len = bench.live.len().max(1);
                    if let Some(entry) = bench.live.iter().nth(n % len).cloned() {
                        bench.live.remove(&entry);
                        delete(&bench.store, &entry);
                        bench.index.disarm(&entry);
                    }
                }
                TestAction::Pass(ms) => bench.pass(ms),
                TestAction::Read => {
                    bench.read();
                }
                TestAction::Lose(ahead, tenant) => {
                    bench.write(ahead, tenant);
                    bench.index.reload_from([Timestamp::MIN; 4]);
                    bench.scans.clear();
                }
            }
            for held in bench.index.tenants.values() {
                prop_assert!(held.len() <= tenant_max);
            }
            for level in Level::ALL {
                let first = bench.live.iter().find(|e| e.key.level == level);
                if let (Some(first), true) = (first, bench.scans.is_empty()) {
                    prop_assert!(bench.index.floor(level) <= first.key.at);
                }
            }
        }
        // Stop writing and process the backlog. Every due entry must then have been returned.
        for _ in 0..2_000 {
            let busy = bench.read();
            bench.pass(10);
            if !busy && !bench.index.is_low(bench.now) && bench.index.spill_count() == 0 {
                break;
            }
        }
        let now = bench.now.minus(Millis(20));
        let missed = bench.live.iter().find(|e| e.key.at < now);
        prop_assert_eq!(missed, None);
    }
}

#[test]
fn an_entry_written_again_under_the_same_key_is_handed_out_again() {
    let mut bench = DueIndexFixture::new(100);
    while bench.read() {}
    let entry = bench.write(0, 1);
    bench.index.arm(entry.clone());
    assert_eq!(bench.index.advance(t0().plus(Millis(10))).len(), 1);
    bench.index.arm(entry.clone());
    bench.index.done(&entry);
    assert_eq!(bench.index.advance(t0().plus(Millis(20))).len(), 1);
    bench.index.done(&entry);
    assert!(bench.index.is_empty());
}

#[test]
fn a_hundred_thousand_entries_of_one_tenant_are_held_in_bounded_memory() {
    let mut bench = DueIndexFixture::new(1_000);
    for _ in 0..20_000 {
        bench.write(5_000, 1);
    }
    let other = bench.write(5_000, 2);
    while bench.read() {}
    assert!(bench.index.len() <= 1_001);
    bench.pass(5_010);
    assert!(
        bench.handed.contains(&other),
        "another tenant is not delayed"
    );
    while !bench.live.is_empty() {
        assert!(bench.read(), "the rest is read on");
        bench.pass(10);
        assert!(bench.index.len() <= 1_001);
    }
    assert_eq!(bench.handed.len(), 20_001);
}

#[test]
fn reading_resumes_at_the_first_timer_that_was_left_out() {
    let mut bench = DueIndexFixture::new(10);
    (0..25).for_each(|_| _ = bench.write(5_000, 1));
    while bench.read() {}
    // These stay in the store, to show whether the next scan passes over their keys.
    let fired = bench.index.advance(t0().plus(Millis(5_010)));
    fired.iter().for_each(|entry| bench.index.done(entry));
    let rest = read_all(&bench.store, bench.index.begin_refill().unwrap());
    assert_eq!((fired.len(), rest.len()), (10, 15));
    assert!(fired.iter().all(|entry| !rest.contains(entry)));
}

#[test]
fn timers_that_join_a_burst_while_it_is_read_all_fire() {
    let mut bench = DueIndexFixture::new(PAGE_ENTRIES + 500);
    let due_at = t0().plus(Millis(10));
    (0..3 * PAGE_ENTRIES).for_each(|_| _ = bench.write(10, 1));
    for round in 0..40 {
        bench.read();
        // These ids sort before, among and after the others.
        let mut late = entry(t0(), due_at, 1, round);
        late.id = format!("e{}x{round}", round * 7 % 10);
        put(&bench.store, &late);
        bench.live.insert(late.clone());
        bench.index.arm(late);
        if round % 8 == 7 {
            bench.pass(20);
        }
    }
    while bench.read() || !bench.index.is_empty() {
        bench.pass(20);
    }
    assert_eq!(bench.live.first(), None);
}

#[test]
fn many_quiet_tenants_do_not_keep_a_burst_out_of_memory() {
    let mut index = DueIndex::new(t0(), [t0(); Level::ALL.len()], crate::timing_wheel::TICK);
    index.begin_fill(t0());
    let due_at = t0().plus(Millis::minutes(1));
    (2..1_002).for_each(|tenant| index.arm(entry(t0(), due_at, tenant, 0)));
    (0..5_000).for_each(|id| index.arm(entry(t0(), due_at, 1, id)));
    assert_eq!((index.len(), index.spill_count()), (6_000, 0));
    index.len = TOTAL_MAX / 4;
    assert_eq!(index.tenant_max(), TOTAL_MAX / 1_001);
}

#[test]
fn a_busy_tenant_fires_on_time_among_many_backlogs() {
    let mut bench = DueIndexFixture::new(4);
    for tenant in 1..=1_000 {
        (0..5).for_each(|_| _ = bench.write(60_000, tenant));
    }
    (1..=100).for_each(|number| _ = bench.write(number * 100 - 50, 1_001));
    while bench.read() {}
    assert_eq!(bench.index.spill_count(), 1_001);
    for due in 1..=100 {
        bench.pass(100);
        assert_eq!(bench.handed.len(), due);
        bench.read();
    }
}

#[test]
fn a_busy_tenant_fires_on_time_while_all_others_need_a_refill() {
    let mut bench = DueIndexFixture::new(4);
    for tenant in 1..=200 {
        for ms in [10, 10, 60_000, 60_000, 60_000] {
            _ = bench.write(ms, tenant);
        }
    }
    (1..=20).for_each(|number| _ = bench.write(number * 100 - 50, 201));
    while bench.read() {}
    for due in 1..=20 {
        bench.pass(100);
        assert_eq!(bench.handed.len(), 400 + due);
        (0..2).for_each(|_| _ = bench.read());
    }
}

#[test]
fn a_refill_reads_little_more_than_fits_in_memory() {
    let mut bench = DueIndexFixture::new(4);
    (0..100).for_each(|_| _ = bench.write(10, 1));
    while bench.read() {}
    bench.pass(20);
    let scan = bench.index.begin_refill().expect("a backlog");
    let page = scan.read(bench.store.snapshot().as_ref());
    assert_eq!(page.expect("readable").entries.len(), 5);
}

/// Keys sort by shard before time, so the earliest entry can be on a later page.
#[test]
fn an_incomplete_page_does_not_raise_the_watermark_past_an_unread_entry() {
    let mut tenants = [1, 2];
    tenants.sort_by_key(|tenant| due_keys::shard(TenantNo(*tenant)));
    let store = MemStore::default();
    let earliest = entry(t0(), t0().plus(Millis(10)), tenants[1], 0);
    put(&store, &earliest);
    let (from, to) = (t0(), t0().plus(Millis(30)));
    let empty_until = || {
        let page = DueScan::new(earliest.key.level, from, to).read(store.snapshot().as_ref());
        page.expect("readable").empty_until(from, to)
    };
    assert_eq!(empty_until(), earliest.key.at);
    for id in (1..).take(PAGE_ENTRIES) {
        put(&store, &entry(t0(), t0().plus(Millis(20)), tenants[0], id));
    }
    assert_eq!(empty_until(), from);
}
