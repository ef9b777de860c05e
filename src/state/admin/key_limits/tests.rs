//! Tests changes of rate limits, and the maximum number of concurrency keys with limits.

use super::*;
use crate::apply::apply_batch;
use crate::testkit::*;
use punctual_base::limits::KEYS;
use punctual_base::time::Millis;
use punctual_model::command::outcome::{GrantResult, Refusal};
use punctual_model::command::{CommandBatch, Expect};
use punctual_model::policy::RateLimit;
use punctual_model::queue::KeyState;
use punctual_model::tenant::TenantSpec;
use punctual_store::log::Position;

fn a_key(key: String, rate: Option<RateLimit>) -> PutKey {
    PutKey {
        tenant: tenant_id("default"),
        key,
        max_leased: Some(9),
        rate,
    }
}

#[test]
fn changing_a_key_or_tenant_rate_resets_its_usage() {
    let puts: [fn(&mut StateFixture, Option<RateLimit>) -> Outcome; 2] = [
        |world, rate| world.one(a_key("k".into(), rate).into()),
        |world, rate| {
            let spec = TenantSpec {
                rate,
                ..TenantSpec::default()
            };
            world.put_tenant("default", spec, Expect::Any)
        },
    ];
    for put in puts {
        let mut world = StateFixture::new();
        let mut wanted = submission(world.now);
        wanted.template.concurrency_key = Some("k".into());
        let granted = [1, 1, 2].map(|count| {
            let (per, burst) = (Millis::hours(1), 1);
            put(&mut world, Some(RateLimit { count, per, burst }));
            let id = world.submit(wanted.clone());
            matches!(world.grant_all("w", &[&id])[..], [GrantResult::Granted(_)])
        });
        assert_eq!(granted, [true, false, true]);
    }
}

#[test]
fn the_number_of_keys_with_limits_is_limited() {
    let mut world = StateFixture::new();
    // Add the keys in memory only, because verifying this many stored rows after each entry would take seconds.
    let others = (1..KEYS.max).map(|n| ((TENANT, n.to_string()), KeyState::default()));
    world.state.keys.extend(others);
    let put = |key: &str| by_anyone(a_key(key.into(), None).into(), None);
    let batch = CommandBatch {
        proposed_at: START,
        term: 1,
        commands: ["last", "too-many", "1"].map(put).into(),
    };
    let position = Position {
        term: 1,
        leader: 1,
        index: 1,
    };
    let applied = apply_batch(&mut world.state, &world.store, position, &batch).unwrap();
    assert!(matches!(
        applied.outcomes[..],
        [
            Outcome::Written { .. },
            Outcome::Refused(Refusal::QuotaExceeded { .. }),
            Outcome::Written { .. }
        ]
    ));
}
