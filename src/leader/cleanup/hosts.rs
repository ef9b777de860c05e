//! Finds hosts that have been silent for too long, so that their rows are deleted and the audit log records it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::CleanupResult;
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::AdminCommand;
use punctual_model::host::{Host, NoteHosts};
use punctual_state::replica::Replica;
use punctual_store::{Direction, Family, KeyRange, keys, value};

/// How often all hosts are checked.
pub const EVERY: Millis = Millis::minutes(10);

/// Builds a cleanup command for each tenant with expired hosts. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn check(replica: &Replica, now: Timestamp) -> Result<CleanupResult, Fault> {
    let (view, _, _) = replica.view();
    let (mut tenants, mut fault) = (BTreeSet::new(), None);
    let all = KeyRange::prefix(&[keys::HOST]);
    view.scan(Family::Live, &all, Direction::Forward, &mut |_, bytes| {
        match value::decode::<Host>(bytes) {
            Ok(host) => tenants.extend(host.is_forgotten(now).then_some(host.tenant)),
            Err(why) => fault = Some(why),
        }
        ControlFlow::Continue(())
    })?;
    let forget = |tenant| {
        let workers = Vec::new();
        AdminCommand::NoteHosts(NoteHosts { tenant, workers })
    };
    let swept = CleanupResult {
        commands: tenants.into_iter().map(forget).collect(),
        ..CleanupResult::default()
    };
    fault.map_or(Ok(swept), Err)
}
