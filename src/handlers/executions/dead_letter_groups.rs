//! Handles the endpoint that groups dead letters by their error.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::history::DeadGroup;
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::filters::group_name;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

pub(super) fn route() -> Route {
    Route::new(
        "GET",
        "/v1/tenants/{tenant}/dead-letters/groups",
        "groupDeadLetters",
        handler!(groups, Small),
    )
    .summary(
        "executions",
        "Groups dead letters by error, with each group's count and earliest failure.",
    )
    .reads()
    .response::<wire::DeadLetterGroups>(200, "The groups, largest first.")
    .errors(&[Code::TenantNotFound])
}

async fn groups(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let tenant = call.tenant()?;
    let rights = call.rights.clone();
    let found = api.long_read(move |api| {
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let listing = ListReader::of(&api.replica);
        let (mut groups, is_whole) = listing.dead_groups(no)?;
        let is_whole = is_whole && listing.all_grouped(no)?;
        let memory = api.replica.memory();
        groups.retain(|(_, row)| rights.allows_work_in(&memory, row.queue));
        let complete = is_whole && groups.len() <= limits::DEAD_LETTER_GROUPS.longest();
        let one = |(group, row): (u64, DeadGroup)| {
            let queue = memory.queue_name(row.queue).map(ToString::to_string);
            wire::DeadLetterGroup {
                queue,
                ..shown(group, row, rights.sees_payloads())
            }
        };
        let items = groups
            .into_iter()
            .take(limits::DEAD_LETTER_GROUPS.longest())
            .map(one)
            .collect();
        Ok(wire::DeadLetterGroups { items, complete })
    });
    Reply::json(200, &found.await?)
}

fn shown(group: u64, row: DeadGroup, sees_errors: bool) -> wire::DeadLetterGroup {
    wire::DeadLetterGroup {
        group: group_name(group),
        error_type: sees_errors.then_some(row.error_type),
        message: sees_errors.then_some(row.message),
        count: row.count,
        first_at: Some(row.first_at.into()),
        last_at: Some(row.last_at.into()),
        recent_count: row.run_count,
        recent_since: Some(row.run_from.into()),
        kind: row.kind.map(|kind| kind.to_string()),
        execution_id: row.last.map(|id| id.to_string()),
        ..wire::DeadLetterGroup::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_shown_only_to_callers_who_may_read_payloads() {
        let row = DeadGroup {
            error_type: "Smtp".into(),
            message: "s3cret".into(),
            count: 7,
            ..DeadGroup::default()
        };
        let blind = shown(0xab, row.clone(), false);
        assert_eq!(
            (blind.error_type, blind.message, blind.count),
            (None, None, 7)
        );
        let seen = shown(0xab, row, true);
        assert_eq!(seen.message.as_deref(), Some("s3cret"));
        assert_eq!(seen.group, "00000000000000ab");
    }
}
