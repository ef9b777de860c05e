//! Tests how runs on every host interact with cancellations, limits, dead hosts and late replays.

use super::*;
use crate::testkit::a_pause;
use punctual_model::batch::KEEP;
use punctual_model::command::admin::PauseScope;
use punctual_model::command::outcome::CancelDid;
use punctual_model::policy::Overlap;

fn pass(world: &mut StateFixture, minutes: u64) {
    for _ in 0..minutes {
        world.advance(Millis::minutes(1));
        world.settle();
    }
}

fn limit_queue(world: &mut StateFixture) {
    let spec = QueueSpec {
        max_leased: Some(1),
        ..QueueSpec::default()
    };
    world.put_queue(queue_id("default"), spec, Expect::Any);
}

fn report_all(world: &mut StateFixture) {
    note(world, ["a", "b", "c"].map(a_host).into());
}

/// A run in which `a` and `b` succeeded and `c` failed.
fn partly_failed(world: &mut StateFixture) -> ExecutionId {
    let run = start(world, 1);
    succeed_on(world, &["a", "b"]);
    world.dead_letter(&on(world, "c"));
    world.settle();
    run
}

#[test]
fn the_next_run_waits_until_the_hosts_of_a_cancelled_one_have_stopped() {
    for is_by_policy in [true, false] {
        let mut world = fleet(EachHost::default());
        let mut put = a_put("s");
        put.spec.each = Some(EachHost::default());
        put.spec.overlap.policy =
            [Overlap::BufferOne, Overlap::CancelRunning][usize::from(is_by_policy)];
        world.put_seen(put);
        let first = start(&mut world, 1);
        let lease = world.grant("w", &on(&world, "a")).lease;
        if !is_by_policy {
            let outcome = world.cancel(&first, CancelMode::Request);
            assert_eq!(outcome, Outcome::Cancelled(CancelDid::Requested));
        }
        start(&mut world, 2);
        assert_eq!(running(&world), ["a"]);
        assert!(
            world
                .lease(&lease.execution)
                .expect("a lease")
                .cancel_requested
        );
        world.expire(&lease);
        world.settle();
        assert_eq!(
            world.must_have_ended(&first).execution.state,
            ExecutionState::Cancelled
        );
        assert_eq!(running(&world), ["a", "b", "c"]);
    }
}

#[test]
fn cancelling_a_run_now_ends_the_leases_of_its_hosts() {
    let mut world = fleet(EachHost::default());
    let run = start(&mut world, 1);
    world.grant("w", &on(&world, "a"));
    world.cancel(&run, CancelMode::Now);
    world.settle();
    assert_eq!(world.all_open(), []);
}

#[test]
fn a_host_that_starts_and_vanishes_stops_the_run() {
    let mut world = fleet(EachHost {
        max_parallel: Some(1),
        max_failures: Some(1),
    });
    let run = start(&mut world, 1);
    let lease = world.grant("w", &on(&world, "a")).lease;
    world.advance(LEASE);
    world.expire(&lease);
    pass(&mut world, 7);
    let counts = world.batch(&run).counts;
    assert_eq!(
        (counts.dead_lettered, counts.expired, counts.cancelled),
        (1, 0, 2)
    );
}

#[test]
fn max_failures_takes_back_the_jobs_that_no_host_has_started() {
    let mut world = fleet(EachHost {
        max_parallel: None,
        max_failures: Some(1),
    });
    let run = start(&mut world, 1);
    world.grant("w", &on(&world, "b"));
    world.dead_letter(&on(&world, "a"));
    world.settle();
    assert_eq!(
        (running(&world), world.batch(&run).counts.cancelled),
        (vec!["b".to_owned()], 1)
    );
}

#[test]
fn a_replay_of_one_host_obeys_max_parallel() {
    let mut world = fleet(EachHost {
        max_parallel: Some(1),
        max_failures: None,
    });
    let blocker = start(&mut world, 1);
    let failed = on(&world, "a");
    world.dead_letter(&failed);
    world.settle();
    assert_eq!(
        world.try_replay(&failed, false),
        Outcome::Refused(Refusal::Overlap { blocker })
    );
}

#[test]
fn time_behind_a_limit_does_not_count_against_a_host() {
    let mut world = fleet(EachHost::default());
    limit_queue(&mut world);
    let run = start(&mut world, 1);
    let lease = world.grant("w", &on(&world, "a")).lease;
    pass(&mut world, 12);
    world.expire(&lease);
    pass(&mut world, 4);
    assert_eq!(running(&world), ["a", "b", "c"]);
    pass(&mut world, 5);
    assert_eq!(world.batch(&run).counts.expired, 2);
}

#[test]
fn a_pause_does_not_count_against_a_host_whenever_it_ends() {
    for lifted_early in [false, true] {
        let mut world = fleet(EachHost::default());
        let scope = PauseScope::Queue(queue_id("default"));
        let until = world
            .now
            .plus(Millis::days(if lifted_early { 99 } else { 2 }));
        world.set_pause(scope.clone(), Some(a_pause(Some(until))));
        let run = start(&mut world, 1);
        world.advance(Millis::days(2));
        if lifted_early {
            world.set_pause(scope, None);
        }
        pass(&mut world, 3);
        assert_eq!(running(&world), ["a", "b", "c"]);
        pass(&mut world, 4);
        assert_eq!(world.batch(&run).counts.expired, 3);
    }
}

#[test]
fn a_queue_that_is_always_full_does_not_excuse_a_dead_host_for_ever() {
    let mut world = fleet(EachHost::default());
    limit_queue(&mut world);
    let other = world.plain();
    world.grant("w", &other);
    start(&mut world, 1);
    world.advance(Millis::days(1));
    note(&mut world, vec![a_host("a")]);
    pass(&mut world, 7);
    assert_eq!(running(&world), ["a"]);
}

#[test]
fn a_replay_leaves_out_the_hosts_that_a_later_run_of_its_time_repaired() {
    let mut world = fleet(EachHost::default());
    let run = partly_failed(&mut world);
    world.advance(Millis::secs(1));
    world.replayed(&run, false);
    world.settle();
    succeed_on(&mut world, &["c"]);
    world.settle();
    world.replayed(&run, true);
    world.settle();
    assert!(running(&world).is_empty());
}

#[test]
fn a_late_replay_leaves_out_the_hosts_that_succeeded() {
    let mut world = fleet(EachHost::default());
    let run = partly_failed(&mut world);
    for _ in 0..3 {
        world.advance(KEEP);
        world.settle();
    }
    report_all(&mut world);
    world.replayed(&run, false);
    world.settle();
    assert_eq!(running(&world), ["c"]);
}

#[test]
fn successes_are_remembered_through_replays_that_did_not_see_those_hosts() {
    let mut world = fleet(EachHost::default());
    let first = partly_failed(&mut world);
    let cancelled = world.replayed(&first, false);
    world.cancel(&cancelled, CancelMode::Now);
    world.advance(FORGET_AFTER);
    note(&mut world, vec![a_host("c")]);
    let third = world.replayed(&cancelled, true);
    world.settle();
    world.dead_letter(&on(&world, "c"));
    world.settle();
    report_all(&mut world);
    world.replayed(&third, false);
    world.settle();
    assert_eq!(running(&world), ["c"]);
}

#[test]
fn a_run_whose_hosts_an_earlier_release_forgot_needs_force() {
    let mut world = fleet_at(3, EachHost::default());
    let run = partly_failed(&mut world);
    world.advance(KEEP);
    world.settle();
    world.raise_level(punctual_base::record::LEVEL);
    report_all(&mut world);
    assert_eq!(
        world.try_replay(&run, false),
        Outcome::Refused(Refusal::HostOutcomesExpired)
    );
    world.replayed(&run, true);
    world.settle();
    assert_eq!(running(&world), ["a", "b", "c"]);
}

#[test]
fn each_forgotten_host_is_audited_once() {
    let mut world = fleet(EachHost::default());
    world.advance(FORGET_AFTER);
    for workers in [vec![a_host("a")], Vec::new(), Vec::new()] {
        note(&mut world, workers);
    }
    let audits = world.audits();
    let forgotten = audits.iter().filter(|line| line.contains("host.forget"));
    assert_eq!(forgotten.count(), 3, "{audits:?}");
}
