//! Tests when a circuit breaker engages and recovers, and which failures do not use up an attempt.

use super::*;
use crate::testkit::*;
use BrakeState::{Engaged, Opening, Released};
use punctual_base::ids::ExecutionId;
use punctual_model::circuit_breaker::BrakeSpec;
use punctual_model::command::leases::ReportAction;
use punctual_model::command::outcome::GrantResult;
use punctual_model::execution::FinalReason;

const PROBE: Millis = Millis::secs(2);

fn scope() -> BrakeScope {
    BrakeScope::Kind(template().kind)
}

/// Configures a circuit breaker that engages when three of the last four attempts fail.
fn set(world: &mut StateFixture, is_manual: bool) {
    world.put_breaker(
        scope(),
        Some(BrakeSpec {
            is_manual,
            window: 4,
            probe_every: PROBE,
            ..BrakeSpec::default()
        }),
    );
}

fn world_with_breaker(is_manual: bool) -> StateFixture {
    let mut world = StateFixture::new();
    set(&mut world, is_manual);
    world
}

fn brake(world: &StateFixture) -> &Brake {
    &world.state.breakers[&scope()]
}

fn attempt(world: &mut StateFixture, id: &ExecutionId, action: ReportAction) -> BrakeState {
    world.advance(PROBE);
    let lease = world.grant("w", id).lease;
    world.report("w", &lease, action);
    brake(world).state()
}

fn run_new_job(world: &mut StateFixture, action: ReportAction) -> BrakeState {
    let id = world.plain();
    attempt(world, &id, action)
}

#[test]
fn it_engages_above_its_share_of_the_latest_attempts_and_lets_single_probes_through() {
    let mut world = world_with_breaker(false);
    for action in [fail(), fail(), complete(), complete(), fail(), fail()] {
        assert_eq!(run_new_job(&mut world, action), Released);
    }
    assert_eq!(run_new_job(&mut world, fail()), Engaged);
    let (a, b) = (world.plain(), world.plain());
    for (wait, expected) in [(PROBE.0 - 1, 0), (1, 1), (PROBE.0 - 1, 0), (1, 1)] {
        world.advance(Millis(wait));
        let results = world.grant_all("w", &[&a, &b]);
        assert_eq!(
            results
                .iter()
                .filter(|r| matches!(r, GrantResult::Granted(_)))
                .count(),
            expected
        );
    }
}

#[test]
fn lost_leases_releases_and_permanent_failures_are_not_counted() {
    let mut world = world_with_breaker(false);
    let mut fatal = fail();
    if let ReportAction::Fail { retryable, .. } = &mut fatal {
        *retryable = false;
    }
    run_new_job(&mut world, fatal);
    run_new_job(&mut world, release(Millis::ZERO));
    let id = world.plain();
    let lease = world.grant("w", &id).lease;
    world.advance(LEASE);
    world.expire(&lease);
    assert_eq!(brake(&world).failures, 0);
}

#[test]
fn jobs_started_before_engaging_use_no_attempt_and_start_no_recovery() {
    let mut world = world_with_breaker(false);
    let ids = [world.plain(), world.plain()];
    let [good, bad] = ids.map(|id| world.grant("w", &id).lease);
    for _ in 0..3 {
        run_new_job(&mut world, fail());
    }
    world.report("w", &good, complete());
    assert_eq!(brake(&world).state(), Engaged);
    assert_eq!(run_new_job(&mut world, complete()), Opening);
    assert!(
        world.effects.contains(&Effect::ReviewAdmission),
        "the leader does not wait for the time of the next probe"
    );
    world.report("w", &bad, fail());
    let row = world.must_open(&bad.execution);
    assert_eq!(
        (row.attempts_started, row.spared, brake(&world).failures),
        (0, 1, 0)
    );
}

#[test]
fn a_breaker_recovers_in_timed_steps_and_engages_again_on_failures() {
    let mut world = world_with_breaker(true);
    assert_eq!(run_new_job(&mut world, complete()), Engaged, "by hand");
    set(&mut world, false);
    for (action, state) in [
        (complete(), Opening),
        (fail(), Opening),
        (fail(), Opening),
        (fail(), Engaged),
    ] {
        assert_eq!(run_new_job(&mut world, action), state);
    }
    for step in 0..STEPS {
        // Each recovery step takes five seconds.
        for _ in 0..3 {
            run_new_job(&mut world, complete());
            assert_eq!(brake(&world).rate().unwrap().count, 1 << step);
        }
    }
    assert_eq!(run_new_job(&mut world, complete()), Released);
}

#[test]
fn broken_work_still_ends_and_a_single_attempt_is_never_repeated() {
    for (max_attempts, leases) in [(1, 1), (2, SPARED.max + 2)] {
        let mut world = world_with_breaker(true);
        let mut wanted = submission(START);
        wanted.template.retry.max_attempts = max_attempts;
        let id = world.submit(wanted);
        for _ in 0..leases {
            world.advance(Millis::minutes(1));
            world.process_due();
            attempt(&mut world, &id, fail());
        }
        assert_eq!(
            world.must_have_ended(&id).reason,
            FinalReason::AttemptsExhausted
        );
    }
}

#[test]
fn the_number_of_circuit_breakers_is_limited() {
    let mut world = StateFixture::new();
    let put = |n, spec| {
        let scope = BrakeScope::Key {
            tenant: tenant_id("default"),
            key: format!("k{n}"),
        };
        by_anyone(PutBrake { scope, spec }.into(), None)
    };
    let puts = (0..=BRAKES.max).map(|n| put(n, Some(BrakeSpec::default())));
    let outcomes = world.apply(puts.chain([put(0, None)]).collect());
    assert!(matches!(
        outcomes[..],
        [
            ..,
            Outcome::Written { .. },
            Outcome::Refused(_),
            Outcome::Written { .. }
        ]
    ));
}
