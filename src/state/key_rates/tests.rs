//! Tests the lifetime and the number of the limiters for `rate_per_key`.

use super::*;
use crate::testkit::{StateFixture, TENANT, rows, submission, submit_command};
use punctual_base::ids::{QueueId, QueueNo};
use punctual_base::time::Millis;
use punctual_model::command::Expect;
use punctual_model::command::outcome::{GrantResult, Outcome};
use punctual_model::queue::QueueSpec;

fn allow_one_per(world: &mut StateFixture, per: Millis) {
    let (count, burst) = (1, 1);
    let spec = QueueSpec {
        rate_per_key: Some(RateLimit { count, per, burst }),
        ..QueueSpec::default()
    };
    world.put_queue(QueueId::default_queue(), spec, Expect::Any);
}

fn starts(world: &mut StateFixture, key: Option<&str>) -> bool {
    let mut job = submission(world.now);
    job.template.concurrency_key = key.map(str::to_owned);
    let Outcome::Submitted { execution, .. } = world.one(submit_command(job)) else {
        panic!("not submitted");
    };
    let result = world.grant_all("w", &[&execution]).pop();
    matches!(result, Some(GrantResult::Granted(_)))
}

#[test]
fn a_limiter_is_stored_until_it_has_recovered() {
    let mut world = StateFixture::new();
    let stored = |world: &StateFixture| rows(&world.store, Family::Meta, &[keys::KEY_RATE]).len();
    allow_one_per(&mut world, Millis::secs(2));
    let started = [Some("a"), Some("a"), Some("b"), None, None].map(|key| starts(&mut world, key));
    assert_eq!(started, [true, false, true, true, true]);
    world.advance(Millis(1_999));
    assert!(!starts(&mut world, Some("a")));
    assert_eq!(stored(&world), 2);
    world.advance(Millis(200));
    assert!(starts(&mut world, None));
    assert_eq!(stored(&world), 0);
    assert_eq!(world.state.key_rates, KeyRates::default());
}

#[test]
fn a_changed_rate_applies_at_once() {
    let mut world = StateFixture::new();
    for per in [Millis::days(1), Millis::secs(1)] {
        allow_one_per(&mut world, per);
        assert!(starts(&mut world, Some("a")));
        assert!(!starts(&mut world, Some("a")));
    }
}

#[test]
fn too_many_limiters_delay_only_their_tenants_other_keys() {
    let mut world = StateFixture::new();
    allow_one_per(&mut world, Millis::secs(1));
    assert!(starts(&mut world, Some("known")));
    for hash in 1..KEY_RATES.max / 2 {
        world.state.key_rates.set((hash, TENANT), u64::MAX / 2);
    }
    let is_blocked = |tenant, key, after| {
        let subject = GrantSubject {
            tenant: Some(tenant),
            queue: Some(QueueNo::DEFAULT),
            kind: None,
            key: Some(key),
        };
        blocked_until(&world.state, world.now.plus(Millis(after)), subject, 0).is_some()
    };
    assert!(is_blocked(TENANT, "new", 1_000));
    assert!(!is_blocked(TENANT, "known", 1_000));
    assert!(!is_blocked(TenantNo(9), "new", 0));
    assert!(!is_blocked(TENANT, "new", 1_200));
}
