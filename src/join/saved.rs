//! Reads the settings that `init` and `join` saved for the CLI, and keeps a worker's list of servers up to date.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use crate::address::server_list;
use crate::invite::connection;
use crate::machine::{self, ADMIN_TOKEN, AUTHORITY, CERTIFICATE, HOST_TOKEN, SERVERS};
use punctual_base::text;
use punctual_client::Client;

const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct SavedSettings {
    pub directory: PathBuf,
    /// The servers' URLs, separated by commas.
    pub servers: String,
}

impl SavedSettings {
    /// Looks in `PUNCTUAL_HOME` if that is set, and otherwise in the user's directory and then the system's.
    #[must_use]
    pub fn find() -> Option<Self> {
        let directories = match machine::named_home() {
            Some(home) => [Some(home), None],
            None => [
                machine::user_directory("XDG_CONFIG_HOME", ".config"),
                Some(machine::SYSTEM_DIRECTORY.into()),
            ],
        };
        directories.into_iter().flatten().find_map(|directory| {
            let servers = text::read(directory.join(SERVERS)).ok()?.replace(',', " ");
            // People who edit the file may write one URL on each line.
            let servers = Vec::from_iter(servers.split_whitespace()).join(",");
            directory
                .join(CERTIFICATE)
                .exists()
                .then_some(Self { directory, servers })
        })
    }

    /// Whether all of these comma-separated URLs are saved ones. The saved token must go to no other server.
    #[must_use]
    pub fn covers(&self, servers: &str) -> bool {
        servers.split(',').all(|url| {
            self.servers
                .split(',')
                .any(|saved| saved.trim() == url.trim())
        })
    }

    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.directory.join(CERTIFICATE)
    }

    /// The package also creates an `admin-token` on hosts, where it is not valid.
    #[must_use]
    pub fn token_file(&self) -> PathBuf {
        let is_node = self.directory.join(AUTHORITY).exists();
        self.directory
            .join(if is_node { ADMIN_TOKEN } else { HOST_TOKEN })
    }

    /// Updates the servers of `client`, its clones and the saved file whenever the cluster's nodes change.
    pub async fn follow_members(&self, client: &Client) -> Infallible {
        let mut known = self.servers.clone();
        loop {
            // The worker itself reports a cluster that it cannot reach.
            if let Ok(response) = connection(client).await
                && let Ok(servers) = server_list(&response.value.servers)
                && servers != known
                && client.servers().replace(&servers).is_ok()
            {
                self.save(&servers, &response.value.certificate);
                known = servers;
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    fn save(&self, servers: &str, certificate: &str) {
        // The machine may have joined another cluster, while this worker finishes its jobs.
        let is_same = text::read(self.ca_file())
            .is_ok_and(|it| it.split_whitespace().eq(certificate.split_whitespace()));
        let path = self.directory.join(SERVERS);
        // A slow disk must not delay the renewal of leases.
        let text = format!("{servers}\n");
        tokio::task::spawn_blocking(move || {
            if is_same && let Err(error) = machine::write_file(&path, &text, 0o644, (None, None)) {
                tracing::warn!(%error, "cannot save the cluster's current nodes in {}", path.display());
            }
        });
    }
}
