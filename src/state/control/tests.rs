//! Tests the eviction of old plans, which the randomized tests are too short to reach.

use super::ResourceRegistry;
use crate::testkit::{StateFixture, by_anyone};
use punctual_base::limits;
use punctual_model::command::Command;
use punctual_model::command::control::{PlanReview, PutPlan, PutPlanPart, ReviewPlan};
use punctual_model::control::{Evaluation, FrozenPlan, PlanPart, PlannedChange};

fn stored(number: u64) -> [Command; 2] {
    let (hash, part) = (
        number.to_string(),
        PlanPart {
            changes: vec![PlannedChange::default()],
        },
    );
    let frozen = FrozenPlan {
        hash: hash.clone(),
        parts: vec![1],
        ..FrozenPlan::default()
    };
    [
        PutPlan {
            frozen,
            author: "ci".into(),
            source_ref: None,
            evaluation: Evaluation::default(),
        }
        .into(),
        PutPlanPart {
            hash,
            base_hash: String::new(),
            number: 0,
            part,
        }
        .into(),
    ]
}

#[test]
fn the_oldest_unapproved_plan_is_evicted() {
    let mut world = StateFixture::new();
    let approve = ReviewPlan {
        hash: "0".into(),
        review: PlanReview::Approve("ada".into()),
    };
    let commands = stored(0)
        .into_iter()
        .chain([approve.into()])
        .chain((1..=limits::PLANS.max).flat_map(stored));
    world.apply(commands.map(|command| by_anyone(command, None)).collect());
    let plans = ResourceRegistry(&world.store).plans().unwrap();
    assert_eq!(
        (plans.len(), &*plans[0].frozen.hash, &*plans[1].frozen.hash),
        (500, "0", "2")
    );
}
