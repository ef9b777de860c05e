//! Checks the token of `punctual worker`.

use std::time::Duration;

use super::output::Output;
use punctual_client::{Backoff, Call, Client, Error, Method};
use punctual_wire::v1::Token;

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

async fn own_token(client: &Client) -> Result<Token, Error> {
    Ok(client
        .call_once(Call::new(Method::Get, "/v1/tokens:self"))
        .await?
        .value)
}

/// Fails if the server rejects the token. An unreachable server is no error, because an upgrade also restarts it.
pub(super) async fn check(client: &Client) -> Result<(), Error> {
    match tokio::time::timeout(CHECK_TIMEOUT, own_token(client)).await {
        Ok(Err(error)) if error.status() == Some(401) => Err(error),
        _ => Ok(()),
    }
}

/// Waits for the server, and warns if the token lets every tenant run commands on this machine.
pub(super) async fn warn_if_unlimited(client: &Client, output: &Output) {
    let mut backoff = Backoff::default();
    let token = loop {
        match own_token(client).await {
            Ok(token) => break token,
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
