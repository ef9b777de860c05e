//! Connects the crate `problems` to a node: the state of the leader's search, and the permissions of callers.

pub mod node_warnings;

use crate::access::{CallerPermissions, Permission};
use punctual_problems::facts::{Access, Viewer};
use punctual_problems::observations;

/// The state of the search for problems that runs in the background.
#[derive(Debug, Default)]
pub struct ProblemWatch {
    /// Held for a whole round, so that an older result cannot overtake a newer one.
    pub round: tokio::sync::Mutex<()>,
    pub observations: parking_lot::Mutex<observations::Observations>,
    pub nodes: node_warnings::NodeReports,
}

impl Viewer for CallerPermissions {
    fn may(&self, access: Access<'_>) -> bool {
        self.any(|it| match access {
            Access::Tenant(tenant) => it.allows_tenant(tenant),
            Access::WholeTenant(tenant) => it.allows_tenant(tenant) && it.allows_all_queues(),
            Access::OwnToken(id) => self.token.as_ref().is_some_and(|own| own.holder() == id),
            Access::AllQueues => self.allows_all_queues(),
            Access::Queue(tenant, queue) => it.allows_tenant(tenant) && it.allows_queue(queue),
            Access::Jobs(tenant, state, queue) => {
                it.allows_tenant(tenant) && it.allows_work_in(state, queue)
            }
            Access::Payloads(tenant, state, queue) => {
                it.allows_tenant(tenant) && it.allows_work_in(state, queue) && it.sees_payloads()
            }
            Access::Acknowledge(tenant) => {
                tenant.map_or(it.is_unscoped(), |name| it.allows_tenant(name))
                    && it.may(Permission::Operate)
            }
        })
    }
}
