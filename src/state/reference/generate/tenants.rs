//! Generates random commands for tenant deletion, tenant retention and the change feed.

use super::{TestRng, expect, tenant};
use crate::reference::Model;
use punctual_base::time::Millis;
use punctual_model::command::admin::{AdminCommand, DeleteTenant, PutFeed, PutTenant};
use punctual_model::command::operations::StepOperation;
use punctual_model::command::{Command, Expect};
use punctual_model::queue::QueueRetention;
use punctual_model::tenant::TenantSpec;

pub(super) fn admin(model: &Model, dice: &mut TestRng) -> AdminCommand {
    let span = |dice: &mut TestRng| Millis::hours(*dice.pick(&[1, 24, 2_160]));
    match dice.below(4) {
        0 => AdminCommand::PutFeed(PutFeed {
            retention: (!dice.once_in(4)).then(|| span(dice)),
        }),
        1 => {
            let retention = Some(QueueRetention {
                succeeded: dice.maybe(span),
                other: dice.maybe(span),
                dead_lettered: dice.maybe(span),
            });
            AdminCommand::PutTenant(PutTenant {
                tenant: tenant(dice),
                spec: TenantSpec {
                    retention,
                    ..TenantSpec::default()
                },
                expect: Expect::Any,
            })
        }
        _ => AdminCommand::DeleteTenant(delete(model, dice)),
    }
}

pub(in crate::reference) fn delete(model: &Model, dice: &mut TestRng) -> DeleteTenant {
    let newest = model.tenants.values().next_back().expect("default");
    DeleteTenant {
        tenant: if dice.once_in(6) {
            tenant(dice)
        } else {
            newest.id.clone()
        },
        hold: Millis(*dice.pick(&[0, 5_000])),
        rate: *dice.pick(&[10, 30, 1_000]),
        expect: expect(Some(newest.revision), dice),
    }
}

/// Sometimes generates the next step of a tenant deletion in progress.
pub(super) fn step(model: &Model, dice: &mut TestRng) -> Option<Command> {
    let operation = model.tenants.values().find_map(|row| row.deletion)?;
    let seen = model.operations[&operation].steps;
    dice.once_in(4).then(|| {
        StepOperation {
            operation,
            seen,
            items: Vec::new(),
            next: None,
        }
        .into()
    })
}
