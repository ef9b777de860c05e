//! Reads the settings that `init` and `join` saved for the CLI, and keeps a worker's list of servers up to date.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use crate::address::server_list;
use crate::invite::connection;
use crate::machine::{
    self, ADMIN_TOKEN, AUTHORITY, CERTIFICATE, HOST_TOKEN, PERSON_TOKEN, SERVERS,
};
use punctual_base::text;
use punctual_client::{ApiToken, Client, Error};

const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// Splits the content of the file `servers`. People who edit it may write one URL on each line.
pub(crate) fn urls(text: &str) -> Vec<String> {
    text.replace(',', " ")
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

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
            let servers = urls(&text::read(directory.join(SERVERS)).ok()?).join(",");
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
        let has = |name: &str| self.directory.join(name).exists();
        self.directory.join(match has(AUTHORITY) {
            true => ADMIN_TOKEN,
            false if has(PERSON_TOKEN) && !has(HOST_TOKEN) => PERSON_TOKEN,
            false => HOST_TOKEN,
        })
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
                known.clone_from(&servers);
                let saved = self.clone();
                // A slow disk must not delay the renewal of leases.
                tokio::task::spawn_blocking(move || {
                    if let Err(error) = saved.save(&servers, &response.value.certificate) {
                        tracing::warn!(%error, "cannot save the cluster's current nodes in {}", saved.directory.display());
                    }
                });
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Saves the current nodes, so that the CLI on a node still works while that node is down. The first server stays first.
    pub async fn refresh(&self, client: &Client) {
        if let Ok(mut it) = connection(client).await.map(|it| it.value) {
            it.servers
                .sort_by_key(|url| self.servers.split(',').next() != Some(url.as_str()));
            let _few_users_may_write =
                server_list(&it.servers).map(|list| self.save(&list, &it.certificate));
        }
    }

    fn save(&self, servers: &str, certificate: &str) -> std::io::Result<()> {
        // The machine may have joined another cluster, while this worker finishes its jobs.
        if text::read(self.ca_file())?
            .split_whitespace()
            .ne(certificate.split_whitespace())
        {
            return Ok(());
        }
        machine::write_file(
            &self.directory.join(SERVERS),
            &format!("{servers}\n"),
            0o644,
            (None, None),
        )
    }

    /// The flags that a command needs if it names a server, which turns the saved settings off.
    #[must_use]
    pub fn flags(&self) -> String {
        format!(
            " --ca-file {} --token-file {}",
            self.ca_file().display(),
            self.token_file().display()
        )
    }

    /// Returns advice for a failed request, on a machine with saved settings.
    #[must_use]
    pub fn tip(error: &Error, were_used: bool) -> Option<String> {
        let saved = Self::find()?;
        let token = saved.token_file();
        match error.status() {
            Some(401) if were_used && token.ends_with(PERSON_TOKEN) => {
                Some("if your access has ended, ask an admin for a new link, and pass it to `punctual join`".into())
            }
            Some(401) if were_used => Some(format!(
                "use sudo or a token of your own, because {}",
                ApiToken::from_file(token).err()?
            )),
            Some(403) if were_used && token.ends_with(HOST_TOKEN) => {
                Some("a host's token can only run its jobs; run this command on a node".into())
            }
            None if !were_used && error.to_string().contains("untrusted CA") => Some(format!(
                "for a node of this machine's cluster, add{}",
                saved.flags()
            )),
            _ => None,
        }
    }
}
