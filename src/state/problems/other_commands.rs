//! Recognises the runs that were triggered with another command than their schedule's.

use serde::Deserialize;

use crate::memory::read;
use punctual_base::command_job::KIND;
use punctual_base::fault::Fault;
use punctual_model::execution::Execution;
use punctual_model::schedule::Schedule;
use punctual_store::{Family, View, keys};

/// The arguments count too, because `python a.py` and `python b.py` are different programs.
#[derive(PartialEq, Deserialize)]
struct CommandLine {
    argv: Option<Vec<String>>,
    shell: Option<String>,
}

fn command_line(payload: &[u8]) -> Option<CommandLine> {
    // Type notes can follow the payload's JSON.
    serde_json::Deserializer::from_slice(payload)
        .into_iter()
        .next()?
        .ok()
}

/// Compares `payload`, that of `run`, with the definition from which the run was created. Scheduled runs cost no read.
pub(crate) fn has_other_command(
    view: &dyn View,
    run: &Execution,
    payload: &[u8],
) -> Result<bool, Fault> {
    let triggered = run.occurrence.as_ref().filter(|of| of.nominal_at.is_none());
    let Some(of) = triggered.filter(|_| run.template.kind.as_str() == KIND) else {
        return Ok(false);
    };
    let present = keys::schedule(run.tenant, &of.schedule);
    let former = keys::generation(run.tenant, &of.schedule, of.incarnation, of.generation);
    for key in [present, former] {
        if let Some(row) = read::<Schedule>(view, Family::Live, &key)?
            && (row.incarnation, row.generation) == (of.incarnation, of.generation)
        {
            return Ok(command_line(&row.spec.template.payload) != command_line(payload));
        }
    }
    Ok(false)
}
