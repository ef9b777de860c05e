//! Tests ready queues that have more groups of similar jobs (classes) than fit in memory.

use super::*;

fn on_host(kind: &str, host: u64) -> LineValue {
    LineValue {
        requires: [("host".to_owned(), host.to_string())].into(),
        ..value(kind)
    }
}

fn host(shown: &str) -> ClaimFilter {
    ClaimFilter {
        labels: [("host".to_owned(), shown.to_owned())].into(),
        ..ClaimFilter::default()
    }
}

fn small(classes: usize, found: usize, ready: ReadyQueue) -> ReadyQueue {
    let bounds = overflow::JobClassLimits { classes, found };
    ReadyQueue {
        limits: bounds,
        ..ready
    }
}

fn put(ready: &mut ReadyQueue, stored: &mut FakeStoredQueue, n: u64, value: LineValue) {
    stored.0.insert(order(n), value.clone());
    ready.offer(offer(order(n), value));
}

/// Adds one job for each host in `0..hosts`.
fn one_job_per_host(mut ready: ReadyQueue, hosts: u64) -> (ReadyQueue, FakeStoredQueue) {
    let mut stored = FakeStoredQueue::default();
    for n in 0..hosts {
        put(&mut ready, &mut stored, n, on_host("a", n));
    }
    (ready, stored)
}

fn grant(ready: &mut ReadyQueue, stored: &mut FakeStoredQueue, n: u64) {
    ready.take(&order(n)).expect("the first of its class");
    stored.0.remove(&order(n));
}

#[test]
fn with_too_many_classes_a_worker_scans_the_queue_once() {
    let hosts = 3 * CLASSES_MAX as u64;
    let (mut ready, mut stored) = one_job_per_host(ReadyQueue::empty(), hosts);
    assert_eq!(ready.len(), CLASSES_MAX);
    let last = host(&(hosts - 1).to_string());
    let (first, rows) = find_with_reads(&mut ready, &stored, &last);
    assert_eq!((first, rows), (Some(hosts - 1), 2 * CLASSES_MAX));
    grant(&mut ready, &mut stored, hosts - 1);
    assert_eq!(find_with_reads(&mut ready, &stored, &last), (None, 0));
    put(&mut ready, &mut stored, hosts, on_host("a", 0));
    put(&mut ready, &mut stored, hosts + 1, on_host("b", hosts - 2));
    assert_eq!(find_with_reads(&mut ready, &stored, &last), (None, 0));
    put(&mut ready, &mut stored, hosts + 2, on_host("a", hosts - 1));
    assert_eq!(
        find_with_reads(&mut ready, &stored, &last),
        (Some(hosts + 2), 1)
    );
}

/// No worker is offered a queue whose cached jobs are all blocked, so the queue must load further jobs without being
/// asked.
#[test]
fn a_paused_kind_of_too_many_classes_is_passed_by() {
    let (mut ready, mut stored) = one_job_per_host(small(10, 4, ReadyQueue::empty()), 1_000);
    for n in 0..10 {
        ready.hold(JobClassBlocker::Kind(value("a").kind), 4, &on_host("a", n));
    }
    read_all(&mut ready, &stored);
    put(&mut ready, &mut stored, 1_000, on_host("b", 5));
    read_all(&mut ready, &stored);
    assert_eq!(found(&ready, &host("*")), Some(1_000));
    assert_eq!(ready.len(), 11);
}

#[test]
fn a_busy_worker_gets_older_jobs_of_an_uncached_class() {
    let (mut ready, mut stored) = one_job_per_host(small(10, 4, ReadyQueue::empty()), 100);
    for n in 100..110 {
        put(&mut ready, &mut stored, n, on_host("a", 0));
    }
    let both = host("0,70");
    let mut granted = Vec::new();
    while let (Some(n), _) = find_with_reads(&mut ready, &stored, &both) {
        grant(&mut ready, &mut stored, n);
        ready.look_before(&both, &order(n));
        read_all(&mut ready, &stored);
        granted.push(n);
    }
    assert_eq!(granted[..4], [0, 100, 70, 101]);
}

#[test]
fn unused_classes_from_searches_are_evicted() {
    let (mut ready, stored) = one_job_per_host(small(10, 4, ReadyQueue::empty()), 300);
    for n in 0..300 {
        assert_eq!(
            find_with_reads(&mut ready, &stored, &host(&n.to_string())).0,
            Some(n)
        );
        assert!(ready.classes.len() <= 21 && ready.searched.len() <= 65);
    }
}

#[test]
fn an_older_page_does_not_skip_an_uncached_job() {
    let (mut ready, mut stored) = one_job_per_host(small(2, 4, ReadyQueue::empty()), 3);
    ready.look_deeper(&host("7"));
    let page = stored.read(&ready.begin_page().expect("it wants one"));
    put(&mut ready, &mut stored, 7, on_host("a", 7));
    ready.end_page(page);
    assert_eq!(find_with_reads(&mut ready, &stored, &host("7")).0, Some(7));
}

#[test]
fn jobs_reserved_for_other_workers_are_scanned_once() {
    let (mut ready, mut stored) = (
        small(10, 4, ReadyQueue::empty()),
        FakeStoredQueue::default(),
    );
    for n in 0..100 {
        let (labels, wait) = (on_host("a", n).requires, Millis(60_000));
        let prefers = Some(Box::new(Preference { labels, wait }));
        put(
            &mut ready,
            &mut stored,
            n,
            LineValue {
                prefers,
                ..value("a")
            },
        );
    }
    put(&mut ready, &mut stored, 100, value("a"));
    assert_eq!(
        find_with_reads(&mut ready, &stored, &ClaimFilter::default()),
        (Some(100), 91)
    );
}

/// Builds job `n` from three kinds and six hosts. Every fifth job has a concurrency key, and half of those are marked
/// as limited.
fn mixed(n: u64) -> ReadyJob {
    let value = LineValue {
        concurrency_key: n.is_multiple_of(5).then(|| "k".to_owned()),
        ..on_host(&format!("k{}", n % 3), n / 3 % 6)
    };
    let is_limited = n.is_multiple_of(10);
    ReadyJob {
        is_limited,
        ..offer(order(n), value)
    }
}

/// The state of a property test: the in-memory queue, the stored queue and the paused kinds.
struct QueueFixture(ReadyQueue, FakeStoredQueue, BTreeSet<Kind>);

impl QueueFixture {
    /// Grants one job in the same way as `Admission`. Returns whether there was one.
    fn ask(&mut self, filter: &ClaimFilter) -> bool {
        let Self(ready, stored, paused) = self;
        while let Some((place, value)) = ready.find(filter, Timestamp::EPOCH) {
            let (place, value) = (place.clone(), value.clone());
            if paused.contains(&value.kind) {
                ready.hold(JobClassBlocker::Kind(value.kind.clone()), 4, &value);
                continue;
            }
            let first = stored.0.iter().find(|(_, v)| **v == value);
            assert_eq!(first.map(|(o, _)| o), Some(&place), "first of its class");
            ready.take(&place);
            ready.look_before(filter, &place);
            return stored.0.remove(&place).is_some();
        }
        if !ready.is_empty() {
            ready.look_deeper(filter);
        }
        false
    }

    fn begin(&mut self) -> Option<ReadyPage> {
        let wanted = self.0.begin_page()?;
        let mut page = self.1.read(&ReadyPageRequest { rows: 7, ..wanted });
        for item in &mut page.items {
            item.is_limited = mixed(item.order.1.since(Timestamp::EPOCH).0).is_limited;
        }
        Some(page)
    }

    fn step(&mut self, op: &QueueAction, reading: &mut Option<ReadyPage>) {
        let kind = |k: u8| value(&format!("k{k}")).kind;
        match *op {
            QueueAction::Offer(n) if self.1.0.insert(order(n), mixed(n).value).is_none() => {
                self.0.offer(mixed(n));
            }
            QueueAction::Withdraw(n) if self.1.0.remove(&order(n)).is_some() => {
                self.0.withdraw(&order(n))
            }
            QueueAction::Grant(who) => {
                self.ask(&who.map_or(host("*"), |n| host(&n.to_string())));
            }
            QueueAction::Hold(k) => drop(self.2.insert(kind(k))),
            QueueAction::Release(k) if self.2.remove(&kind(k)) => {
                self.0.release(&JobClassBlocker::Kind(kind(k)))
            }
            QueueAction::Begin if reading.is_none() => *reading = self.begin(),
            QueueAction::End => reading.take().into_iter().for_each(|p| self.0.end_page(p)),
            _ => {}
        }
    }
}

proptest! {
    /// After any sequence of operations, a waiting worker gets every job that it may run, and reading then stops.
    #[test]
    fn nothing_waits_behind_classes_that_cannot_go(
        ops in proptest::collection::vec(op(), 1..300),
        classes in 2..6_usize, found in 1..3_usize, unread in any::<bool>(),
    ) {
        let ready = if unread { ReadyQueue::unread() } else { ReadyQueue::empty() };
        let mut world = QueueFixture(small(classes, found, ready), FakeStoredQueue::default(), BTreeSet::new());
        let mut reading = None;
        for op in ops.iter().chain([&QueueAction::End]) {
            world.step(op, &mut reading);
        }
        for filter in ["5", "1", "2,3", "*"].map(host) {
            for turn in 0.. {
                prop_assert!(turn < 2_000, "it reads for ever");
                if !world.ask(&filter) {
                    let Some(page) = world.begin() else { break };
                    world.0.end_page(page);
                }
            }
            let may_go = |v: &&LineValue| filter.admits(&v.kind, &v.requires) && !world.2.contains(&v.kind);
            prop_assert_eq!(world.1.0.values().find(may_go), None, "for {:?}", filter);
        }
    }
}
