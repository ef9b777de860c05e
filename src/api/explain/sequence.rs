//! Explains why a job is waiting for the earlier jobs of its sequence.

use super::{Explainer, failing, passing, tenant_name};
use punctual_base::fault::Fault;
use punctual_model::execution::Execution;
use punctual_problems::text::{AdviceTenant, continue_sequence};
use punctual_state::problems::error_line;
use punctual_wire as wire;

const GATE: &str = "sequence";

impl Explainer<'_> {
    /// Explains whether `job` is waiting for an earlier job of its sequence. The earlier job's id is included only if
    /// the caller may read that job. Returns `None` if `job` is not in a sequence.
    pub(super) fn sequence_condition(
        &self,
        job: &Execution,
    ) -> Result<Option<wire::ExplainedGate>, Fault> {
        let Some(place) = &job.sequence else {
            return Ok(None);
        };
        let (tenant, key) = (job.tenant, &place.key);
        let sequence = self.reader.sequence(tenant, key)?;
        let Some(sequence) = sequence.filter(|_| place.is_waiting) else {
            return Ok(Some(passing(GATE)));
        };
        let (first, hold) = (&sequence.first, sequence.hold.as_ref());
        let ended_at = hold.map(|it| it.since);
        let found = self.reader.execution_ended_at(tenant, first, ended_at)?;
        let queue = hold.map(|it| it.queue);
        let queue = queue.or_else(|| found.as_ref().map(|it| it.execution().queue));
        let is_visible = queue.is_some_and(|it| self.rights.allows_work_in(&self.reader, it));
        let detail = match (hold, is_visible) {
            (None, true) => format!(
                "execution {first} is first in the sequence {key:?} and must end first; its state is {}",
                found.as_ref().map_or("unknown", |it| it.state().as_str())
            ),
            (Some(_), true) => format!(
                "the sequence {key:?} is held by the dead letter {first}; {}",
                continue_sequence(
                    AdviceTenant::of(&self.reader, &tenant_name(&self.reader, Some(tenant))),
                    first,
                    found.map(|it| error_line(it.execution(), &[])).as_deref()
                )
            ),
            (None, false) => format!(
                "an execution in a queue that this token cannot read is first in the sequence {key:?} and must end first"
            ),
            (Some(_), false) => format!(
                "the sequence {key:?} is held by a dead letter in a queue that this token cannot read"
            ),
        };
        let since = ended_at.map_or(job.created_at, |at| at.max(job.created_at));
        Ok(Some(wire::ExplainedGate {
            since: Some(since.into()),
            blockers: Vec::from_iter(is_visible.then(|| first.to_string())),
            ..failing(GATE, detail)
        }))
    }
}
