//! Rotates a token: replaces its secret, and makes the tokens derived from it expire with the old secret.

use std::sync::Arc;

use super::{find, find_reported, lock_children, not_found, write};
use punctual_api::Api;
use punctual_api::actions::WriteContext;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::ids::TokenId;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::access::{Token, TokenSpec};
use punctual_model::command::admin::{AdminCommand, PutToken};
use punctual_model::command::{Command, Expect};
use punctual_validate::defaults;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

pub(super) async fn rotate(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: v1::RotateToken = call.body_or_default()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let keep = body
        .keep_old
        .unwrap_or(wire::Span(Millis(defaults::OLD_SECRET_MS)));
    let keep = issues.span(&root.key("keep_old"), keep, &limits::TOKEN_OVERLAP_MS);
    let life = body.expires_in;
    let life = life.map(|span| issues.span(&root.key("expires_in"), span, &limits::TOKEN_LIFE_MS));
    issues.finish()?;
    let Token { id, spec, .. } = find_reported(&api, &call, call.part("token"))?;
    if spec.invitation.is_some() {
        return Err(not_found());
    }
    if id.is_identity() {
        let detail = "a token from single sign-on cannot be rotated; revoke it, and let its holder sign in again";
        return Err(Error::new(Code::Forbidden, detail));
    }
    let _no_minting = lock_children(&api, &id).await;
    let now = api.leader.now();
    let row = find_reported(&api, &call, id.as_str())?;
    let expect = match (row.is_valid_at(now), life) {
        (true, _) => Expect::Revision(row.revision),
        (false, Some(_)) => Expect::Absent,
        (false, None) => {
            let detail =
                "the token has expired; to renew it, rotate it with expires_in (--expires-in)";
            return Err(Error::new(Code::TokenNotFound, detail));
        }
    };
    let mut spec = row.spec;
    // `old_end` is when the old secret and the derived tokens stop working. For a person's token, that is now, whatever
    // `keep_old` asks for. Otherwise somebody could still exchange an unused sign-in link for a laptop token, which
    // would never expire.
    let mut old_end = if spec.is_person { now } else { now.plus(keep) };
    if let Some(life) = life {
        let parent = spec
            .parent
            .as_ref()
            .map(|it| find(&api, &call, it.as_str()));
        let parent_end = parent.transpose()?.and_then(|it| it.spec.expires_at);
        let end = now.plus(life).min(parent_end.unwrap_or(Timestamp::MAX));
        // The old secret and the derived tokens must not outlast the token's previous expiry time, nor its new one.
        old_end = old_end.min(end).min(spec.expires_at.unwrap_or(end));
        spec.expires_at = Some(end);
    }
    spec.secrets.truncate(1);
    for old in &mut spec.secrets {
        old.until = Some(old_end);
    }
    spec.secrets.retain(|_| old_end > now);
    let reply = write(&api, &call, row.id, spec, expect).await?;
    end_children(&api, &call, &id, old_end.max(now)).await?;
    Ok(reply)
}

/// Makes the tokens derived from `parent` expire with its old secret, because a leaked secret may have been used to
/// derive them.
async fn end_children(
    api: &Arc<Api>,
    call: &Call,
    parent: &TokenId,
    end: Timestamp,
) -> Result<(), Error> {
    let purpose = WriteContext::unkeyed(call.reason(None)?);
    let outlives = |row: &&Token| row.spec.parent.as_ref() == Some(parent) && row.is_valid_at(end);
    let shorten = |row: &Token| {
        let put = PutToken {
            token: row.id.clone(),
            spec: TokenSpec {
                expires_at: Some(end),
                ..row.spec.clone()
            },
            expect: Expect::Present,
        };
        api.envelope(call, &purpose, Command::Admin(AdminCommand::PutToken(put)))
    };
    let commands = api
        .state(call)
        .tokens
        .values()
        .map(|row| &**row)
        .filter(outlives)
        .map(shorten)
        .collect();
    // Ignore rejections: they mean that the token no longer exists.
    api.submit_all(call, commands).await.map(drop)
}
