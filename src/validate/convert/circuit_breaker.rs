//! Converts circuit breakers between JSON and the model.

use crate::convert::notify::{self, NotifyOwnerKind};
use crate::convert::policy;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_model::circuit_breaker::{Brake, BrakeScope, BrakeSpec};
use punctual_wire::{self as wire, BrakeMode, limits};

/// Validates a circuit breaker and converts it to the model; `None` if its mode is `off`.
pub fn spec(
    issues: &mut ValidationErrors,
    scope: &BrakeScope,
    wire: wire::Brake,
) -> Option<BrakeSpec> {
    let (root, base) = (FieldPath::Root, BrakeSpec::default());
    let place = root.key("notify");
    let notify = wire.notify.and_then(|asked| {
        notify::notify_spec(issues, &place, asked, NotifyOwnerKind::CircuitBreaker)
    });
    let holds_its_notices = notify.as_ref().is_some_and(|notify| match scope {
        BrakeScope::Queue(queue) => *queue == notify.queue,
        BrakeScope::Kind(kind) => *kind == notify.kind,
        BrakeScope::Key { .. } => false,
    });
    if holds_its_notices {
        let detail = format!(
            "this circuit breaker would also block the notifications about itself; send those with another {}",
            scope.noun()
        );
        issues.add(&place.key(scope.noun()), "contradiction", detail);
    }
    let max_failed = wire.max_failed.unwrap_or(base.max_failed);
    let window = wire.window.unwrap_or(base.window);
    let probe_every = wire.probe_every.unwrap_or(base.probe_every.into());
    let ramp = wire.ramp.unwrap_or(base.ramp.into());
    let spec = BrakeSpec {
        is_manual: wire.mode == Some(BrakeMode::Manual),
        max_failed: issues.count(&root.key("max_failed"), max_failed, &limits::BRAKE_FAILED),
        window: issues.count(&root.key("window"), window, &limits::BRAKE_WINDOW),
        probe_every: issues.span(
            &root.key("probe_every"),
            probe_every,
            &limits::PROBE_EVERY_MS,
        ),
        ramp: issues.span(&root.key("ramp"), ramp, &limits::RAMP_MS),
        notify,
    };
    (wire.mode != Some(BrakeMode::Off)).then_some(spec)
}

/// Converts a circuit breaker's settings for a response. `is_basic` omits the notifications' HTTP request, which may
/// contain a secret.
#[must_use]
pub fn spec_out(spec: &BrakeSpec, is_basic: bool) -> wire::Brake {
    wire::Brake {
        mode: Some(match spec.is_manual {
            true => BrakeMode::Manual,
            false => BrakeMode::Automatic,
        }),
        max_failed: Some(spec.max_failed),
        window: Some(spec.window),
        probe_every: Some(spec.probe_every.into()),
        ramp: Some(spec.ramp.into()),
        notify: spec
            .notify
            .as_ref()
            .map(|told| notify::notify_out(told, is_basic)),
        status: None,
    }
}

/// Converts a circuit breaker and its status for a response. Without a stored row, its mode is `off`.
#[must_use]
pub fn breaker_out(scope: &BrakeScope, row: Option<&Brake>, is_basic: bool) -> wire::Brake {
    let status = Some(wire::BrakeStatus {
        scope: scope.noun().to_owned(),
        name: scope.name(),
        state: row.map(Brake::state).unwrap_or_default(),
        since: row.and_then(|row| Some(row.slowed?.since.into())),
        failed: row.map_or(0, |row| row.failures.count_ones()),
        rate: row.and_then(Brake::rate).as_ref().map(policy::rate_out),
    });
    match row {
        Some(row) => wire::Brake {
            status,
            ..spec_out(&row.spec, is_basic)
        },
        None => wire::Brake {
            status,
            mode: Some(BrakeMode::Off),
            ..wire::Brake::default()
        },
    }
}
