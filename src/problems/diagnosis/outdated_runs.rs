//! Finds the open runs that an edit of their schedule has not reached. They keep the job that they were created with.

use std::collections::BTreeMap;

use super::Diagnosis;
use punctual_base::fault::Fault;
use punctual_base::ids::ExecutionId;
use punctual_model::execution::Execution;
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus};

/// How many of a schedule's oldest runs are examined.
const EXAMINED_MAX: usize = 100;

impl Diagnosis<'_> {
    /// Whether the job of the definition `generation` differs from the present one in how or where it runs.
    fn is_outdated(&self, row: &Schedule, generation: u64) -> Result<bool, Fault> {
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

    pub(super) fn is_outdated_run(&self, row: &Schedule, run: &Execution) -> Result<bool, Fault> {
        self.is_outdated(
            row,
            run.occurrence
                .as_ref()
                .map_or(row.generation, |of| of.generation),
        )
    }

    /// Lists the schedule's outdated runs, oldest first.
    pub fn outdated_runs(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Vec<ExecutionId>, Fault> {
        self.outdated_among(row, status.open.iter().take(EXAMINED_MAX))
    }

    /// Selects the runs in `open` that use an earlier definition of the schedule's job.
    pub fn outdated_among<'a>(
        &self,
        row: &Schedule,
        open: impl Iterator<Item = &'a ExecutionId>,
    ) -> Result<Vec<ExecutionId>, Fault> {
        let mut by_generation = BTreeMap::<_, Vec<_>>::new();
        for id in open.filter(|_| row.generation > 1) {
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
}
