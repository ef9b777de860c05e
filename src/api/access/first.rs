//! The token that begins everything.
//!
//! Purpose: a cluster that nobody could administer gives itself an admin token, and its leader tells it, once. Callers:
//! `node`, which runs `tend_access` as long as it serves.
//! Why one is enough for founders that start together: the leader makes it by a command, apply takes one token of a name, and
//! every node finds it in the state afterwards. The leader that made it tells it when it is in the state, also after
//! an answer was lost; a restart finds it there and tells nothing.

use std::sync::Arc;
use std::time::Duration;

use super::{Login, PREFIX, hash};
use crate::Api;
use crate::access::notes::send_notes;
use punctual_base::ids::TokenId;
use punctual_base::rt::Runtime;
use punctual_model::access::{Role, TokenSecret, TokenSpec};
use punctual_model::command::admin::{AdminCommand, PutToken};
use punctual_model::command::{Command, Envelope, Expect};

/// How often a node without an admin token looks again.
const SOON: Duration = Duration::from_millis(100);
/// How often notes are sent.
const NOTES: Duration = Duration::from_secs(60);
/// How often it is looked whether there is an admin token.
const LOOK: Duration = Duration::from_secs(1);

/// Where the first token comes from, and who is told.
pub struct FirstToken {
    /// Given by the operator; `None`: it is drawn and told.
    pub given: Option<String>,
    /// Tells the operator, and nobody else.
    pub tell: Box<dyn Fn(&str) + Send + Sync>,
}

/// A new token, from the system's random source. `None`: it has none.
#[must_use]
pub fn new_secret(runtime: &dyn Runtime) -> Option<String> {
    let bytes = runtime.secret()?;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{PREFIX}{digits}"))
}

/// Sees to it that there is an admin token, and that notes about callers reach the log. Runs for ever.
pub async fn tend_access(api: Arc<Api>, first: FirstToken) {
    let mut made = None;
    let mut since_notes = Duration::ZERO;
    loop {
        let has_admin = api.config.login != Login::Required || has_admin(&api);
        if !has_admin && api.leader.in_office() {
            make_admin(&api, &first, &mut made).await;
        }
        if let Some(secret) = made.take_if(|secret| api.rights_of(&hash(secret)).is_some())
            && first.given.is_none()
        {
            (first.tell)(&secret);
        }
        let pause = if has_admin { LOOK } else { SOON };
        tokio::time::sleep(pause).await;
        since_notes += pause;
        if since_notes >= NOTES {
            since_notes = Duration::ZERO;
            send_notes(&api).await;
        }
    }
}

/// Whether somebody can administer the cluster. At first nobody can, until all nodes have said that they read tokens.
pub fn has_admin(api: &Api) -> bool {
    let now = api.leader.now();
    let resident = api.replica.resident();
    let mut tokens = resident.tokens.values();
    tokens.any(|row| {
        // Single sign-on depends on the issuer, so it does not replace an admin token.
        let is_standing = row.spec.parent.is_none() && !row.id.is_identity();
        row.holds(now) && is_standing && row.spec.roles.contains(&Role::Admin)
    })
}

async fn make_admin(api: &Api, first: &FirstToken, made: &mut Option<String>) {
    if made.is_none() {
        *made = match &first.given {
            Some(secret) => Some(secret.clone()),
            None => new_secret(api.runtime.as_ref()),
        };
    }
    let (Some(secret), Some(token)) = (made.as_ref(), free_name(api)) else {
        return;
    };
    let spec = TokenSpec {
        secrets: vec![TokenSecret {
            hash: hash(secret),
            until: None,
        }],
        roles: vec![Role::Admin],
        tenants: None,
        queues: None,
        sees_payloads: true,
        collections: Vec::new(),
        providers: Vec::new(),
        parent: None,
        expires_at: None,
    };
    let put = AdminCommand::PutToken(PutToken {
        token,
        spec,
        expect: Expect::Absent,
    });
    // Whatever came of it is in the state, or it is tried again: before all nodes read what it needs, for instance.
    let _seen_in_the_state = api
        .leader
        .submit(vec![Envelope::leader(Command::Admin(put))])
        .await;
}

fn free_name(api: &Api) -> Option<TokenId> {
    let resident = api.replica.resident();
    let names = (2..).map(|n| format!("admin-{n}"));
    let mut names = std::iter::once("admin".to_owned()).chain(names);
    let free = names.find(|name| !resident.tokens.contains_key(name.as_str()))?;
    TokenId::new(&free).ok()
}
