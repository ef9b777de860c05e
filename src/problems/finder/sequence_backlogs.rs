//! Finds the due jobs that wait behind earlier jobs of their sequence (jobs that run in order). They count as a
//! backlog, although they are not yet in a ready queue.

use super::Finder;
use crate::diagnosis::{Finding, LATE_IF_BUSY, SharedCause};
use crate::symptom::Awaited;
use crate::{NextStep, Subject, Symptom};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::problem::ProblemCause;
use punctual_state::reader::lists::{ListReader, SequenceBacklog};

impl Finder<'_> {
    pub(super) fn sequence_backlogs(&mut self) -> Result<(), Fault> {
        let mut tenants = self.replica.memory().waiting_tenants();
        tenants.retain(|tenant| self.tenants.contains_key(tenant));
        let listing = ListReader::of(self.replica);
        for tenant in tenants {
            for backlog in listing.sequence_backlogs(tenant, self.now)? {
                self.sequence_backlog(tenant, backlog)?;
            }
        }
        Ok(())
    }

    fn sequence_backlog(
        &mut self,
        tenant: TenantNo,
        backlog: SequenceBacklog,
    ) -> Result<(), Fault> {
        let reader = &self.replica.read();
        let (queue, age) = ((tenant, backlog.queue), self.now.since(backlog.since));
        if !self.sees(reader, tenant, backlog.queue) {
            return Ok(());
        }
        *self.in_sequences.entry(queue).or_default() += backlog.waiting;
        if age < LATE_IF_BUSY {
            return Ok(());
        }
        let own = (backlog.since, backlog.next.clone());
        if self.oldest_waiting.get(&queue).is_none_or(|it| own < *it) {
            self.oldest_waiting.insert(queue, own);
        }
        if !reader.has_growing_backlog(tenant, backlog.queue)? {
            return Ok(());
        }
        let awaited = Awaited::Turn(backlog.key);
        let next_step = NextStep::Unblock(awaited.clone(), Some(backlog.next.clone()));
        let symptom = Symptom::Waiting {
            age,
            awaited,
            lacks_memory: false,
        };
        let subject = Subject::Workers(self.diagnosis(reader).queue_name(backlog.queue));
        let mut found = Finding::new(ProblemCause::Backlog, backlog.since, symptom, next_step);
        found.execution = Some(backlog.next);
        found.shared = Some(SharedCause::Queue(backlog.queue, subject.clone()));
        found.missed_at = Some(backlog.since);
        (found.is_waiting, found.is_consequence) = (true, true);
        let mut problem = self.problem(reader, queue, subject, None, found);
        problem.shown.count = backlog.waiting;
        self.add_late(problem);
        Ok(())
    }
}
