//! Finds the channels that cannot deliver or do not exist.

use super::{Finder, concern};
use crate::symptom::{SettingsOwner, SystemSymptom};
use crate::{FoundProblem, NextStep, Subject, Symptom};
use punctual_base::fault::Fault;
use punctual_base::ids::{ChannelId, ScheduleId, TenantId, TenantNo};
use punctual_model::problem::{EvidenceChange, FailedJobs, ProblemCause};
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
    /// Describes the messages that found no channel, unless the channel or the settings have been fixed.
    pub(super) fn lost_messages(
        &mut self,
        tenant: TenantNo,
        channel: ChannelId,
        lost: &FailedJobs,
    ) -> Result<Option<FoundProblem>, Fault> {
        let reader = &self.replica.read();
        let schedule = lost
            .job
            .strip_prefix("schedule/")
            .and_then(|it| ScheduleId::new(it).ok());
        let (is_named, owner) = match schedule {
            Some(id) => {
                let settings = reader
                    .schedule(tenant, &id)?
                    .and_then(|(row, _)| row.spec.template.notify);
                (
                    settings.is_some_and(|it| it.channels.contains(&channel)),
                    SettingsOwner::Schedule(id),
                )
            }
            None if lost.job.is_empty() => {
                let settings = reader
                    .queues
                    .get(&lost.queue)
                    .and_then(|it| it.notify.as_ref());
                (
                    settings.is_some_and(|it| it.channels.contains(&channel)),
                    SettingsOwner::Queue(self.diagnosis(reader).queue_name(lost.queue)),
                )
            }
            None => (true, SettingsOwner::JobOrBreaker),
        };
        if !is_named || reader.channels.contains_key(&(tenant, channel.clone())) {
            self.outdated
                .push(EvidenceChange::ChannelFixed { tenant, channel });
            return Ok(None);
        }
        let Some(name) = self
            .tenants
            .get(&tenant)
            .filter(|_| self.sees(reader, tenant, lost.queue))
        else {
            return Ok(None);
        };
        let about = about(name, &channel);
        let subject = Subject::Object {
            tenant,
            object: about.object,
            name: about.id.clone(),
            condition: about.condition.clone(),
        };
        let symptom = SystemSymptom::MessagesLost {
            tenant: name.to_string(),
            channel: channel.to_string(),
            owner,
        };
        let mut problem =
            FoundProblem::new(tenant, subject, about, Symptom::System(symptom).into());
        problem.next_step = NextStep::CreateChannel(channel.to_string());
        problem.shown.since = Some(lost.since.into());
        Ok(Some(problem))
    }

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
