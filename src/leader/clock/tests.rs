//! Tests each row of the clock table in ARCHITECTURE.md, and how timestamps advance between elections.

use parking_lot::Mutex;

use super::PeerVerdict::{Agree, Alone, Disagree, Unknown};
use super::*;

/// Wall and monotonic clock.
struct Hands(Mutex<(i64, u64)>);

impl Clock for Hands {
    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(self.0.lock().0)
    }

    fn monotonic(&self) -> Millis {
        Millis(self.0.lock().1)
    }
}

struct Says(Mutex<PeerVerdict>);

impl PeerClocks for Says {
    fn judge(&self, _: Timestamp) -> PeerVerdict {
        *self.0.lock()
    }
}

const T: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;
const BOUNDS: ClockBounds = ClockBounds {
    skew: Millis(500),
    leap: Millis(60_000),
};

fn at(ms: i64) -> Timestamp {
    Timestamp::from_millis(T + ms)
}

struct Bench {
    hands: Arc<Hands>,
    says: Arc<Says>,
    stamps: StampClock,
    last: Timestamp,
}

impl Bench {
    /// Starts a process at `T` on a machine that has been up for `up` milliseconds. `kept` is the saved trusted time,
    /// in milliseconds relative to `T`.
    fn start(verdict: PeerVerdict, up: u64, kept: Option<i64>) -> Self {
        let hands = Arc::new(Hands(Mutex::new((T, up))));
        let says = Arc::new(Says(Mutex::new(verdict)));
        let kept = kept.map(|ms| at(ms).minus(Millis(up)));
        let clock = Arc::clone(&hands) as Arc<dyn Clock>;
        let peers = Arc::clone(&says) as Arc<dyn PeerClocks>;
        Self {
            hands,
            says,
            stamps: StampClock::new(clock, peers, kept, BOUNDS),
            last: Timestamp::MIN,
        }
    }

    /// A node that became leader at `T` with a correct wall clock.
    fn leading(verdict: PeerVerdict) -> Self {
        let mut bench = Self::start(Agree, 5_000, None);
        // Skip the initial wait for the other nodes' clocks.
        bench.stamps.begun = Millis(0);
        bench.stamps.observe(at(-10));
        bench.says(verdict);
        assert_eq!(bench.stamps.take_office(at(0)), Standing::Leads);
        bench
    }

    fn says(&self, verdict: PeerVerdict) {
        *self.says.0.lock() = verdict;
    }

    /// Lets `real` milliseconds pass, and moves the wall clock by `jump` on top.
    fn pass(&self, real: u64, jump: i64) {
        let mut hands = self.hands.0.lock();
        hands.0 += i64::try_from(real).expect("small") + jump;
        hands.1 += real;
    }

    /// The next timestamp, in milliseconds after `T`.
    fn stamp(&mut self) -> i64 {
        let at = self.stamps.stamp();
        assert!(at >= self.last, "stamps never go back");
        self.last = at;
        at.millis() - T
    }

    /// Lets time pass, then returns the next timestamp.
    fn later(&mut self, real: u64, jump: i64) -> i64 {
        self.pass(real, jump);
        self.stamp()
    }

    /// Returns whether time follows the wall clock, and how far the wall clock is ahead.
    fn state(&mut self) -> (bool, i64) {
        let state = self.stamps.state();
        (state.accepted, state.ahead_ms)
    }
}

/// Checks the decision of a node that is elected while its wall clock is wrong.
#[test]
fn who_may_lead_and_by_which_clock() {
    // Columns: the wall clock's error, the peers' verdict, the expected decision, and whether time follows the wall
    // clock if the node must lead anyway.
    let rows = [
        (0, Unknown, Standing::Leads, true),
        (59_000, Unknown, Standing::Leads, true),
        (59_000, Alone, Standing::Leads, true),
        (-59_000, Unknown, Standing::Leads, true),
        (59_000, Disagree, Standing::GivesWay, false),
        (61_000, Agree, Standing::Leads, true),
        (-61_000, Agree, Standing::Leads, true),
        (61_000, Unknown, Standing::GivesWay, false),
        (-61_000, Unknown, Standing::GivesWay, false),
        (100 * 24 * HOUR, Disagree, Standing::GivesWay, false),
        (61_000, Alone, Standing::Leads, false),
        (-61_000, Alone, Standing::Leads, false),
    ];
    for (off, verdict, expected, follows) in rows {
        // A follower, which has seen entries of a leader until ten seconds ago.
        let mut bench = Bench::start(Unknown, 5_000, Some(0));
        bench.stamps.observe(at(0));
        bench.pass(20_000, 0);
        bench.stamps.observe(at(20_000));
        bench.pass(10_000, off);
        bench.says(verdict);
        let case = format!("{off} ms off, others: {verdict:?}");
        let first = bench.stamps.take_office(at(20_000));
        assert_eq!(first, expected, "{case}");
        if first == Standing::GivesWay {
            bench.pass(1_000, 0);
            let again = bench.stamps.take_office(at(20_000));
            assert_eq!(again, Standing::Leads, "nobody else could: {case}");
        }
        assert_eq!(bench.state().0, follows, "{case}");
        let real = bench.hands.0.lock().0 - T - off;
        let shown = bench.stamp();
        let expected = match follows {
            true => (real + off).max(20_000),
            false => real,
        };
        assert_eq!(shown, expected, "{case}");
        let ahead = bench.stamps.retained_until().millis() - T - real;
        assert!(
            ahead <= 60_000 || verdict == Agree,
            "history is kept: {case}"
        );
    }
}

#[test]
fn without_a_word_time_goes_on_at_its_speed_until_there_is_one() {
    let mut bench = Bench::leading(Unknown);
    bench.pass(10, HOUR);
    assert_eq!(bench.stamp(), 10, "a leap is not followed");
    assert!(bench.stamps.is_outdated(), "it ends the office");
    assert_eq!(bench.stamps.take_office(at(10)), Standing::GivesWay);
    assert_eq!(bench.stamps.take_office(at(10)), Standing::Leads);
    assert_eq!(bench.state(), (false, HOUR));
    assert_eq!(bench.later(3 * 60_000, 0), 180_010);
    assert!(!bench.stamps.is_outdated(), "nothing has changed");
    // Once a majority agrees, leadership restarts and time follows the wall clock.
    bench.says(Agree);
    assert!(bench.stamps.is_outdated());
    assert_eq!(bench.stamps.take_office(at(180_010)), Standing::Leads);
    assert_eq!(bench.stamps.take_leap(), Some(HOUR));
    assert_eq!(bench.state(), (true, 0));
    assert_eq!(bench.stamp(), HOUR + 180_010);
    assert!(!bench.stamps.is_outdated());
}

#[test]
fn an_operator_vouches_for_the_clock_as_it_is_and_for_no_later_leap() {
    for verdict in [Alone, Unknown, Disagree] {
        let mut bench = Bench::leading(Alone);
        bench.pass(10, HOUR);
        bench.says(verdict);
        let _gave_way = bench.stamps.take_office(at(10));
        assert_eq!(bench.stamps.take_office(at(10)), Standing::Leads);
        assert_eq!(bench.state(), (false, HOUR), "{verdict:?}");
        assert!(!bench.stamps.is_outdated(), "{verdict:?}");
        bench.stamps.accept();
        assert!(bench.stamps.is_outdated(), "{verdict:?}");
        assert_eq!(bench.stamps.take_office(at(10)), Standing::Leads);
        assert_eq!(bench.later(10, 0), HOUR + 20, "{verdict:?}");
        assert!(!bench.stamps.is_outdated(), "{verdict:?}");
        bench.pass(10, HOUR);
        assert_eq!(bench.stamp(), HOUR + 30, "{verdict:?}");
        assert!(bench.stamps.is_outdated(), "{verdict:?}");
    }
}

/// A single node starts after a week of downtime. Columns: the machine's uptime, whether trusted time was saved, the
/// wall clock's error, and whether the wall clock is accepted.
#[test]
fn a_node_without_others_starts_by_itself_when_its_machine_explains_the_gap() {
    const WEEK: i64 = 7 * 24 * HOUR;
    let rows = [
        // The machine kept running, so its monotonic clock covers the week.
        (WEEK as u64 + 1, true, 0, true),
        (WEEK as u64 + 1, true, HOUR, false),
        (WEEK as u64 + 1, true, -HOUR, false),
        // The machine was off. Its clock is accepted once it has had time to synchronise.
        (30_000, false, 0, false),
        (120_000, false, 0, true),
        (120_000, false, -2 * WEEK, false),
    ];
    for (up, is_kept, off, expected) in rows {
        let case = format!("up for {up} ms, {off} ms off");
        let mut bench = Bench::start(Alone, up, is_kept.then_some(-off));
        let stopped = at(-off - WEEK);
        assert_eq!(bench.stamps.take_office(stopped), Standing::Leads, "{case}");
        assert_eq!(bench.state().0, expected, "{case}");
        if up == 30_000 {
            bench.pass(90_000, 0);
            assert!(bench.stamps.is_outdated(), "{case}");
            assert_eq!(bench.stamps.take_office(stopped), Standing::Leads);
            assert_eq!(bench.state(), (true, 0), "{case}");
        }
    }
}

#[test]
fn a_node_that_has_just_started_waits_for_the_others_clocks() {
    // With entries an hour old, and without any.
    for replicated in [at(-HOUR), Timestamp::EPOCH] {
        let mut bench = Bench::start(Unknown, 5_000, None);
        assert_eq!(bench.stamps.take_office(replicated), Standing::Waits);
        bench.pass(1_000, 0);
        bench.says(Agree);
        assert_eq!(bench.stamps.take_office(replicated), Standing::Leads);
        assert_eq!(bench.state(), (true, 0));
    }
    // No peer responds. A new cluster has no data at risk, so it may use its own clock.
    let mut bench = Bench::start(Unknown, 5_000, None);
    bench.pass(3_000, 0);
    assert_eq!(
        bench.stamps.take_office(Timestamp::EPOCH),
        Standing::GivesWay
    );
    assert_eq!(bench.stamps.take_office(Timestamp::EPOCH), Standing::Leads);
    assert_eq!(bench.state(), (true, 0));
    assert!(!bench.stamps.is_outdated());
}

#[test]
fn small_steps_are_followed_and_do_not_add_up_to_a_leap_without_a_word() {
    let mut bench = Bench::leading(Alone);
    assert_eq!(bench.later(100, 0), 100);
    assert_eq!(bench.later(100, 400), 600);
    assert_eq!(bench.later(1_000, -300), 1_300);
    assert!(!bench.stamps.is_outdated());
    // The clock gains fifty seconds each hour. The second step exceeds the limit.
    let mut ahead = 0;
    for step in 0..5 {
        bench.pass(3_600_000, 50_000);
        let now = bench.last;
        assert_eq!(bench.stamps.take_office(now), Standing::Leads);
        let real = 1_200 + (step + 1) * HOUR;
        ahead = ahead.max(bench.stamp() - real);
        assert_eq!(bench.state().0, step == 0, "{step}");
    }
    assert!((50_000..=60_500).contains(&ahead), "{ahead}");
    // A drift of one second per day is normal.
    let mut bench = Bench::leading(Alone);
    for day in 0..200 {
        bench.pass(24 * HOUR as u64, 1_000);
        assert!(bench.stamps.is_outdated());
        let now = bench.last;
        assert_eq!(bench.stamps.take_office(now), Standing::Leads);
        assert!(bench.state().0, "{day}");
    }
}

#[test]
fn a_wall_clock_behind_makes_stamps_go_at_half_speed_until_it_is_met() {
    let mut bench = Bench::leading(Unknown);
    bench.pass(1_000, -400);
    assert_eq!(bench.stamps.take_office(at(1_000)), Standing::Leads);
    assert_eq!(bench.state(), (true, -400));
    for step in 1..=100 {
        // Advance one millisecond at a time, to check that half milliseconds are not rounded away.
        assert_eq!(bench.later(1, 0), 1_000 + step / 2);
    }
    assert_eq!(bench.later(699, 0), 1_399);
    assert_eq!(bench.later(1, 0), 1_400);
    assert_eq!(bench.later(100, 0), 1_500);
}

#[test]
fn what_another_leader_stamped_is_not_passed_below() {
    let mut bench = Bench::leading(Alone);
    bench.stamps.raise(at(1_000));
    assert_eq!(bench.later(100, 0), 1_000);
    // When time follows the monotonic clock, it continues from the raised value immediately.
    bench.pass(0, HOUR);
    assert_eq!(bench.stamps.take_office(at(1_000)), Standing::Leads);
    bench.stamps.raise(at(5_000));
    assert_eq!(bench.later(100, 0), 5_100);
}

#[test]
fn trusted_time_is_kept_when_it_has_moved() {
    let mut bench = Bench::leading(Alone);
    let zero = at(-5_000);
    assert_eq!(bench.stamps.to_keep(), Some(zero));
    assert_eq!(bench.stamps.to_keep(), None);
    bench.says(Agree);
    bench.pass(10, 900);
    assert!(bench.stamps.is_outdated());
    assert_eq!(bench.stamps.to_keep(), None, "a small step");
    bench.pass(10, HOUR);
    assert!(bench.stamps.is_outdated());
    assert_eq!(bench.stamps.to_keep(), Some(at(HOUR + 900 - 5_000)));
}

#[test]
fn a_confirmed_leap_moves_the_offset_and_stamps_keep_their_speed() {
    for by in [2 * HOUR, -2 * HOUR, 40_000, -40_000] {
        // A follower, which is elected after all clocks were set.
        let mut bench = Bench::start(Agree, 5_000, None);
        bench.stamps.observe(at(-20));
        bench.stamps.observe(at(-10));
        bench.pass(1_000, by);
        assert_eq!(bench.stamps.take_office(at(-10)), Standing::Leads);
        assert_eq!(bench.stamps.correct(at(-10), true), Some(-by));
        assert_eq!(bench.later(500, 0), 1_500);
        assert_eq!(bench.state(), (true, 0));
        assert!(!bench.stamps.is_outdated());
    }
}

#[test]
fn after_a_start_a_clock_ahead_is_an_outage_and_one_behind_a_correction() {
    for (replicated, offset) in [(-HOUR, None), (HOUR, Some(HOUR))] {
        let mut bench = Bench::start(Agree, 5_000, None);
        assert_eq!(bench.stamps.take_office(at(replicated)), Standing::Leads);
        assert_eq!(bench.stamps.correct(at(replicated), true), offset);
        assert_eq!(bench.later(10, 0), replicated.max(0) + 10);
    }
}

#[test]
fn a_node_alone_follows_a_set_back_by_itself_only_soon_after_it_assumed_the_time() {
    for (after, by, follows) in [
        (4_000, -2, true),
        (4_000, 2, false),
        (4_000, -25, false),
        (600_000, -2, false),
    ] {
        let mut bench = Bench::start(Alone, 5_000, None);
        assert_eq!(bench.stamps.take_office(Timestamp::EPOCH), Standing::Leads);
        bench.pass(after, by * HOUR);
        assert_eq!(bench.stamps.take_office(at(0)), Standing::Leads);
        assert_eq!(bench.state().0, follows, "{by} h after {after} ms");
    }
}

#[test]
fn a_small_set_back_slows_nothing_and_buys_no_step_forward() {
    let mut bench = Bench::leading(Alone);
    assert_eq!(bench.stamps.correct(at(0), true), None);
    // Columns: the wall clock's step, the new offset, whether the clock is accepted, and the timestamp a second later.
    for (by, offset, accepted, stamp) in [
        (-40_000, Some(40_000), true, 1_000),
        (40_000, None, true, 42_000),
        (-40_000, Some(80_000), true, 43_000),
        (40_000, None, false, 44_000),
    ] {
        let replicated = at(bench.stamp());
        bench.pass(0, by);
        bench.stamps.leave_office();
        assert_eq!(bench.stamps.take_office(replicated), Standing::Leads);
        assert_eq!(bench.stamps.correct(replicated, true), offset);
        assert_eq!((bench.state().0, bench.later(1_000, 0)), (accepted, stamp));
    }
}
