//! Tests the turns of concurrency keys in a queue with `fair_keys`.

use super::*;

/// A ready queue's allowance on a node with 256 MiB.
const ALLOWANCE: usize = 2 << 20;

/// Drives a ready queue in the same way as `Admission`.
struct FairBacklog {
    ready: ReadyQueue,
    stored: FakeStoredQueue,
    added: u64,
    rows_read: usize,
}

impl FairBacklog {
    fn new(mut ready: ReadyQueue, bytes: usize) -> Self {
        ready.set_fair_keys(true);
        ready.allow(bytes);
        Self {
            ready,
            stored: FakeStoredQueue::default(),
            added: 0,
            rows_read: 0,
        }
    }

    fn add(&mut self, count: usize, rank: u8, job: &LineValue) {
        for _ in 0..count {
            self.added += 1;
            let mut new = offer(order(self.added), job.clone());
            (new.order.0, new.is_limited) = (rank, false);
            self.stored.0.insert(new.order.clone(), job.clone());
            self.ready.prepare_for(job);
            self.ready.offer(new);
        }
    }

    fn read(&mut self) -> bool {
        let Some(wanted) = self.ready.begin_page() else {
            return false;
        };
        let mut page = self.stored.read(&wanted);
        page.items.iter_mut().for_each(|it| it.is_limited = false);
        page.scanned = page.items.len();
        self.rows_read += page.scanned;
        self.ready.end_page(page);
        true
    }

    /// Starts a job and returns its key, or `-`. Pages are read as late as possible, as if workers were very fast.
    fn start(&mut self, filter: &ClaimFilter) -> String {
        loop {
            if let Some((place, _)) = self.ready.find(filter, Timestamp::EPOCH) {
                let place = place.clone();
                let job = self.ready.take(&place).unwrap();
                self.ready.end_key_turn(filter, place.0, &job);
                self.ready.look_before(filter, &place);
                self.stored.0.remove(&place).expect("it starts once");
                return job.concurrency_key.unwrap_or_else(|| "-".into());
            }
            self.ready.look_deeper(filter);
            assert!(self.read(), "no job is left");
        }
    }

    fn starts(&mut self, count: usize) -> Vec<String> {
        Vec::from_iter((0..count).map(|_| self.start(&ClaimFilter::default())))
    }
}

#[test]
fn a_third_key_starts_third_behind_two_backlogs_also_after_an_election() {
    for ready in [ReadyQueue::empty(), ReadyQueue::unread()] {
        let mut backlog = FairBacklog::new(ready, ALLOWANCE);
        for (count, key) in [(100_000, "a"), (100_000, "b"), (1, "c")] {
            backlog.add(count, 4, &keyed("k", key));
        }
        assert_eq!(backlog.starts(5).concat(), "abcab");
        backlog.add(1, 4, &keyed("k", "d"));
        assert_eq!(backlog.starts(4).concat(), "abda");
        assert!(backlog.rows_read < 210_000, "{}", backlog.rows_read);
    }
}

#[test]
fn a_key_has_one_turn_for_all_its_kinds_and_priority_comes_first() {
    let mut backlog = FairBacklog::new(ReadyQueue::empty(), ALLOWANCE);
    for kind in ["x", "y", "z"] {
        backlog.add(1, 4, &keyed(kind, "a"));
        backlog.add(1, 4, &value(kind));
    }
    backlog.add(3, 4, &keyed("x", "b"));
    backlog.add(2, 3, &keyed("x", "U"));
    backlog.add(2, 3, &keyed("x", "V"));
    assert_eq!(backlog.starts(13).concat(), "UVUVa-ba-ba-b");
    assert!(backlog.ready.is_idle());
}

#[test]
fn ageing_chooses_the_priority_and_its_keys_take_turns() {
    let mut backlog = FairBacklog::new(ReadyQueue::empty(), ALLOWANCE);
    backlog.ready.age_by(Some(Millis(10)));
    backlog.add(2, 4, &keyed("k", "a"));
    backlog.added += 100;
    backlog.add(2, 4, &keyed("k", "b"));
    backlog.add(1, 3, &keyed("k", "U"));
    assert_eq!(backlog.starts(5).concat(), "abaUb");
}

#[test]
fn a_worker_does_not_use_up_the_turns_of_jobs_that_it_cannot_run() {
    let mut backlog = FairBacklog::new(ReadyQueue::empty(), ALLOWANCE);
    for (kind, key) in [("fast", "a"), ("slow", "a"), ("slow", "b")] {
        backlog.add(4, 4, &keyed(kind, key));
    }
    for key in ["a", "b", "a", "b"] {
        assert_eq!(backlog.start(&takes("fast")), "a");
        assert_eq!(backlog.start(&takes("slow")), key);
    }
}

#[test]
fn slow_reads_supply_every_key() {
    let mut backlog = FairBacklog::new(ReadyQueue::unread(), ALLOWANCE / 32);
    for key in ["a", "b", "c"] {
        backlog.add(2_000, 4, &keyed("k", key));
    }
    let started = backlog.starts(1_500).concat();
    for key in ["a", "b", "c"] {
        let count = started.matches(key).count();
        assert!((400..600).contains(&count), "{key}: {count}");
    }
}

#[test]
fn keys_beyond_memory_pass_a_backlog_in_order_of_arrival() {
    for ready in [ReadyQueue::empty(), ReadyQueue::unread()] {
        let mut backlog = FairBacklog::new(ready, ALLOWANCE);
        backlog.add(5_000, 4, &keyed("k", "big"));
        let keys = Vec::from_iter((0..5_000).map(|n| n.to_string()));
        for key in &keys {
            backlog.add(1, 4, &keyed("k", key));
        }
        let mut started = Vec::new();
        for _ in 0..101 {
            started.extend(backlog.starts(50));
            backlog.read();
            assert!(backlog.ready.bytes() < 2 * ALLOWANCE);
        }
        started.retain(|key| key != "big");
        assert_eq!(started, keys);
        assert!(backlog.rows_read < 60_000, "{}", backlog.rows_read);
    }
}

#[test]
fn busy_keys_that_fill_the_memory_starve_no_other() {
    let mut backlog = FairBacklog::new(ReadyQueue::empty(), ALLOWANCE / 32);
    for n in 0..300 {
        backlog.add(1, 4, &keyed("k", &(n / 3).to_string()));
    }
    let mut seen = BTreeSet::new();
    for _ in 0..400 {
        let key = backlog.start(&ClaimFilter::default());
        backlog.add(1, 4, &keyed("k", &key));
        backlog.read();
        seen.insert(key);
    }
    assert_eq!(seen.len(), 100);
}
