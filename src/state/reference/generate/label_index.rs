//! Generates random commands that change a tenant's indexed labels and advance the indexing.

use super::{TestRng, tenant};
use crate::label_index::STEP_ROWS;
use crate::reference::Model;
use punctual_base::ids::TenantNo;
use punctual_model::command::Command;
use punctual_model::label_index::{AdvanceLabelIndex, PutIndexedLabels};

pub(in crate::reference) fn command(model: &Model, dice: &mut TestRng) -> Command {
    // Use only half of a step's row limit, because earlier commands in the entry may add executions.
    if dice.once_in(2) && model.open.len() + model.history.len() < STEP_ROWS / 2 {
        let tenant = TenantNo(1 + dice.small(2));
        return AdvanceLabelIndex { tenant }.into();
    }
    let names: &[&str] = dice.pick::<&[&str]>(&[&["team"], &["team", "zone"], &["zone"], &[]]);
    let put = PutIndexedLabels {
        tenant: tenant(dice),
        labels: names.iter().map(|name| (*name).to_owned()).collect(),
    };
    put.into()
}
