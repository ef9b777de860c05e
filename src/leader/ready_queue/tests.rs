//! Tests the ready queue against a fake store: job grouping, read positions, blocked jobs and outdated pages.

use proptest::prelude::*;

use super::page::ReadyPage;
use super::*;
use punctual_base::time::Millis;

mod blocked_backlogs;
mod class_overflow;
mod fair_keys;

const CLASSES_MAX: usize = punctual_base::limits::READY_CLASSES.longest();

/// A fake stored ready queue that returns pages like [`page::read`].
#[derive(Clone, Debug, Default)]
struct FakeStoredQueue(BTreeMap<QueuePosition, LineValue>);

impl FakeStoredQueue {
    fn read(&self, wanted: &ReadyPageRequest) -> ReadyPage {
        let from = |order: &QueuePosition| !wanted.from.covers(order);
        let mut rest = self.0.iter().filter(|(order, _)| from(order)).peekable();
        let mut page = ReadyPage::default();
        for (order, value) in rest.by_ref().take(wanted.rows) {
            page.items.push(offer(order.clone(), value.clone()));
        }
        if rest.peek().is_some() {
            page.last = page.items.last().map(|item| item.order.clone());
        }
        page
    }
}

fn order(n: u64) -> QueuePosition {
    let at = Timestamp::EPOCH.plus(Millis(n));
    let id = ExecutionId::new(&format!("e{n}")).expect("a good name");
    (4, at, id)
}

fn value(kind: &str) -> LineValue {
    LineValue {
        kind: Kind::new(kind).expect("a good kind"),
        payload_len: 0,
        suspicion: None,
        concurrency_key: None,
        requires: Labels::new(),
        prefers: None,
    }
}

fn keyed(kind: &str, key: &str) -> LineValue {
    LineValue {
        concurrency_key: Some(key.to_owned()),
        ..value(kind)
    }
}

fn offer(order: QueuePosition, value: LineValue) -> ReadyJob {
    ReadyJob {
        is_limited: value.concurrency_key.is_some(),
        order,
        value,
    }
}

fn takes(kind: &str) -> ClaimFilter {
    ClaimFilter {
        holds: None,
        skips_isolated: false,
        tenants: None,
        kinds: Some([Kind::new(kind).expect("a good kind")].into()),
        labels: Labels::new(),
    }
}

fn found(ready: &ReadyQueue, filter: &ClaimFilter) -> Option<u64> {
    let (order, _) = ready.find(filter, Timestamp::EPOCH)?;
    Some(order.1.since(Timestamp::EPOCH).0)
}

fn head(ready: &ReadyQueue) -> Option<u64> {
    found(ready, &ClaimFilter::default())
}

/// Reads pages until none is needed. Returns the number of rows scanned.
fn read_all(ready: &mut ReadyQueue, stored: &FakeStoredQueue) -> usize {
    let mut rows = 0;
    while ready.wants_page() {
        let wanted = ready.begin_page().expect("it wants one");
        let page = stored.read(&wanted);
        rows += page.items.len();
        ready.end_page(page);
    }
    rows
}

/// Reads pages as for a waiting worker. Returns the job found, if any, and the number of rows scanned.
fn find_with_reads(
    ready: &mut ReadyQueue,
    stored: &FakeStoredQueue,
    filter: &ClaimFilter,
) -> (Option<u64>, usize) {
    let mut rows = 0;
    while found(ready, filter).is_none() {
        ready.look_deeper(filter);
        if !ready.wants_page() {
            break;
        }
        rows += read_all(ready, stored);
    }
    (found(ready, filter), rows)
}

#[test]
fn nothing_is_granted_before_the_head_of_the_queue_is_read() {
    let mut stored = FakeStoredQueue::default();
    stored.0.insert(order(10), value("a"));
    let mut ready = ReadyQueue::unread();
    ready.offer(offer(order(50), value("a")));
    assert_eq!(head(&ready), None);
    read_all(&mut ready, &stored);
    assert_eq!(head(&ready), Some(10));
}

#[test]
fn what_happens_while_a_page_is_read_is_merged() {
    let mut stored = FakeStoredQueue::default();
    stored.0.extend((10..20).map(|n| (order(n), value("a"))));
    let mut ready = ReadyQueue::unread();
    let wanted = ready.begin_page().expect("it wants one");
    ready.offer(offer(order(5), value("a")));
    ready.offer(offer(order(99), value("b")));
    ready.withdraw(&order(11));
    ready.end_page(stored.read(&wanted));
    assert_eq!(ready.len(), 11);
    assert_eq!(head(&ready), Some(5));
    ready.take(&order(5));
    ready.take(&order(10));
    assert_eq!(head(&ready), Some(12));
    assert_eq!(found(&ready, &takes("b")), Some(99));
}

#[test]
fn a_rare_class_is_read_on_while_another_has_work() {
    let mut stored = FakeStoredQueue::default();
    let mut ready = ReadyQueue::empty();
    // In order: more `rare` jobs than fit in memory, jobs that no worker accepts, a last `rare` job, and a new kind.
    for (range, kind) in [
        (0..5_000, "rare"),
        (5_000..9_000, "other"),
        (9_000..9_001, "rare"),
        (9_001..9_002, "new"),
    ] {
        for n in range {
            stored.0.insert(order(n), value(kind));
            ready.offer(offer(order(n), value(kind)));
        }
    }
    let mut filter = takes("rare");
    filter
        .kinds
        .get_or_insert_default()
        .insert(value("new").kind);
    for n in 0..5_000 {
        ready.take(&order(n)).expect("the first of its class");
        stored.0.remove(&order(n));
        // Delay page reads, as they lag behind the grants that trigger them.
        if found(&ready, &filter) != Some(n + 1) {
            read_all(&mut ready, &stored);
        }
    }
    assert_eq!(found(&ready, &filter), Some(9_000));
}

#[test]
fn rows_that_a_page_passed_by_are_not_lost_behind_known_ones() {
    let mut stored = FakeStoredQueue::default();
    stored.0.extend((0..1_000).map(|n| (order(n), value("a"))));
    let mut ready = ReadyQueue::unread();
    read_all(&mut ready, &stored);
    // Simulate another job group triggering a read from the start. That page skips every row from the second to the
    // end.
    ready.want(Some(ReadBoundary::Start));
    ready.begin_page().expect("it wants one");
    let items = (0..2).map(|n| offer(order(n), value("a"))).collect();
    ready.end_page(ReadyPage {
        items,
        skipped_from: [order(1)].into(),
        scanned: 1_000,
        last: None,
    });
    for n in 0..1_000 {
        assert_eq!(find_with_reads(&mut ready, &stored, &takes("a")).0, Some(n));
        ready.take(&order(n));
        stored.0.remove(&order(n));
    }
}

#[test]
fn more_full_keys_than_classes_shut_no_other_work_out() {
    let mut ready = ReadyQueue::empty();
    for n in 0..CLASSES_MAX as u64 {
        let item = keyed("a", &n.to_string());
        ready.offer(offer(order(n), item));
    }
    ready.offer(offer(order(99_999), value("b")));
    assert_eq!(found(&ready, &takes("b")), Some(99_999));
}

#[test]
fn a_flood_while_a_page_is_read_makes_it_be_read_again() {
    let mut ready = ReadyQueue::unread();
    let wanted = ready.begin_page().expect("it wants one");
    for n in 0..=CHANGES_MAX as u64 {
        ready.offer(offer(order(100 + n), value("a")));
    }
    ready.end_page(FakeStoredQueue::default().read(&wanted));
    assert_eq!(head(&ready), None);
    assert!(ready.wants_page());
}

/// A runnable job is found without reading the store, however many blocked jobs precede it.
#[test]
fn a_blocked_backlog_hides_no_job_and_uses_little_memory() {
    let blocked = [
        value("other"),
        keyed("a", "full"),
        LineValue {
            requires: [("gpu".to_owned(), "yes".to_owned())].into(),
            ..value("a")
        },
    ];
    for blocked in blocked {
        let mut ready = ReadyQueue::empty();
        for n in 0..100_000 {
            ready.offer(offer(order(n), blocked.clone()));
        }
        if blocked.concurrency_key.is_some() {
            ready.hold(JobClassBlocker::Key("full".into()), 4, &blocked);
        }
        assert!(
            ready.len() <= 2 * CACHE_CAPACITY,
            "{} in memory",
            ready.len()
        );
        for n in 100_000..100_010 {
            ready.offer(offer(order(n), value("a")));
        }
        for n in 100_000..100_010 {
            assert_eq!(found(&ready, &takes("a")), Some(n));
            ready.take(&order(n));
            assert!(!ready.wants_page(), "no page is read for it");
        }
    }
}

#[test]
fn after_an_election_a_backlog_is_scanned_once() {
    let mut stored = FakeStoredQueue::default();
    let blocked = (0..200_000).map(|n| (order(n), value("other")));
    stored.0.extend(blocked);
    for n in [150_000, 200_001, 200_002] {
        stored.0.insert(order(n), value("a"));
    }
    let mut ready = ReadyQueue::unread();
    let mut read = 0;
    for n in [150_000, 200_001, 200_002] {
        let (first, rows) = find_with_reads(&mut ready, &stored, &takes("a"));
        assert_eq!(first, Some(n));
        ready.take(&order(n));
        stored.0.remove(&order(n));
        read += rows;
    }
    assert!(read <= 200_010, "{read} rows");
    assert_eq!(find_with_reads(&mut ready, &stored, &takes("a")), (None, 0));
    ready.offer(offer(order(300_000), value("a")));
    ready.offer(offer(order(300_001), value("new")));
    assert_eq!(found(&ready, &takes("a")), Some(300_000));
    assert_eq!(found(&ready, &takes("new")), Some(300_001));
}

/// No worker is offered a queue whose cached jobs are all blocked, so the queue must load further jobs without being
/// asked.
#[test]
fn blocked_jobs_at_the_head_of_an_unread_queue_are_skipped() {
    let mut stored = FakeStoredQueue::default();
    stored
        .0
        .extend((0..5_000).map(|n| (order(n), value("paused"))));
    stored.0.insert(order(5_000), value("a"));
    let mut ready = ReadyQueue::unread();
    read_all(&mut ready, &stored);
    assert_eq!(head(&ready), Some(0));
    ready.hold(
        JobClassBlocker::Kind(value("paused").kind),
        4,
        &value("paused"),
    );
    read_all(&mut ready, &stored);
    assert_eq!(head(&ready), Some(5_000));
}

#[test]
fn a_class_that_grew_too_large_forgets_its_far_end_only() {
    let mut stored = FakeStoredQueue::default();
    let mut ready = ReadyQueue::empty();
    for n in (0..=2 * CACHE_CAPACITY as u64).rev() {
        ready.offer(offer(order(n), value("a")));
        stored.0.insert(order(n), value("a"));
    }
    assert_eq!(ready.len(), CACHE_CAPACITY);
    ready.offer(offer((3, Timestamp::EPOCH, order(0).2), value("a")));
    assert_eq!(
        ready.head_rank(),
        Some(3),
        "a higher priority is seen at once"
    );
    let first = ready
        .find(&ClaimFilter::default(), Timestamp::EPOCH)
        .map(|(o, _)| o.clone());
    ready.take(&first.expect("there"));
    for n in 0..=2 * CACHE_CAPACITY as u64 {
        assert_eq!(head(&ready), Some(n));
        ready.take(&order(n));
        stored.0.remove(&order(n));
        read_all(&mut ready, &stored);
    }
    assert!(ready.is_idle());
}

#[test]
fn held_classes_step_aside_and_come_back_in_their_place() {
    let mut ready = ReadyQueue::empty();
    for n in 1..4 {
        ready.offer(offer(order(n), keyed("a", if n < 3 { "k" } else { "l" })));
    }
    let by = JobClassBlocker::Key("k".into());
    ready.hold(by.clone(), 4, &keyed("a", "k"));
    assert_eq!(head(&ready), Some(3));
    ready.release(&by);
    assert_eq!(head(&ready), Some(1));
    ready.hold(by, 4, &keyed("a", "k"));
    ready.withdraw(&order(1));
    ready.release_all();
    assert_eq!(head(&ready), Some(2));
}

/// The concurrency key gets its limit after its jobs are already in the ready queue.
#[test]
fn a_key_gets_its_own_class_once_it_blocks_a_job() {
    let mut stored = FakeStoredQueue::default();
    let mut ready = ReadyQueue::empty();
    for n in 0..50_000 {
        let key = if n == 40_000 { "free" } else { "slow" };
        let mut one = offer(order(n), keyed("a", key));
        one.is_limited = false;
        stored.0.insert(order(n), one.value.clone());
        ready.offer(one);
    }
    ready.hold(JobClassBlocker::Key("slow".into()), 4, &keyed("a", "slow"));
    assert_eq!(
        find_with_reads(&mut ready, &stored, &ClaimFilter::default()).0,
        Some(40_000)
    );
    ready.release(&JobClassBlocker::Key("slow".into()));
    assert_eq!(head(&ready), Some(0));
}

#[test]
fn a_key_that_gets_its_limit_between_two_pages_loses_no_other_work() {
    let (mut ready, mut stored) = (ReadyQueue::unread(), FakeStoredQueue::default());
    let full = CACHE_CAPACITY as u64;
    stored
        .0
        .extend((0..full + 2).map(|n| (order(n), keyed("a", "k"))));
    stored.0.insert(order(full), value("a"));
    let wanted = ready.begin_page().expect("it wants one");
    let mut page = stored.read(&ReadyPageRequest {
        rows: CACHE_CAPACITY,
        ..wanted
    });
    page.items
        .iter_mut()
        .for_each(|item| item.is_limited = false);
    ready.end_page(page);
    ready.look_deeper(&takes("b"));
    read_all(&mut ready, &stored);
    ready.hold(JobClassBlocker::Key("k".into()), 4, &keyed("a", "k"));
    assert_eq!(
        find_with_reads(&mut ready, &stored, &takes("a")).0,
        Some(full)
    );
}

#[derive(Clone, Debug)]
enum QueueAction {
    Offer(u64),
    Withdraw(u64),
    Grant(Option<u8>),
    Hold(u8),
    Release(u8),
    Begin,
    End,
}

fn op() -> impl Strategy<Value = QueueAction> {
    prop_oneof![
        6 => (0..200_u64).prop_map(QueueAction::Offer),
        1 => (0..200_u64).prop_map(QueueAction::Withdraw),
        3 => proptest::option::of(0..3_u8).prop_map(QueueAction::Grant),
        1 => (0..2_u8).prop_map(QueueAction::Hold),
        1 => (0..2_u8).prop_map(QueueAction::Release),
        2 => Just(QueueAction::Begin),
        2 => Just(QueueAction::End),
    ]
}

/// The fixed attributes of job `n`: one of three kinds, and one of two concurrency keys or none.
fn attributes_of(n: u64) -> LineValue {
    let kind = format!("k{}", n % 3);
    match n % 4 {
        0 => keyed(&kind, "0"),
        1 => keyed(&kind, "1"),
        _ => value(&kind),
    }
}

proptest! {
    /// The job that `find` returns has no similar job ahead of it in the stored queue. Once reading is complete, it is
    /// the first runnable job overall.
    #[test]
    fn find_returns_the_first_runnable_job(
        ops in proptest::collection::vec(op(), 1..200),
        unread in any::<bool>(),
    ) {
        let mut stored = FakeStoredQueue::default();
        let mut held = BTreeSet::new();
        let mut ready = if unread { ReadyQueue::unread() } else { ReadyQueue::empty() };
        let mut reading = None;
        for op in ops {
            match op {
                QueueAction::Offer(n) => {
                    if stored.0.insert(order(n), attributes_of(n)).is_none() {
                        ready.offer(offer(order(n), attributes_of(n)));
                    }
                }
                QueueAction::Withdraw(n) => {
                    if stored.0.remove(&order(n)).is_some() {
                        ready.withdraw(&order(n));
                    }
                }
                QueueAction::Grant(kind) => {
                    let filter = kind.map_or_else(ClaimFilter::default, |k| takes(&format!("k{k}")));
                    while let Some((place, value)) = ready.find(&filter, Timestamp::EPOCH) {
                        let (place, value) = (place.clone(), value.clone());
                        if let Some(key) = value.concurrency_key.clone().filter(|k| held.contains(k)) {
                            ready.hold(JobClassBlocker::Key(key), 4, &value);
                            continue;
                        }
                        let first = stored.0.iter().find(|(_, v)| **v == value);
                        prop_assert_eq!(first.map(|(o, _)| o), Some(&place));
                        ready.take(&place);
                        stored.0.remove(&place);
                        break;
                    }
                }
                QueueAction::Hold(key) => drop(held.insert(key.to_string())),
                QueueAction::Release(key) => {
                    held.remove(&key.to_string());
                    ready.release(&JobClassBlocker::Key(key.to_string()));
                }
                QueueAction::Begin if reading.is_none() => {
                    ready.look_deeper(&ClaimFilter::default());
                    let wanted = ready.begin_page().map(|w| ReadyPageRequest { rows: 7, ..w });
                    reading = wanted.map(|wanted| stored.read(&wanted));
                }
                QueueAction::End => {
                    if let Some(page) = reading.take() {
                        ready.end_page(page);
                    }
                }
                QueueAction::Begin => {}
            }
        }
        if let Some(page) = reading.take() {
            ready.end_page(page);
        }
        ready.release_all();
        ready.look_deeper(&ClaimFilter::default());
        read_all(&mut ready, &stored);
        prop_assert_eq!(ready.find(&ClaimFilter::default(), Timestamp::EPOCH).map(|(o, _)| o), stored.0.keys().next());
        prop_assert_eq!(ready.len(), stored.0.len());
    }
}
