//! Starts, pauses, resumes and aborts bulk operations.

use std::sync::Arc;

use crate::Api;
use crate::actions::{Done, Purpose};
use crate::call::Call;
use punctual_base::ids::{OperationId, TenantId};
use punctual_leader::operations::Count;
use punctual_model::command::operations::{CreateOperation, Steer, SteerOperation};
use punctual_model::operation::OperationSpec;
use punctual_validate::problem::Error;

/// Starts a bulk operation. `found` is the number of items that match its filter.
pub async fn begin_operation(
    api: &Arc<Api>,
    call: &Call,
    tenant: &TenantId,
    (spec, found): (OperationSpec, &Count),
    purpose: &Purpose,
) -> Result<Done, Error> {
    let command = CreateOperation {
        tenant: tenant.clone(),
        spec,
        matched: found.matched,
        at_least: found.at_least,
    };
    api.carry_or_refuse(call, purpose, command.into()).await
}

/// Pauses, resumes or aborts an operation.
pub async fn steer_operation(
    api: &Arc<Api>,
    call: &Call,
    operation: OperationId,
    to: Steer,
    purpose: &Purpose,
) -> Result<Done, Error> {
    let command = SteerOperation { operation, to };
    api.carry_or_refuse(call, purpose, command.into()).await
}
