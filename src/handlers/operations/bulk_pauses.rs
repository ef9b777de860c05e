//! Checks a bulk resume, so that it ends one bulk pause and leaves the pauses that users made themselves.

use punctual_api::Api;
use punctual_api::request::Call;
use punctual_base::feature::BULK_PAUSES;
use punctual_base::ids::{OperationId, TenantNo};
use punctual_model::operation::{OperationAction, OperationSpec};
use punctual_model::schedule::ScheduleStatus;
use punctual_validate::field_errors::ValidationErrors;
use punctual_validate::problem::{Code, Error};
use punctual_wire::Warning;

/// Validates the bulk pause that a resume names, and warns if it may still pause more.
pub(super) fn check(
    api: &Api,
    call: &Call,
    tenant: TenantNo,
    spec: &OperationSpec,
) -> Result<Option<Warning>, Error> {
    let (OperationAction::ResumeSchedules, Some(id)) = (spec.action, spec.selection.operation)
    else {
        return Ok(None);
    };
    let memory = api.replica.memory();
    // An older leader would ignore the filter, and resume everything.
    if !memory.cluster.has(BULK_PAUSES) {
        let detail = "resuming only the schedules that one operation paused needs feature level 8; finish the upgrade of every node";
        return Err(Error::new(Code::UpgradeUnfinished, detail));
    }
    // Schedules keep their mark after the operation has been forgotten.
    let row = memory.operations.get(&id);
    let Some(row) = row.filter(|it| super::shown(&memory, &call.rights, it).is_some()) else {
        return Ok(None);
    };
    let mut issues = ValidationErrors::default();
    if row.spec.action != OperationAction::PauseSchedules || row.tenant != tenant {
        let detail = format!("{id} is not an operation that pauses this tenant's schedules");
        issues.add_at("/filter/operation".into(), "invalid", detail);
    }
    issues.finish()?;
    Ok(row.ended_at().is_none().then(|| Warning {
        code: "pause_unfinished".to_owned(),
        detail: format!(
            "the operation {id} has not finished, and the schedules that it pauses later may stay paused; abort it or wait for \
             it, and then resume again"
        ),
    }))
}

/// Who paused the schedules that an operation matches.
#[derive(Default)]
pub(super) struct MatchedPauses {
    latest: Option<OperationId>,
    individual: u64,
}

impl MatchedPauses {
    pub(super) fn add(&mut self, status: &ScheduleStatus) {
        self.latest = self.latest.max(status.paused_in_bulk);
        self.individual += u64::from(status.paused_in_bulk.is_none());
    }

    /// Warns if a resume ends individual pauses together with a bulk pause.
    pub(super) fn warning(&self, spec: &OperationSpec) -> Option<Warning> {
        let (id, count) = (self.latest?, self.individual);
        (spec.action == OperationAction::ResumeSchedules && count > 0).then(|| Warning {
            code: "individual_pauses".to_owned(),
            detail: format!(
                "this also resumes schedules that were paused individually ({count} of the matches); to resume only those \
                 that the operation {id} paused, use --made-by {id}, or the button on its page in the console"
            ),
        })
    }
}
