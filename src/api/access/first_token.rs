//! Creates the first admin token if the cluster has none, and shows it to the operator once. The same background task
//! flushes the records of token use.
//!
//! Nodes that start together create only one token: the leader creates it with a command, and the state machine accepts
//! each name once. That leader shows the token when it appears in the state, even if the command's response was lost. A
//! restarted node finds the token in the state and shows nothing.

use std::sync::Arc;
use std::time::Duration;

use super::{AuthMode, PREFIX, hash};
use crate::Api;
use crate::access::recorder::{flush_expiring, flush_records};
use punctual_base::ids::TokenId;
use punctual_base::rt::Runtime;
use punctual_base::ticks::next_tick;
use punctual_model::access::{Role, TokenSpec};
use punctual_model::command::admin::{AdminCommand, PutToken};
use punctual_model::command::{Command, Envelope, Expect};

/// Interval between checks while the cluster has no admin token.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which the buffered records of token uses and denied requests are written to the Raft log.
const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks that an admin token still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const UNUSED_FILE: &str = "the token in this node's admin_token_file is not valid: the cluster took its first token \
     from another node, or this one was revoked or rotated; copy a valid admin token into the file";

/// The source of the first admin token, and how to show it to the operator.
pub struct BootstrapToken {
    /// A token supplied by the operator. If `None`, a random token is generated and shown.
    pub given: Option<String>,
    /// Shows a generated token to the operator only.
    pub announce: Box<dyn Fn(&str) + Send + Sync>,
}

/// Generates a token from the system's random source. Returns `None` if that source is unavailable.
#[must_use]
pub fn new_secret(runtime: &dyn Runtime) -> Option<String> {
    let bytes = runtime.secret()?;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{PREFIX}{digits}"))
}

/// Background task that ensures that an admin token exists, and writes the buffered records of token uses and denied
/// requests to the Raft log. Never returns.
pub async fn maintain_access(api: Arc<Api>, first: BootstrapToken) {
    let mut made = None;
    let mut unchecked = first
        .given
        .as_deref()
        .filter(|_| api.config.login == AuthMode::Required)
        .map(|secret| *api.token_of_file.get_or_init(|| hash(secret)));
    let mut since_notes = Duration::ZERO;
    loop {
        let has_admin = api.config.login != AuthMode::Required || has_admin(&api);
        if !has_admin && api.leader.is_leading() {
            make_admin(&api, &first, &mut made).await;
        }
        if let Some(secret) = made.take_if(|secret| api.rights_of(&hash(secret)).is_some())
            && first.given.is_none()
        {
            (first.announce)(&secret);
        }
        // Catch up first, because this node may not have heard of the token yet.
        if let Some(given) = unchecked.filter(|_| has_admin)
            && (api.rights_of(&given).is_some() || api.consensus.read_barrier().await.is_ok())
        {
            unchecked = None;
            if api.rights_of(&given).is_none() {
                tracing::warn!("{UNUSED_FILE}");
            }
        }
        let pause = if has_admin {
            CHECK_INTERVAL
        } else {
            RETRY_INTERVAL
        };
        next_tick(pause).await;
        flush_expiring(&api).await;
        since_notes += pause;
        if since_notes >= FLUSH_INTERVAL {
            since_notes = Duration::ZERO;
            flush_records(&api).await;
        }
    }
}

/// Whether a valid admin token exists. A new cluster has none until all its nodes have reported that they support
/// tokens.
pub fn has_admin(api: &Api) -> bool {
    let now = api.leader.now();
    let memory = api.replica.published();
    let mut tokens = memory.tokens.values();
    tokens.any(|row| {
        // Count only tokens that an admin can always use while they are valid. That excludes derived tokens, single
        // sign-on tokens (which fail while the identity provider is down) and invited people (who are locked out once
        // all their sessions have ended).
        let is_standing = row.spec.parent.is_none() && !row.id.is_identity() && !row.spec.is_person;
        row.is_valid_at(now) && is_standing && row.spec.roles.contains(&Role::Admin)
    })
}

async fn make_admin(api: &Api, first: &BootstrapToken, made: &mut Option<String>) {
    if made.is_none() {
        *made = match &first.given {
            Some(secret) => Some(secret.clone()),
            None => new_secret(api.runtime.as_ref()),
        };
    }
    let (Some(secret), Some(token)) = (made.as_ref(), free_name(api)) else {
        return;
    };
    let spec = TokenSpec::admin(hash(secret));
    let put = AdminCommand::PutToken(PutToken {
        token,
        spec,
        expect: Expect::Absent,
    });
    // The caller checks the state and retries. The command can fail, for example, until all nodes support tokens.
    let _seen_in_the_state = api
        .leader
        .submit(vec![Envelope::leader(Command::Admin(put))])
        .await;
}

fn free_name(api: &Api) -> Option<TokenId> {
    let memory = api.replica.memory();
    let names = (2..).map(|n| format!("admin-{n}"));
    let mut names = std::iter::once("admin".to_owned()).chain(names);
    let free = names.find(|name| !memory.tokens.contains_key(name.as_str()))?;
    TokenId::new(&free).ok()
}
