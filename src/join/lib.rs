//! Sets up a machine as a node, a host or a person's laptop: `punctual init`, `punctual invite` and `punctual join`.
//!
//! Invariants:
//! 1. An invitation's secret is sent only to a server whose CA certificate matches the invitation's fingerprint.
//! 2. Files, ports, names and the clock are checked before the invitation is used.
//! 3. Files are replaced atomically, and a node's configuration is written after the files that it needs. So a repeated
//!    command either starts again or finishes the work.
//! 4. A node's data and edited configuration files are never overwritten.

mod address;
mod complete_backups;
mod first_start;
mod host;
mod inherited;
mod init;
mod invitation;
mod invite;
mod join;
mod machine;
mod node;
mod person;
mod pinning;
mod restore;
mod saved;

pub use first_start::finish_first_start;
pub use init::{InitArgs, init};
pub use invite::{InviteCommand, invite, print_connection};
pub use join::{JoinArgs, join};
pub use saved::SavedSettings;

use std::sync::Arc;

use punctual_base::rt::{SystemClock, TokioRuntime};
use punctual_client::{ApiToken, Authorities, Client, Options};
use punctual_terminal::failure::Failure;

fn new_token() -> Result<String, Failure> {
    let runtime = TokioRuntime::new(tokio::runtime::Handle::current(), Arc::new(SystemClock));
    punctual_api::access::new_secret(&runtime)
        .ok_or_else(|| Failure::other("the operating system's random number generator failed"))
}

/// Returns a client that trusts only the authority with this `certificate`.
fn connect(servers: &str, certificate: &str, token: Option<ApiToken>) -> Result<Client, Failure> {
    let authorities = Some(Authorities::read(certificate.as_bytes())?);
    let options = Options {
        authorities,
        token,
        ..Options::default()
    };
    Ok(Client::connect(servers, options)?.without_leader_discovery())
}
