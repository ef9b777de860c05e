//! Tests blocked concurrency keys and kinds under a memory limit.

use super::*;

const ALLOWANCE: usize = 16 * 1024;

fn job(kind: u64, key: Option<u64>, host: u64) -> LineValue {
    LineValue {
        concurrency_key: key.map(|key| key.to_string()),
        requires: [("host".to_owned(), host.to_string())].into(),
        ..value(&format!("k{kind}"))
    }
}

fn key(n: u64) -> JobClassBlocker {
    JobClassBlocker::Key(n.to_string())
}

fn kind(n: u64) -> JobClassBlocker {
    JobClassBlocker::Kind(job(n, None, 0).kind)
}

fn host(shown: &str) -> ClaimFilter {
    ClaimFilter {
        labels: [("host".to_owned(), shown.to_owned())].into(),
        ..ClaimFilter::default()
    }
}

/// Drives a ready queue in the same way as `Admission`.
#[derive(Default)]
struct Backlog {
    ready: ReadyQueue,
    stored: FakeStoredQueue,
    blocked: BTreeSet<JobClassBlocker>,
    reading: Option<ReadyPage>,
    rows_read: usize,
    peak_bytes: usize,
}

impl Backlog {
    fn new(mut ready: ReadyQueue, bytes: usize) -> Self {
        ready.allow(bytes);
        Self {
            ready,
            ..Self::default()
        }
    }

    fn put(&mut self, n: u64, job: LineValue) {
        if self.stored.0.insert(order(n), job.clone()).is_none() {
            self.ready.prepare_for(&job);
            self.ready.offer(offer(order(n), job));
        }
    }

    fn release(&mut self, by: &JobClassBlocker) {
        if self.blocked.remove(by) && self.ready.is_held(by) {
            self.ready.release(by);
        }
    }

    fn blocker(&self, job: &LineValue) -> Option<JobClassBlocker> {
        let key = job.concurrency_key.clone().map(JobClassBlocker::Key);
        let kind = JobClassBlocker::Kind(job.kind.clone());
        std::iter::once(kind)
            .chain(key)
            .find(|by| self.blocked.contains(by))
    }

    /// Grants a job from memory.
    fn pick(&mut self, filter: &ClaimFilter) -> Option<u64> {
        while let Some((place, job)) = self.ready.find(filter, Timestamp::EPOCH) {
            let (place, job) = (place.clone(), job.clone());
            self.peak_bytes = self.peak_bytes.max(self.ready.bytes());
            if let Some(by) = self.blocker(&job) {
                self.ready.hold(by, 4, &job);
                continue;
            }
            let first = self.stored.0.iter().find(|(_, it)| **it == job);
            assert_eq!(first.map(|it| it.0), Some(&place), "first of its class");
            self.ready.take(&place).unwrap();
            self.ready.end_key_turn(filter, place.0, &job);
            self.ready.look_before(filter, &place);
            self.stored.0.remove(&place);
            return Some(place.1.since(Timestamp::EPOCH).0);
        }
        if !self.ready.is_empty() {
            self.ready.look_deeper(filter);
        }
        None
    }

    /// Merges the page that is being read, or begins the next one. Returns whether there was one.
    fn read(&mut self) -> bool {
        if let Some(page) = self.reading.take() {
            self.rows_read += page.items.len();
            self.ready.end_page(page);
            return true;
        }
        let wanted = self.ready.begin_page();
        self.reading = wanted.map(|it| self.stored.read(&ReadyPageRequest { rows: 7, ..it }));
        self.reading.is_some()
    }

    /// Grants a job of the current turn.
    fn claim(&mut self, filter: &ClaimFilter) -> Option<u64> {
        for _ in 0..20_000 {
            let picked = self.pick(filter);
            if picked.is_some() || !self.read() {
                return picked;
            }
        }
        panic!("reading never ends");
    }

    /// Grants every job that may run.
    fn drain(&mut self, filter: &ClaimFilter) -> Vec<u64> {
        let mut granted = Vec::new();
        for _ in 0..500 {
            granted.extend(std::iter::from_fn(|| self.claim(filter)));
            let may_run = |it: &LineValue| {
                filter.admits(&it.kind, &it.requires) && self.blocker(it).is_none()
            };
            if !self.stored.0.values().any(may_run) {
                return granted;
            }
            self.ready.next_turn();
        }
        panic!("a job for {filter:?} is stuck in {:?}", self.ready);
    }
}

#[test]
fn a_busy_key_with_many_classes_keeps_its_order_and_delays_no_other_job() {
    let (mut backlog, any) = (Backlog::new(ReadyQueue::empty(), 8 * ALLOWANCE), host("*"));
    backlog.blocked.insert(key(0));
    for n in 0..600 {
        // Every seventh job is in one class, which must not overtake the evicted ones.
        backlog.put(n, job(0, Some(0), if n % 7 == 0 { 0 } else { n }));
        assert_eq!(backlog.claim(&any), None);
    }
    for n in 0..600 {
        backlog.release(&key(0));
        assert_eq!(backlog.claim(&any), Some(n));
        backlog.blocked.insert(key(0));
        backlog.put(1_000 + n, job(1, None, n));
        assert_eq!(backlog.pick(&any), Some(1_000 + n), "needs no read");
        assert_eq!(backlog.claim(&any), None);
    }
    assert!(
        backlog.peak_bytes < 16 * ALLOWANCE,
        "{}",
        backlog.peak_bytes
    );
    assert!(backlog.rows_read < 6_000, "{}", backlog.rows_read);
    backlog.release(&key(0));
    assert_eq!(backlog.claim(&any), None);
    assert!(backlog.ready.is_idle());
}

#[test]
fn more_blocked_keys_or_kinds_than_fit_in_memory_take_turns() {
    for by_key in [true, false] {
        let (mut backlog, any) = (Backlog::new(ReadyQueue::unread(), ALLOWANCE), host("*"));
        let blocker = if by_key { key } else { kind };
        backlog.blocked.extend((0..199).map(blocker));
        for n in 0..400 {
            let (kind, key) = if by_key {
                (0, Some(n % 200))
            } else {
                (n % 200, None)
            };
            backlog.put(n, job(kind, key, 0));
        }
        assert_eq!(backlog.drain(&any), [199, 399]);
        assert!(backlog.ready.takes_turns());
        backlog.release(&blocker(70));
        assert_eq!(backlog.drain(&any), [70, 270]);
        assert!(backlog.peak_bytes < 4 * ALLOWANCE, "{}", backlog.peak_bytes);
        backlog.blocked.clear();
        backlog.ready.release_all();
        assert_eq!(backlog.drain(&any).len(), 396);
    }
}

#[test]
fn cancelling_every_cached_job_loads_the_next_ones() {
    let mut backlog = Backlog::new(ReadyQueue::empty(), ALLOWANCE);
    for n in 0..3 {
        backlog.put(n, job(0, None, n));
    }
    for n in 0..2 {
        backlog.stored.0.remove(&order(n));
        backlog.ready.withdraw(&order(n));
    }
    assert_eq!(backlog.claim(&host("*")), Some(2));
}

proptest! {
    /// After any sequence of operations, a waiting worker gets every job that it may run, each class in order.
    #[test]
    fn evicting_blocked_jobs_loses_none(
        steps in proptest::collection::vec((0..20_u8, 0..200_u64), 1..400),
        keys in 1..24_u64, hosts in 1..8_u64, kibibytes in 4..48_usize, unread in any::<bool>(),
        is_fair in any::<bool>(),
    ) {
        let ready = if unread { ReadyQueue::unread() } else { ReadyQueue::empty() };
        let mut backlog = Backlog::new(ready, kibibytes * 1024);
        backlog.ready.set_fair_keys(is_fair);
        backlog.blocked.extend((0..keys).map(key));
        let filters = ["1", "0,2", "*"].map(host);
        for (step, n) in steps {
            let by = if n % 5 == 0 { kind(n % 3) } else { key(n % keys) };
            match step {
                0..6 => backlog.put(n, job(n % 3, (n % 7 > 0).then_some(n / 2 % keys), n / 3 % hosts)),
                6 if backlog.stored.0.remove(&order(n)).is_some() => backlog.ready.withdraw(&order(n)),
                7..10 => drop(backlog.pick(&filters[usize::from(step - 7)])),
                10 => drop(backlog.claim(&host("*"))),
                11 | 12 => drop(backlog.blocked.insert(by)),
                13 | 14 => backlog.release(&by),
                15 => backlog.ready.next_turn(),
                _ => drop(backlog.read()),
            }
        }
        for _ in 0..2 {
            for filter in &filters {
                backlog.drain(filter);
            }
            backlog.blocked.clear();
            backlog.ready.release_all();
        }
        prop_assert!(backlog.stored.0.is_empty());
    }
}
