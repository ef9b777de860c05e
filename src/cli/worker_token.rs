//! Checks the token of `punctual worker`.

use std::time::Duration;

use super::output::Output;
use punctual_client::worker::{LeaseCalls, Settings};
use punctual_client::{Backoff, Call, Client, Error, Method, random_id};
use punctual_wire::v1::{Claim, Token};

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the server would reject the worker's claims. An unreachable server is no error, because an upgrade also
/// restarts it.
pub(super) async fn check(client: &Client, settings: &Settings) -> Result<(), Error> {
    let mut claim = Claim::default();
    claim.worker_id.clone_from(&settings.worker_id);
    claim.queues = Some(settings.queues.clone());
    // No job has this kind.
    claim.kinds = Some(vec![random_id()]);
    claim.wait_ms = Some(0);
    match tokio::time::timeout(CHECK_TIMEOUT, LeaseCalls::claim_v1(client, claim)).await {
        Ok(Err(error)) if matches!(error.status(), Some(400 | 401 | 403 | 422)) => Err(error),
        _ => Ok(()),
    }
}

/// Waits for the server, and warns if the token lets every tenant run commands on this machine.
pub(super) async fn warn_if_unlimited(client: &Client, output: &Output) {
    let mut backoff = Backoff::default();
    let token = loop {
        match client
            .call_once::<Token>(Call::new(Method::Get, "/v1/tokens:self"))
            .await
        {
            Ok(answer) => break answer.value,
            Err(error) if error.is_transient() => {
                tokio::time::sleep(backoff.next(error.retry_after())).await
            }
            Err(_) => return,
        }
    };
    if token
        .tenants
        .is_none_or(|all| all.iter().any(|it| it == "*"))
    {
        output.note(&format!(
            "warning: the token {} serves every tenant, so any tenant that can submit to this worker's queues can run \
             commands on this machine; use a token created with --for-tenant default",
            token.token
        ));
    }
}
