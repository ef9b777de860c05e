//! Finds what a sequence waits for, for the pages of the sequence and its jobs.

use punctual_wire::v1::Execution;
use punctual_wire::{ExecutionState, ExplainedGate, Explanation, Page};

use super::of_tenant;
use crate::layout::Button;
use crate::visitor::RequestContext;

/// The check that keeps a job behind the earlier jobs of its sequence. It need not be the first check that fails.
pub(super) fn awaited_turn(explained: &Explanation) -> Option<&ExplainedGate> {
    let mut gates = explained.gates.iter();
    gates.find(|it| it.gate == "sequence" && !it.passed)
}

pub(super) struct HeldSequence {
    pub(super) tenant: String,
    pub(super) dead_letter: String,
    pub(super) replay: Button,
    pub(super) discard: Button,
}

impl HeldSequence {
    /// `None` if the sequence is not held, or its dead letter cannot be read.
    pub(super) async fn of(visitor: &RequestContext, tenant: &str, key: &str) -> Option<Self> {
        let path = of_tenant(tenant, "executions");
        let query = [("sequence", key), ("page_size", "1")];
        let page: Page<Execution> = visitor.try_get(&path, &query).await?;
        let first = page.items.into_iter().next();
        let first = first.filter(|it| it.state == ExecutionState::DeadLettered)?;
        let named = [
            ("tenant", tenant),
            ("execution", first.execution_id.as_str()),
        ];
        Some(Self {
            tenant: tenant.to_owned(),
            replay: visitor.button("replayExecution", &named).named("Replay it"),
            discard: visitor
                .button("deleteExecution", &named)
                .named("Discard it"),
            dead_letter: first.execution_id,
        })
    }
}
