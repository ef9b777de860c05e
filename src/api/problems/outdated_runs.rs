//! Finds the open runs that an edit of their schedule has not reached. They keep the job that they were created with.

use std::collections::BTreeMap;

use super::Diagnosis;
use punctual_base::fault::Fault;
use punctual_base::ids::ExecutionId;
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus};
use punctual_wire::Warning;

/// How many of a schedule's oldest runs are examined.
const EXAMINED_MAX: usize = 100;
/// How many runs a warning names.
const NAMED_MAX: usize = 3;

impl Diagnosis<'_> {
    /// Whether the job of the definition `generation` differs from the present one in how or where it runs.
    pub(super) fn is_outdated(&self, row: &Schedule, generation: u64) -> Result<bool, Fault> {
        if generation >= row.generation {
            return Ok(false);
        }
        let present = &row.spec.template;
        Ok(self
            .reader
            .former_schedule(row, generation)?
            .is_none_or(|former| {
                let job = JobTemplate {
                    labels: present.labels.clone(),
                    notify: present.notify.clone(),
                    ..former.spec.template
                };
                former.queue != row.queue || job != *present
            }))
    }

    /// Lists the schedule's outdated runs, oldest first.
    pub fn outdated_runs(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Vec<ExecutionId>, Fault> {
        let mut by_generation = BTreeMap::<_, Vec<_>>::new();
        for id in status
            .open
            .iter()
            .filter(|_| row.generation > 1)
            .take(EXAMINED_MAX)
        {
            let run = self.reader.execution(row.tenant, id)?;
            if let Some(of) = run
                .as_ref()
                .and_then(|it| it.execution().occurrence.as_ref())
            {
                by_generation
                    .entry(of.generation)
                    .or_default()
                    .push(id.clone());
            }
        }
        let mut outdated = Vec::new();
        for (generation, ids) in by_generation {
            if self.is_outdated(row, generation)? {
                outdated.extend(ids);
            }
        }
        Ok(outdated)
    }

    /// The warning that names `runs` after an edit.
    #[must_use]
    pub fn outdated_runs_warning(&self, row: &Schedule, runs: &[ExecutionId]) -> Option<Warning> {
        let names = Vec::from_iter(runs.iter().take(NAMED_MAX).map(ExecutionId::as_str)).join(", ");
        let (subject, object) = match runs.len() {
            0 => return None,
            1 => (format!("the open run {names} keeps"), "it"),
            2..=NAMED_MAX => (format!("the open runs {names} keep"), "them"),
            _ => (format!("the open runs {names} and more keep"), "them"),
        };
        let cancel = self.command(row.tenant, &format!("schedule stop {} --outdated", row.id));
        Some(Warning {
            code: "outdated_run".to_owned(),
            detail: format!("{subject} the earlier definition; to cancel {object}, run {cancel}"),
        })
    }
}
