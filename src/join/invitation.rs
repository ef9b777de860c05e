//! Uses an invitation on the new machine.

use std::net::IpAddr;
use std::path::Path;

use crate::address::server_list;
use crate::machine::{Access, Machine, PENDING, file_error};
use crate::pinning::{CLOCK_FIX, verify_server};
use punctual_api::invitations::InvitationText;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock as _, Millis, Timestamp};
use punctual_client::{Call, Client, Error};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;
use punctual_wire::{JoinSettings, RedeemInvitation};

const REDEEM: &str = "/v1/invitations:redeem";

/// The servers of an invitation that have proved to belong to its cluster.
pub(crate) struct VerifiedCluster {
    pub(crate) servers: String,
    pub(crate) certificate: String,
    pub(crate) local_ip: IpAddr,
}

impl VerifiedCluster {
    pub(crate) async fn of(
        servers: &[String],
        fingerprint: &str,
        output: &Output,
    ) -> Result<Self, Failure> {
        server_list(servers)?;
        let checks = servers.iter().map(|url| verify_server(url, fingerprint));
        let (mut urls, mut errors, mut found) = (Vec::new(), Vec::new(), None);
        for (url, result) in servers.iter().zip(futures::future::join_all(checks).await) {
            match result {
                Ok(verified) => {
                    urls.push(url.as_str());
                    found.get_or_insert(verified);
                }
                Err(error) => errors.push(error),
            }
        }
        let (certificate, local_ip) = found.ok_or_else(|| Failure::other(errors.join("\n")))?;
        for error in errors {
            output.note(&format!("warning: {error}"));
        }
        Ok(Self {
            servers: urls.join(","),
            certificate,
            local_ip,
        })
    }
}

pub(crate) struct Redemption {
    client: Client,
    invitation: String,
    /// The secret of this machine's new token.
    pub(crate) token: String,
}

impl Redemption {
    /// The token follows from a saved random value, so that the cluster recognises this machine after an interruption.
    pub(crate) fn begin(
        machine: &Machine,
        cluster: &VerifiedCluster,
        text: &InvitationText,
    ) -> Result<Self, Failure> {
        let seed = machine.read(PENDING)?.map_or_else(crate::new_token, Ok)?;
        machine.write(PENDING, &seed, Access::Private)?;
        Ok(Self {
            client: crate::connect(&cluster.servers, &cluster.certificate, None)?,
            invitation: text.encode(),
            token: text.token(&seed),
        })
    }

    /// Checks the invitation, this machine's clock and its `addresses`, without using the invitation.
    pub(crate) async fn check(
        &self,
        addresses: &[String],
        skew_max: Millis,
    ) -> Result<JoinSettings, Failure> {
        let before = SystemClock.wall();
        let settings = self.send(Some(addresses)).await?;
        if let Some(time) = settings.server_time {
            check_clock(before, time.0, SystemClock.wall(), skew_max)?;
        }
        server_list(&settings.servers)?;
        Ok(settings)
    }

    pub(crate) async fn redeem(&self) -> Result<JoinSettings, Failure> {
        self.send(None).await
    }

    async fn send(&self, check: Option<&[String]>) -> Result<JoinSettings, Failure> {
        let mut body = RedeemInvitation::default();
        (body.invitation, body.token) = (self.invitation.clone(), self.token.clone());
        (body.check_only, body.addresses) = (Some(check.is_some()), check.map(<[_]>::to_vec));
        match self
            .client
            .call(Call::repeatable_post(REDEEM).json(&body)?)
            .await
        {
            Ok(response) => Ok(response.value),
            // The CLI's usual advice about tokens does not apply.
            Err(Error::Problem(problem)) => Err(Failure::other(problem.detail)),
            Err(error) => Err(error.into()),
        }
    }
}

/// Ends an invitation on a machine that has already joined and has a valid token. Otherwise, each repeat of `invite` and
/// `join` would leave a usable secret behind.
pub(crate) async fn use_up(
    client: &Client,
    text: &InvitationText,
    token_file: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let mut body = RedeemInvitation::default();
    body.invitation = text.encode();
    body.token = punctual_base::text::read_secret(token_file).map_err(file_error(token_file))?;
    let call = Call::repeatable_post(REDEEM).json(&body)?;
    match client.call_once::<JoinSettings>(call).await {
        Ok(_) => output.note("the invitation is used up, so another machine needs a new one"),
        Err(error) if error.status() == Some(401) => {}
        Err(error) => output.note(&format!(
            "warning: the invitation may still be open; see `punctual invite list` ({error})"
        )),
    }
    Ok(())
}

/// The leader read its clock between `before` and `after`, so a slow request is not mistaken for a wrong clock.
fn check_clock(
    before: Timestamp,
    leader: Timestamp,
    after: Timestamp,
    max: Millis,
) -> Result<(), Failure> {
    if before <= leader.plus(max) && leader <= after.plus(max) {
        return Ok(());
    }
    Err(Failure::other(format!(
        "this machine's clock shows {after}, but the leader's shows {leader}; {CLOCK_FIX}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_only_beyond_the_duration_of_the_request() {
        let at = |second: i64| Timestamp::from_millis(second * 1_000);
        for (leader, is_right) in [
            (98, false),
            (99, true),
            (110, true),
            (121, true),
            (122, false),
        ] {
            assert_eq!(
                check_clock(at(100), at(leader), at(120), Millis::secs(1)).is_ok(),
                is_right,
                "{leader}"
            );
        }
    }
}
