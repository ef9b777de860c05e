//! Generates random commands that set concurrency limits and throttles.

use super::{TestRng, jobs, key, kind, queue, rate, set_pause, tenant};
use crate::reference::Model;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::{
    AdminCommand, PauseScope, PromoteParked, PutKey, PutQueue, PutThrottle,
};
use punctual_model::command::{Actor, Command, CommandBatch, Envelope, Expect};
use punctual_model::queue::{QueueDefaults, QueueSpec};
use punctual_model::throttle::ThrottleSpec;

pub(super) fn scope(dice: &mut TestRng) -> PauseScope {
    match dice.below(5) {
        0 => PauseScope::Cluster,
        1 => PauseScope::Tenant(tenant(dice)),
        2 => PauseScope::Queue(queue(dice)),
        3 => PauseScope::Kind(kind(dice)),
        _ => PauseScope::Key {
            tenant: tenant(dice),
            key: key(dice),
        },
    }
}

pub(super) fn command(model: &Model, dice: &mut TestRng) -> AdminCommand {
    match dice.below(6) {
        0 => AdminCommand::PromoteParked(PromoteParked {
            tenant: tenant(dice),
            key: key(dice),
        }),
        1 | 2 => AdminCommand::PutKey(PutKey {
            tenant: tenant(dice),
            key: key(dice),
            max_leased: *dice.pick(&[None, Some(2), Some(4)]),
            rate: None,
        }),
        3 => AdminCommand::PutQueue(PutQueue {
            queue: queue(dice),
            spec: QueueSpec {
                max_leased_per_key: dice.maybe(|dice| 1 + dice.small(3)),
                rate_per_key: dice.maybe(rate),
                ageing: dice.maybe(|_| Millis(1_000)),
                defaults: dice.maybe(|_| {
                    Box::new(QueueDefaults {
                        priority: Some(1),
                        retry: None,
                        timeouts: None,
                    })
                }),
                ..QueueSpec::default()
            },
            expect: Expect::Any,
        }),
        _ => AdminCommand::PutThrottle(PutThrottle {
            scope: scope(dice),
            spec: (!dice.once_in(4)).then(|| ThrottleSpec {
                max_leased: dice.maybe(|dice| 1 + dice.below(4) as u64),
                rate: dice.maybe(rate),
                until: dice.maybe(|_| model.now.plus(Millis(3_500))),
            }),
        }),
    }
}

/// Generates the next log entry for a test focused on limits. In ordinary sequences, too few leases compete for one
/// key.
pub(in crate::reference) fn batch(model: &Model, dice: &mut TestRng) -> CommandBatch {
    if model.now == Timestamp::EPOCH {
        return super::batch(model, dice);
    }
    let one = |_| Envelope {
        actor: Actor::Anonymous,
        ..Envelope::leader(match dice.below(20) {
            0 => Command::Admin(command(model, dice)),
            1 => Command::Admin(set_pause(model, dice)),
            2..=12 if model.open.len() < 40 => Command::Execution(jobs::execution(model, dice)),
            _ => Command::Lease(jobs::lease(model, dice)),
        })
    };
    CommandBatch {
        proposed_at: model.now.plus(Millis(700)),
        term: model.cluster.office_term,
        commands: (0..16).map(one).collect(),
    }
}
