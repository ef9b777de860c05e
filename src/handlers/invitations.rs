//! Handles the endpoints that create and list invitations, and that tell clients how to connect.
//!
//! An invitation is stored as a token without roles or secrets. So it expires, is revoked and is audited like a token,
//! but authenticates no request.

mod person;
mod redeem;

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::access::invited_hosts::waiting_work;
use punctual_api::access::{Credential, Permission, hash, unauthenticated};
use punctual_api::actions::WriteContext;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::invitations::{InvitationText, Inviter, fingerprint, queue_of_host};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{EarlyRepeat, RepeatWith, Route, handler};
use punctual_base::command_job::host_of;
use punctual_base::ids::{TenantId, TokenId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::access::{Invitation, InvitedHost, Role, SecretHash, Token, TokenSpec};
use punctual_model::command::Expect;
use punctual_model::command::admin::{PutToken, RestrictQueue};
use punctual_validate::field_errors::ValidationErrors;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const LIFE: Millis = Millis::secs(3_600);
/// The longest time for which a person's invitation link is valid. It is a whole day, because the person might not see
/// the link until the next morning.
const LINK_LIFE: Millis = Millis::days(1);

pub(super) fn routes() -> Vec<Route> {
    let mut redeem = Route::new(
        "POST",
        "/v1/invitations:redeem",
        "redeemInvitation",
        handler!(redeem::redeem, Small),
    )
    .summary(
        "cluster",
        "Uses an invitation, as `punctual join` does. The field `check_only` replaces a dry run.",
    )
    .needs(Permission::Open)
    .asks_leader()
    .repeated_with(RepeatWith::Nothing)
    .request::<wire::RedeemInvitation>()
    .response::<wire::JoinSettings>(200, "The new machine's settings.")
    .errors(&[
        Code::Unauthenticated,
        Code::MembershipRefused,
        Code::AlreadyExists,
        Code::QuotaReached,
    ]);
    redeem.params.clear();
    vec![
        Route::new("POST", "/v1/invitations", "createInvitation", handler!(create, Token))
            .summary("cluster", "Invites one node or host for an hour, or a person for a day. An invitation for a node grants full control of the cluster.")
            .asks_leader()
            .repeated_early(EarlyRepeat::Secret)
            .request::<wire::CreateInvitation>()
            .response::<wire::NewInvitation>(201, "The invitation with its secret, which is shown only once.")
            .response::<wire::NewInvitation>(200, "A dry run: the secret is empty.")
            .errors(&[Code::MembershipRefused, Code::QueueInUse, Code::TenantNotFound, Code::AlreadyExists, Code::QuotaReached]),
        Route::new("GET", "/v1/invitations", "listInvitations", handler!(list, List))
            .summary("cluster", "Lists the invitations that have not ended.")
            .needs(Permission::Administer)
            .reads()
            .page_response::<wire::Invitation>("A page.")
            .errors(&[Code::InvalidCursor]),
        redeem,
        Route::new("GET", "/v1/cluster/connection", "getConnection", handler!(connection, Small))
            .summary("cluster", "Shows the nodes' URLs and the certificate authority of a cluster that `punctual init` created.")
            .needs(Permission::AnyToken)
            .reads()
            .response::<wire::ClusterConnection>(200, "The settings for clients.")
            .errors(&[Code::MembershipRefused]),
    ]
}

fn inviter(api: &Api) -> Result<&Inviter, Error> {
    let detail = "this cluster has no certificate authority of its own, because `punctual init` did not create it; \
                  add a node with `punctual cluster add-member`, or give a host a worker token from `punctual token create`";
    api.inviter
        .get()
        .ok_or_else(|| Error::new(Code::MembershipRefused, detail))
}

fn servers(api: &Api) -> Vec<String> {
    let voters = api.consensus.status().members.voters;
    voters.into_values().map(|it| it.api).collect()
}

/// Identifies the cluster and its authority. A restore changes the first, so it cannot revive a used invitation.
fn issuer(api: &Api) -> SecretHash {
    let cluster = api.replica.memory().cluster.id;
    hash(&format!("{cluster} {}", authority_fingerprint(api)))
}

/// The fingerprint of the cluster's certificate authority, or "" if the cluster has no authority of its own. Such a
/// cluster can invite people, but not machines.
fn authority_fingerprint(api: &Api) -> &str {
    api.inviter.get().map_or("", |it| &it.fingerprint)
}

fn console_url(api: &Api) -> String {
    let own = || {
        let mut status = api.consensus.status();
        Some(status.members.voters.remove(&status.id)?.api)
    };
    api.settings
        .console_url(api)
        .or_else(own)
        .unwrap_or_default()
}

fn token_id(name: &str) -> Result<TokenId, Error> {
    TokenId::new(name)
        .map_err(|why| Error::new(Code::Internal, format!("the token name {name} {why}")))
}

/// The name follows from the secret, so that a request without a token causes no scan.
fn id_of(secret: &SecretHash) -> Result<TokenId, Error> {
    let digits: String = secret
        .iter()
        .take(6)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    token_id(&format!("invitation-{digits}"))
}

fn stored(api: &Api, call: &Call, name: &str) -> Option<Arc<Token>> {
    let now = api.leader.now();
    api.state(call)
        .tokens
        .get(name)
        .filter(|row| row.is_valid_at(now))
        .cloned()
}

/// Describes the invitation in `row`. Returns `None` if it has ended, or if `row` is an ordinary token.
fn describe(api: &Api, row: &Token) -> Option<wire::Invitation> {
    let invitation = row.spec.invitation.as_ref()?;
    let creator = api.rights_of(&invitation.creator)?;
    // A cluster without an admin creates a new token with the secret in `admin_token_file`.
    let is_same_creator = creator.token.as_ref()?.created_at <= row.created_at;
    if !is_same_creator || !row.is_valid_at(api.leader.now()) || invitation.issuer != issuer(api) {
        return None;
    }
    let (mut shown, host) = (wire::Invitation::default(), invitation.host.as_ref());
    shown.id = row.id.to_string();
    shown.person = invitation.person.as_ref().map(ToString::to_string);
    let purpose = shown.person.as_ref().map_or("node", |_| "person");
    shown.purpose = host.map_or(purpose, |_| "host").to_owned();
    shown.host = host
        .and_then(|it| host_of(it.queue.as_str()))
        .map(str::to_owned);
    shown.tenant = host.map(|it| it.tenant.to_string());
    shown.created_by = creator.actor.as_str().to_owned();
    shown.expires_at = row.spec.expires_at.map(Into::into);
    shown.used = invitation.used_by.is_some();
    Some(shown)
}

fn requested_host(body: &wire::CreateInvitation) -> Result<Option<InvitedHost>, Error> {
    let mut issues = ValidationErrors::default();
    let mut reject =
        |pointer: &str, detail: String| issues.add_at(pointer.into(), "invalid", detail);
    let mut host = None;
    match body.purpose.as_str() {
        "person" if body.person.is_none() => {
            reject("/person", "is required: the person's name and roles".into())
        }
        "person" if body.host.is_none() && body.tenant.is_none() => {}
        "person" => reject(
            "/purpose",
            "a person takes neither host nor tenant; set person.tenants instead".into(),
        ),
        _ if body.person.is_some() => reject(
            "/purpose",
            "must be person, because the field person is set".into(),
        ),
        "node" if body.host.is_none() && body.tenant.is_none() => {}
        "node" => reject(
            "/purpose",
            "a node has full control, so it takes neither host nor tenant".into(),
        ),
        "host" => match (
            queue_of_host(
                &body
                    .host
                    .as_deref()
                    .unwrap_or_default()
                    .to_ascii_lowercase(),
            ),
            TenantId::new(body.tenant.as_deref().unwrap_or("default")),
        ) {
            (Ok(queue), Ok(tenant)) => host = Some(InvitedHost { queue, tenant }),
            (Err(why), _) => reject("/host", why),
            (_, Err(why)) => reject("/tenant", why.to_string()),
        },
        _ => reject("/purpose", "must be node, host or person".into()),
    }
    issues.finish().map(|()| host)
}

/// A host's token has the name of its queue. It replaces the host's earlier token. It also replaces a derived token,
/// because anyone can give such a token any name.
fn check_token_name(api: &Api, call: &Call, host: &InvitedHost) -> Result<(), Error> {
    let name = host.queue.as_str();
    let is_replaceable = |spec: &TokenSpec| {
        spec.parent.is_some()
            || (spec.roles == [Role::Worker]
                && spec.queues == Some(vec![name.to_owned()])
                && spec.tenants == Some(vec![host.tenant.to_string()]))
    };
    if stored(api, call, name).is_none_or(|row| is_replaceable(&row.spec)) {
        return Ok(());
    }
    let detail = format!(
        "the host needs the token name {name}, but a token with another tenant or other permissions has it; correct --tenant, or run `punctual token revoke {name}`"
    );
    Err(Error::new(Code::AlreadyExists, detail))
}

/// Restricts the host's queue. Anyone may have submitted jobs to it before, so the admin must accept those.
async fn restrict_queue(
    api: &Arc<Api>,
    call: &Call,
    host: &InvitedHost,
    accepts_jobs: bool,
) -> Result<(), Error> {
    let _no_new_work = api.guarded_writes.write().await;
    if !accepts_jobs {
        let InvitedHost { queue, tenant } = host.clone();
        let waiting = api
            .long_read(move |api| waiting_work(api, &tenant, &queue))
            .await?;
        if !waiting.is_empty() {
            let replaces = stored(api, call, host.queue.as_str()).map_or(
                "",
                |_| " A machine already has this name, and a new one would cut it off.",
            );
            let detail = format!(
                "existing work would run on this host, possibly as root: {}.{replaces} Review the work, then invite the host with --accept-existing-jobs",
                waiting.join(", ")
            );
            return Err(Error::new(Code::QueueInUse, detail));
        }
    }
    let InvitedHost { queue, tenant } = host.clone();
    let command = RestrictQueue {
        queue,
        tenant,
        if_unused: !accepts_jobs,
    };
    api.submit_or_fail(call, &WriteContext::unkeyed(None), command.into())
        .await
        .map(drop)
}

/// Generates an invitation's secret.
///
/// A retried request must return the same secret, but the cluster stores only its hash. So if the request has an
/// idempotency key, the secret is derived from the private key of the cluster's certificate authority, and any node can
/// compute it again. Without an idempotency key or an authority, the secret is random. In a cluster without an
/// authority, a retry therefore fails.
fn secret_for(
    api: &Api,
    purpose: &WriteContext,
    creator: &SecretHash,
    expires_at: Timestamp,
) -> Result<String, Error> {
    let (Some(key), Some(inviter)) = (purpose.key, api.inviter.get()) else {
        let failed = || {
            Error::new(
                Code::Internal,
                "the operating system's random number generator failed",
            )
        };
        return Ok(fingerprint(&api.runtime.secret().ok_or_else(failed)?));
    };
    let end = expires_at.millis().to_be_bytes();
    let parts: [&[u8]; 4] = [&hash(&inviter.authority), creator, &key.hash, &end];
    Ok(fingerprint(&parts.concat()))
}

/// Returns the invitation that an earlier attempt of this request created.
fn created_again(
    api: &Api,
    call: &Call,
    purpose: &WriteContext,
    creator: &SecretHash,
) -> Result<Reply, Error> {
    let secret = api.state(call).tokens.values().find_map(|row| {
        let stored = row.spec.invitation.as_ref()?.secret;
        let secret = secret_for(api, purpose, creator, row.spec.expires_at?).ok()?;
        (hash(&secret) == stored).then_some(secret)
    });
    let reply = secret.and_then(|it| created(api, call, it).ok());
    let detail = "the invitation with this idempotency key has ended, or another token created it; use a new key";
    reply
        .map(|it| it.replayed(true))
        .ok_or_else(|| Error::new(Code::AlreadyExists, detail))
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::CreateInvitation = call.body()?;
    let host = requested_host(&body)?;
    if body.person.is_none() {
        inviter(&api)?;
    }
    let (Credential::Token(creator), Some(own)) = (call.request.credential, &call.rights.token)
    else {
        return Err(unauthenticated(
            "an invitation needs an admin's token, even with insecure_no_auth",
        ));
    };
    let mut purpose = api.epoch_context(&call, None)?;
    if api.stored_outcome(purpose.key, "")?.is_some() {
        return created_again(&api, &call, &purpose, &creator);
    }
    let mut reason = "invites a node, with full control".to_owned();
    if let Some(host) = &host {
        check_token_name(&api, &call, host)?;
        restrict_queue(&api, &call, host, body.accept_existing_jobs == Some(true)).await?;
        reason = format!(
            "invites a host, for the queue {} and the tenant {}",
            host.queue, host.tenant
        );
    }
    let (mut person, mut expires_at) = (None, api.leader.now().plus(LIFE));
    if let Some(requested) = body.person {
        let name = person::find_or_create(&api, &call, requested).await?;
        reason = format!("invites the person {name}");
        let own_end = stored(&api, &call, name.as_str()).and_then(|it| it.spec.expires_at);
        let ends = own_end.into_iter().chain(own.spec.expires_at);
        expires_at = ends.fold(api.leader.now().plus(LINK_LIFE), Ord::min);
        person = Some(name);
    }
    purpose.reason = Some(reason);
    let secret = secret_for(&api, &purpose, &creator, expires_at)?;
    let invitation = Invitation {
        secret: hash(&secret),
        creator,
        issuer: issuer(&api),
        host,
        used_by: None,
        node: None,
        has_issued_token: false,
        person: person.clone(),
    };
    let id = id_of(&invitation.secret)?;
    let spec = TokenSpec {
        parent: person,
        expires_at: Some(expires_at),
        invitation: Some(Box::new(invitation)),
        ..TokenSpec::default()
    };
    let put = PutToken {
        token: id,
        spec,
        expect: Expect::Absent,
    };
    if api
        .submit_or_fail(&call, &purpose, put.into())
        .await?
        .is_replayed
    {
        return created_again(&api, &call, &purpose, &creator);
    }
    created(&api, &call, secret)
}

fn created(api: &Api, call: &Call, secret: String) -> Result<Reply, Error> {
    let mut created = wire::NewInvitation::default();
    created.invitation = stored(api, call, id_of(&hash(&secret))?.as_str())
        .and_then(|row| describe(api, &row))
        .ok_or_else(|| unauthenticated("the token has been revoked or has expired"))?;
    if call.dry_run.is_none() {
        let text = InvitationText {
            servers: servers(api),
            fingerprint: authority_fingerprint(api).to_owned(),
            secret,
            host: created.invitation.host.clone(),
            tenant: created.invitation.tenant.clone(),
            person: created.invitation.person.clone(),
        };
        created.secret = text.encode();
        created.link = text.person.is_some().then(|| text.link(&console_url(api)));
    }
    Ok(Reply::json(201, &created)?.with("cache-control", "no-store"))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let rows: Vec<Arc<Token>> = api.replica.memory().tokens.values().cloned().collect();
    page_of(
        &query,
        rows.iter()
            .filter_map(|row| Some((row.id.as_str(), describe(&api, row)?))),
    )
}

async fn connection(api: Arc<Api>, _: Call) -> Result<Reply, Error> {
    let mut shown = wire::ClusterConnection::default();
    shown.certificate.clone_from(&inviter(&api)?.certificate);
    shown.servers = servers(&api);
    Reply::json(200, &shown)
}
