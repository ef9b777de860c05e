//! Starts, pauses, resumes and aborts bulk operations.

use std::sync::Arc;

use crate::Api;
use crate::actions::{WriteContext, WriteResult};
use crate::request::Call;
use punctual_base::ids::{OperationId, TenantId};
use punctual_leader::bulk_steps::MatchCount;
use punctual_model::command::operations::{CreateOperation, Steer, SteerOperation};
use punctual_model::operation::OperationSpec;
use punctual_validate::problem::Error;

/// Starts a bulk operation. `found` is the number of items that match its filter.
pub async fn begin_operation(
    api: &Arc<Api>,
    call: &Call,
    tenant: &TenantId,
    spec: OperationSpec,
    found: &MatchCount,
    purpose: &WriteContext,
) -> Result<WriteResult, Error> {
    let command = CreateOperation {
        tenant: tenant.clone(),
        spec,
        matched: found.matched,
        at_least: found.at_least,
    };
    api.submit_or_fail(call, purpose, command.into()).await
}

/// Pauses, resumes or aborts an operation.
pub async fn control_operation(
    api: &Arc<Api>,
    call: &Call,
    operation: OperationId,
    to: Steer,
    purpose: &WriteContext,
) -> Result<WriteResult, Error> {
    let command = SteerOperation { operation, to };
    api.submit_or_fail(call, purpose, command.into()).await
}
