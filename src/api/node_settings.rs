//! Reports to the leader the settings that should be the same on every node, so that the leader can list the nodes
//! whose values differ.
//!
//! Settings are not replicated, because they can contain credentials, which must stay out of the log and of backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::request::Request;
use crate::{Api, forward};
use punctual_base::ticks::next_tick;
use punctual_wire::v1::DifferingSettings;

/// The internal path at which the leader receives a node's settings. Only other nodes can reach it.
pub(crate) const PATH: &str = "node-settings";
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a node resends its settings to the leader even if they are unchanged. This is needed because a leader
/// loses the reported settings when it restarts. The other nodes cannot detect that restart if the Raft term stays the
/// same.
const REPEAT: Duration = Duration::from_secs(30);
const DEADLINE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    /// The settings that should be the same on every node, by configuration key. The value is `None` for an unset key.
    pub shared: BTreeMap<String, Option<String>>,
    /// The backup settings that a joining node inherits from this node, or `None` if this node has none.
    pub backup: Option<InheritedBackup>,
    /// The configuration keys that are set on this node, but are not passed on to a joining node.
    pub left_out: Vec<String>,
    /// The files that settings outside `[backup]` refer to.
    pub files: Vec<String>,
    pub console_url: Option<String>,
}

/// The backup settings for a joining node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InheritedBackup {
    pub has_schedule: bool,
    /// The table `[backup]`, in TOML.
    pub table: String,
    /// The paths of the files that the `[backup]` table refers to.
    pub files: Vec<String>,
}

/// This node's settings. On the leader, it also holds the settings that each other node last reported.
#[derive(Debug, Default)]
pub struct KnownSettings {
    pub own: Mutex<Arc<NodeSettings>>,
    /// The error, if this node cannot read one of the paths in the setting `backup.files`.
    pub backup_files_error: Mutex<Option<String>>,
    reported: Mutex<BTreeMap<u64, NodeSettings>>,
}

impl KnownSettings {
    /// Stores the settings that another node has reported in `body`. `from` is that node's Raft id.
    pub fn receive(&self, from: u64, body: &[u8]) {
        if let Ok(settings) = serde_json::from_slice(body) {
            self.reported.lock().insert(from, settings);
        }
    }

    /// Calls `map` with each current member's `node_id` and reported settings, and collects the
    /// results. Also drops the reports of former members.
    fn of_members<T>(&self, api: &Api, map: impl Fn(u64, &NodeSettings) -> Option<T>) -> Vec<T> {
        let members = api.consensus.status().members;
        let mut reported = self.reported.lock();
        reported
            .retain(|id, _| members.voters.contains_key(id) || members.learners.contains_key(id));
        let all = reported.iter();
        all.filter_map(|(id, it)| map(punctual_raft::configured_id(*id), it))
            .collect()
    }

    /// The backup settings of another node that has a backup schedule. If several have one, the newest node's are used.
    #[must_use]
    pub fn backup_of_another_member(&self, api: &Api) -> Option<InheritedBackup> {
        self.of_members(api, |_, it| it.backup.clone().filter(|it| it.has_schedule))
            .pop()
    }

    /// This node's `console_url`, or another node's if this node has none. The fallback keeps console links working
    /// whichever node is the leader.
    #[must_use]
    pub fn console_url(&self, api: &Api) -> Option<String> {
        let own = self.own.lock().console_url.clone();
        own.or_else(|| self.of_members(api, |_, it| it.console_url.clone()).pop())
    }

    /// Lists the members whose settings differ from this node's. Only keys that both nodes report are compared, because
    /// the nodes may run different releases.
    #[must_use]
    pub fn differences(&self, api: &Api) -> Vec<DifferingSettings> {
        let own = Arc::clone(&self.own.lock());
        self.of_members(api, |node, other| {
            let mut found = DifferingSettings::default();
            (found.node, found.leader) = (node, api.config.node);
            for (key, value) in &own.shared {
                if other.shared.get(key).is_some_and(|it| it != value) {
                    found.keys.push(key.clone());
                }
            }
            (!found.keys.is_empty()).then_some(found)
        })
    }
}

/// Sends this node's settings to each new leader, and again when they change. Runs until it is dropped.
pub async fn report_settings(api: Arc<Api>) {
    let (mut sent, mut sent_at) = (None, Instant::now());
    loop {
        next_tick(INTERVAL).await;
        let status = api.consensus.status();
        if status.leader == Some(status.id) {
            continue;
        }
        let Some(leader) = status.leader else {
            continue;
        };
        // This node is a follower, so drop any reports that it received as the leader. They would
        // become outdated.
        api.settings.reported.lock().clear();
        let own = Arc::clone(&api.settings.own.lock());
        let report = Some((leader, status.term, Arc::clone(&own)));
        if report == sent && sent_at.elapsed() < REPEAT {
            continue;
        }
        let request = Request {
            method: "POST".to_owned(),
            path: PATH.to_owned(),
            body: serde_json::to_vec(&*own).unwrap_or_default().into(),
            ..Request::default()
        };
        if let Ok(message) = forward::encode_request(&request)
            && api.forward.forward(leader, message, DEADLINE).await.is_ok()
        {
            (sent, sent_at) = (report, Instant::now());
        }
    }
}
