//! Lists the hosts and applications that have tokens in a backup. They must reconnect if a restore changes the
//! cluster's identity.

use std::collections::BTreeMap;
use std::path::Path;

use super::check::{CACHE_BYTES, MEMTABLE_BYTES};
use punctual_base::command_job::host_of;
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_rocks::{RocksResourceLimits, read_image};
use punctual_state::backup::manifest::FOLDER;
use punctual_state::memory::MemoryState;

/// The hosts, applications and people that have a valid token in a backup. The cluster's own nodes are not listed.
#[derive(Debug, Default)]
pub struct Clients {
    /// The invited hosts, each with its tenant.
    pub hosts: BTreeMap<String, String>,
    /// The names of the tokens that belong to applications, people, and workers other than invited hosts.
    pub tokens: Vec<String>,
}

impl Clients {
    /// Reads the hosts and tokens that are valid at `now` from the backup in `path`.
    ///
    /// # Errors
    /// If the backup in `path` is unreadable.
    pub fn of(path: &Path, now: Timestamp) -> Result<Self, Fault> {
        let memory = RocksResourceLimits::new(CACHE_BYTES, MEMTABLE_BYTES);
        let state = MemoryState::load(read_image(&path.join(FOLDER), &memory)?.as_ref())?;
        let mut clients = Self::default();
        for token in state.tokens.values().filter(|it| it.is_valid_at(now)) {
            let (name, spec) = (token.id.as_str(), &token.spec);
            match host_of(name).zip(state.invited_for(name)) {
                Some((host, tenant)) => {
                    clients.hosts.insert(host.to_owned(), tenant.to_string());
                }
                None if spec.parent.is_some() || spec.invitation.is_some() || is_of_node(name) => {}
                None => clients.tokens.push(name.to_owned()),
            }
        }
        Ok(clients)
    }
}

fn is_of_node(token: &str) -> bool {
    match token.split_once('-') {
        Some(("node" | "restore", number)) => u64::from_str_radix(number, 16).is_ok(),
        _ => token == "admin",
    }
}
