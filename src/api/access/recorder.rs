//! Buffers token uses and denied requests, so that `last_used_at` and the audit log do not cost a log entry per
//! request.
//!
//! Invariant: the buffer is limited. A token's use is recorded once an hour. The same denial is recorded once a minute,
//! up to [`DENIALS_MAX`] different ones, and one more record counts the others. Buffered records are lost when the
//! process exits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::CallerPermissions;
use crate::reply::Reply;
use crate::request::Request;
use crate::routes::Route;
use crate::{Api, forward};
use punctual_base::ids::TokenId;
use punctual_base::limits::TOKENS_MAX;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::{AdminCommand, NoteAccess};
use punctual_model::command::{Actor, Command, Envelope};
use punctual_validate::problem::{Code, Error};

/// A token's `last_used_at` is updated at most this often.
const USE_STEP: Millis = Millis::hours(1);
/// Maximum number of tokens whose use is recorded by one command. The state machine ignores any further ones.
const USES_PER_COMMAND: usize = 100;
/// Maximum number of different denials in the buffer.
const DENIALS_MAX: usize = 20;
/// Once the buffer holds [`DENIALS_MAX`] different denied requests, any others are counted together under this name.
const OTHER_DENIALS: &str = "other requests";
/// Maximum number of lookups of unknown tokens per second.
const FAILURES_MAX: u32 = 50;
/// The path to which followers send their buffered records. It is not in the route table, so clients cannot use it.
pub const PATH: &str = "/peers/access-notes";

#[derive(Debug, Default)]
pub struct AccessRecorder {
    pending: Mutex<PendingAccessRecords>,
    /// The recently used tokens that have an expiry date. Their use is recorded sooner than that of other tokens,
    /// because the cluster warns about a token's expiry only if the token has a recorded use.
    expiring: Mutex<BTreeSet<TokenId>>,
    failures: Mutex<(u64, u32)>,
    denied: AtomicU64,
}

#[derive(Debug, Default)]
struct PendingAccessRecords {
    used: BTreeSet<TokenId>,
    /// Denial counts by caller name (empty if unknown), and by endpoint with error code.
    denied: BTreeMap<(String, String), u64>,
}

impl AccessRecorder {
    /// Counts a request with an unknown token. Returns `false` if this second's limit is exceeded.
    pub(super) fn may_fail(&self, now: Millis) -> bool {
        let second = now.0 / 1_000;
        let mut failures = self.failures.lock();
        if failures.0 != second {
            *failures = (second, 0);
        }
        failures.1 = failures.1.saturating_add(1);
        failures.1 <= FAILURES_MAX
    }

    /// The number of requests that this node has denied.
    pub fn denied(&self) -> u64 {
        self.denied.load(Ordering::Relaxed)
    }

    fn take(&self) -> Option<PendingAccessRecords> {
        let pending = std::mem::take(&mut *self.pending.lock());
        (!pending.used.is_empty() || !pending.denied.is_empty()).then_some(pending)
    }
}

impl PendingAccessRecords {
    fn into_commands(self) -> Vec<Envelope> {
        let note = |actor, used, denied| Envelope {
            actor,
            ..Envelope::leader(Command::Admin(AdminCommand::NoteAccess(NoteAccess {
                used,
                denied,
                drained: Vec::new(),
            })))
        };
        let mut commands = Vec::new();
        let used = Vec::from_iter(self.used.into_iter().take(TOKENS_MAX.longest()));
        for some in used.chunks(USES_PER_COMMAND) {
            commands.push(note(Actor::Leader, some.to_vec(), Vec::new()));
        }
        for ((name, call), count) in self.denied.into_iter().take(DENIALS_MAX + 1) {
            let actor = match name.is_empty() {
                true => Actor::Anonymous,
                false => Actor::Named(name),
            };
            let call = match count {
                1 => call,
                _ => format!("{call} ({count} times)"),
            };
            commands.push(note(actor, Vec::new(), vec![call]));
        }
        commands
    }
}

pub(super) fn note_use(api: &Api, rights: &CallerPermissions, now: Timestamp) {
    let Some(token) = &rights.token else { return };
    if token
        .last_used_at
        .is_some_and(|at| now.since(at) < USE_STEP)
    {
        return;
    }
    // If this token is a person's session, record the use on that person's own (parent) token too. The time of the last
    // use is then still known after the session has ended.
    let parent = token.spec.parent.as_ref();
    let parent = parent.and_then(|id| api.replica.published().tokens.get(id).cloned());
    let person = parent.filter(|it| it.spec.is_person || it.id.is_identity());
    for token in [token].into_iter().chain(&person) {
        let add = |used: &mut BTreeSet<TokenId>| {
            if used.len() < TOKENS_MAX.longest() {
                used.insert(token.id.clone());
            }
        };
        match token.manual_expiry() {
            Some(_) => add(&mut api.access.expiring.lock()),
            None => add(&mut api.access.pending.lock().used),
        }
    }
}

pub fn note_denial(api: &Api, route: &Route, actor: &Actor, code: Code) {
    api.access.denied.fetch_add(1, Ordering::Relaxed);
    let name = match actor {
        Actor::Named(name) => name.clone(),
        _ => String::new(),
    };
    tracing::debug!(
        caller = name,
        route = route.id,
        code = code.as_str(),
        "denied"
    );
    let mut pending = api.access.pending.lock();
    let mut key = (name, format!("{} {}", route.id, code.as_str()));
    if pending.denied.len() >= DENIALS_MAX && !pending.denied.contains_key(&key) {
        key = (String::new(), OTHER_DENIALS.to_owned());
    }
    *pending.denied.entry(key).or_default() += 1;
}

/// Writes the buffered token uses and denied requests to the Raft log, or forwards them to the leader.
pub(super) async fn flush_records(api: &Api) {
    if let Some(pending) = api.access.take() {
        send_records(api, pending).await;
    }
}

/// Like [`flush_records`], but writes only the buffered uses of tokens that have an expiry.
pub(super) async fn flush_expiring(api: &Api) {
    let used = std::mem::take(&mut *api.access.expiring.lock());
    if !used.is_empty() {
        let denied = BTreeMap::new();
        send_records(api, PendingAccessRecords { used, denied }).await;
    }
}

async fn send_records(api: &Api, pending: PendingAccessRecords) {
    let status = api.consensus.status();
    if api.leader.is_leading() {
        write_records(api, pending).await;
    } else if let Some(leader) = status.leader.filter(|leader| *leader != status.id) {
        let request = Request {
            method: "POST".to_owned(),
            path: PATH.to_owned(),
            body: serde_json::to_vec(&ForwardedAuditNote::from(pending))
                .unwrap_or_default()
                .into(),
            ..Request::default()
        };
        if let Ok(message) = forward::encode_request(&request) {
            let sent = api.forward.forward(leader, message, forward::DEADLINE);
            let _lost_without_a_leader = sent.await;
        }
    }
}

async fn write_records(api: &Api, pending: PendingAccessRecords) {
    let _lost_with_leadership = api.leader.submit(pending.into_commands()).await;
}

/// Receives the token uses and denied requests that a follower recorded, and writes them to the Raft log.
pub(crate) async fn receive_records(api: &Arc<Api>, body: &Bytes) -> Reply {
    match serde_json::from_slice::<ForwardedAuditNote>(body) {
        Ok(sent) if api.leader.is_leading() => {
            write_records(api, sent.into()).await;
            Reply::empty()
        }
        _ => Reply::problem(
            &Error::new(Code::NoLeader, "this node is not the leader"),
            "",
        ),
    }
}

/// The JSON form of [`PendingAccessRecords`]. It uses lists, because JSON map keys must be strings.
#[derive(Serialize, Deserialize)]
struct ForwardedAuditNote {
    used: Vec<TokenId>,
    denied: Vec<(String, String, u64)>,
}

impl From<PendingAccessRecords> for ForwardedAuditNote {
    fn from(pending: PendingAccessRecords) -> Self {
        let denied = pending.denied.into_iter();
        Self {
            used: pending.used.into_iter().collect(),
            denied: denied
                .map(|((name, call), count)| (name, call, count))
                .collect(),
        }
    }
}

impl From<ForwardedAuditNote> for PendingAccessRecords {
    fn from(sent: ForwardedAuditNote) -> Self {
        let denied = sent.denied.into_iter();
        Self {
            used: sent.used.into_iter().collect(),
            denied: denied
                .map(|(name, call, count)| ((name, call), count))
                .collect(),
        }
    }
}
