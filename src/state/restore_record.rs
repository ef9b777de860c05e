//! Puts a restore into the audit log, and records that an admin has reviewed it.

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::Outcome;
use punctual_model::restore::AcknowledgeRestore;

/// Writes audit records for the latest restore and for the admin token that it created. Does nothing if an earlier
/// leader has already written them.
pub(crate) fn audit(context: &mut Context<'_>) -> Result<(), Fault> {
    let cluster = &context.state.cluster;
    let Some(restore) = cluster.restore.as_ref().filter(|it| !it.is_audited) else {
        return Ok(());
    };
    let lost = restore.lost_period(&cluster.corrections);
    let token = cluster.restore_token_name();
    if let Some(restore) = &mut context.cluster_mut().restore {
        restore.is_audited = true;
    }
    context.audit_note(
        NO_TENANT,
        "cluster.restore",
        "cluster".to_owned(),
        lost,
        None,
    )?;
    if context.state.tokens.contains_key(token.as_str()) {
        let why = "added by the restore".to_owned();
        context.audit_note(NO_TENANT, "token.create", token, why, None)?;
    }
    Ok(())
}

impl Apply for AcknowledgeRestore {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let restore = context.state.cluster.restore.as_ref();
        if restore.is_some_and(|it| !it.is_acknowledged)
            && let Some(restore) = &mut context.cluster_mut().restore
        {
            restore.is_acknowledged = true;
            context.audit(NO_TENANT, "restore.acknowledge", "cluster".to_owned())?;
        }
        Ok(Outcome::Done)
    }
}
