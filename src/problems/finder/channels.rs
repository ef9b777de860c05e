//! Finds the channels that cannot deliver or do not exist.

use super::{Finder, concern};
use crate::symptom::SystemSymptom;
use punctual_base::ids::{ChannelId, TenantId};
use punctual_model::problem::ProblemCause;
use punctual_wire::{Concern, ConcernObject};

/// A channel counts as part of the cluster, because the released enum `ConcernObject` cannot gain a variant.
fn about(tenant: &TenantId, channel: &ChannelId) -> Concern {
    Concern {
        tenant: Some(tenant.to_string()),
        ..concern(
            ConcernObject::Cluster,
            channel.as_str(),
            ProblemCause::Channel,
        )
    }
}

impl Finder<'_> {
    pub(super) fn channels(&mut self) {
        let state = self.replica.memory();
        let mut all = Vec::new();
        for row in state.channels.values() {
            if let Some((failure, tenant)) = row.failure.as_ref().zip(self.tenants.get(&row.tenant))
            {
                let symptom = SystemSymptom::ChannelFailing {
                    tenant: tenant.to_string(),
                    channel: row.id.to_string(),
                    age: self.now.since(failure.since),
                    error: failure.error.clone(),
                };
                all.push((about(tenant, &row.id), symptom));
            }
        }
        for tenant in self.tenants.keys().filter_map(|no| state.tenants.get(no)) {
            let named = tenant.notify.iter().flat_map(|notify| &notify.channels);
            for id in named.filter(|id| state.channel(&tenant.id, id).is_none()) {
                let symptom = SystemSymptom::ChannelMissing {
                    tenant: tenant.id.to_string(),
                    channel: id.to_string(),
                };
                all.push((about(&tenant.id, id), symptom));
            }
        }
        drop(state);
        for (about, symptom) in all {
            self.add_concern(about, symptom);
        }
    }
}
