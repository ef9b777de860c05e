//! Warns when a plan makes a manifest take over a schedule that something else defines, such as an application or a
//! crontab. That application or file can then no longer change the schedule.

use crate::{responses, stored_resources};
use punctual_model::control::{ChangeAction, ResourceKind};
use punctual_state::control::ResourceRegistry;
use punctual_validate::declared::owner_in_spec;
use punctual_validate::problem::Error;
use punctual_wire::Warning;

/// Maximum number of schedules that one plan's warnings list by name.
const NAMED_MAX: usize = 20;

pub(crate) fn of_plan(registry: ResourceRegistry<'_>, hash: &str) -> Result<Vec<Warning>, Error> {
    let plan = responses::plan_row(registry, hash)?;
    let (mut details, mut count) = (Vec::new(), 0_usize);
    for change in stored_resources::changes(registry, &plan, 0) {
        let change = change?;
        let is_adopted = change.action == ChangeAction::Adopt
            && change.name.kind == ResourceKind::Schedule
            && !change.is_foreign();
        let stored = change.before.filter(|_| is_adopted);
        if let Some(owner) = stored.and_then(|it| owner_in_spec(&it.spec)) {
            count += 1;
            if count <= NAMED_MAX {
                details.push(format!(
                    "{owner} declares {}, but cannot change a schedule that a manifest manages; to leave declared \
                     schedules to their owners, remove their manifests, or use `export --skip-declared`",
                    change.name.name
                ));
            }
        }
    }
    if count > NAMED_MAX {
        details.push(format!(
            "the same applies to {} more; `punctual export DIR -o json` lists them all under \"declared\"",
            count - NAMED_MAX
        ));
    }
    let warning = |detail| Warning {
        code: "declared_schedule".to_owned(),
        detail,
    };
    Ok(details.into_iter().map(warning).collect())
}
