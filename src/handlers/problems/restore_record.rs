//! Builds the warning that `status` and the console show until somebody acknowledges a restore from a backup. It is not
//! listed as a problem, because it appears after every restore, even one that went well.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_model::access::{Role, Token};
use punctual_model::restore::Restore;
use punctual_state::memory::MemoryState;
use punctual_wire::Warning;

/// The warning lists at most this many people and this many tokens by name. It gives only a count of the rest.
const NAMED_MAX: usize = 20;

pub(super) fn warning(api: &Api, rights: &CallerPermissions) -> Option<Warning> {
    let (now, state) = (api.leader.now(), api.replica.memory());
    let restore = state.cluster.restore.as_ref();
    let restore = restore.filter(|it| !it.is_acknowledged)?;
    let mut detail = format!(
        "this cluster was restored from a backup, and {}. A host that joined in that period must join again",
        restore.lost_period(&state.cluster.corrections)
    );
    if rights.is_unscoped() && rights.may(Permission::Administer) {
        let (people, tokens): (Vec<_>, Vec<_>) = to_review(&state, restore)
            .filter(|it| it.is_valid_at(now))
            .partition(|it| it.spec.is_person || it.id.is_identity());
        detail += &format!(
            ". Access that was revoked in that period is valid again, so review the people ({}) and tokens ({}) in \
             `punctual token list`, and then run `punctual restore acknowledge`",
            names(people),
            names(tokens)
        );
    }
    Some(Warning {
        code: "cluster_restored".to_owned(),
        detail,
    })
}

/// The tokens that came from the backup, which an admin should review. Sessions and derived tokens are left out,
/// because revoking their parent token revokes them too. Invitations are left out, because a restore invalidates them.
fn to_review<'a>(state: &'a MemoryState, restore: &'a Restore) -> impl Iterator<Item = &'a Token> {
    let own = state.cluster.restore_token_name();
    let all = state.tokens.values().map(Arc::as_ref);
    all.filter(move |it| {
        it.created_at <= restore.state_at
            && it.spec.parent.is_none()
            && it.spec.invitation.is_none()
            && it.id.as_str() != own
    })
}

/// Lists the tokens' names for the warning: admins first, then operators, then the rest.
fn names(mut tokens: Vec<&Token>) -> String {
    tokens
        .sort_by_key(|it| [Role::Admin, Role::Operator].map(|role| !it.spec.roles.contains(&role)));
    let shown = Vec::from_iter(tokens.iter().take(NAMED_MAX).map(|it| it.id.as_str())).join(", ");
    match tokens.len().saturating_sub(NAMED_MAX) {
        _ if tokens.is_empty() => "none".to_owned(),
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
