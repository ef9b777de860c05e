//! Warns when a plan adopts schedules that a program or file declares, because that owner can then no longer change them.

use std::collections::BTreeMap;

use crate::{responses, stored_resources};
use punctual_model::control::{ChangeAction, ResourceKind};
use punctual_state::control::ResourceRegistry;
use punctual_validate::declared::owner_in_spec;
use punctual_validate::problem::Error;
use punctual_wire::Warning;

/// Maximum number of schedules that the warnings about one plan name.
const NAMED_MAX: usize = 1_000;

pub(crate) fn of_plan(registry: ResourceRegistry<'_>, hash: &str) -> Result<Vec<Warning>, Error> {
    let plan = responses::plan_row(registry, hash)?;
    let (mut by_owner, mut count) = (BTreeMap::<String, Vec<String>>::new(), 0_usize);
    for change in stored_resources::changes(registry, &plan, 0) {
        let change = change?;
        let is_adopted = change.action == ChangeAction::Adopt
            && change.name.kind == ResourceKind::Schedule
            && !change.is_foreign();
        let stored = change.before.filter(|_| is_adopted);
        if let Some(owner) = stored.and_then(|it| owner_in_spec(&it.spec)) {
            count += 1;
            if count <= NAMED_MAX {
                by_owner.entry(owner).or_default().push(change.name.name);
            }
        }
    }
    let named = by_owner.into_iter().map(|(owner, names)| {
        format!(
            "{owner} declares {}, but cannot change a schedule that a manifest manages; to leave declared schedules to \
             their owners, remove their manifests, or use `export --skip-declared`",
            names.join(", ")
        )
    });
    let rest = (count > NAMED_MAX).then(|| {
        let more = count - NAMED_MAX;
        format!("the plan adopts {more} more declared schedules; `punctual export` names them all")
    });
    let warning = |detail| Warning {
        code: "declared_schedule".to_owned(),
        detail,
    };
    Ok(named.chain(rest).map(warning).collect())
}
