//! Runs a damaged member of a cluster until it repairs itself or stops. [`punctual_raft::repair`] makes the decisions.
//!
//! After a fatal fault, the process re-executes itself, which closes the damaged databases. The new process serves no
//! requests. If only the state store is damaged, the node still votes in Raft. With any other damage, it runs no Raft,
//! and only asks the other nodes whether it may repair itself.
//!
//! Invariant: only the re-executed process skips a damaged state store. Unless other data is damaged too, every other
//! start tries to open the store again, so the node can recover once its disk is fixed or Punctual is upgraded.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::certificates::Certificates;
use crate::lifecycle::{DeferredForwardHandler, listen_for_peers, open_log};
use crate::settings::raft_settings;
use crate::stop::{ShutdownSignals, end_process_rejected, exit, own_command, raft_hook};
use crate::{DataDir, NodeError, set_aside};
use punctual_base::fault::Fault;
use punctual_base::rt::{Runtime, SystemClock, TokioRuntime};
use punctual_config::ServeConfig;
use punctual_raft::damage::{advice, diagnose};
use punctual_raft::net::{ListenerDependencies, LocalPeer, MembershipView, TcpTransport};
use punctual_raft::repair::{Absentee, Obstacle, Remedy};
use punctual_raft::{
    RaftDependencies, StandIn, TokioNode, configured_id, other_voters, replacement_id,
};
use punctual_state::state_machine::AppliedPosition;
use punctual_store::log::directory_ids::DirectoryIds;
use punctual_store::log::identity::{DirectoryClaimError, NodeIdentity};
use punctual_store::log::peer_positions::PeerLogPositions;
use punctual_store::log::recovery_files::{Damage, DamagedPart, RecoveryFiles, SavedMembers};

/// The environment variable that describes the damage to the re-executed process.
pub(super) const DAMAGE_ENV_VAR: &str = "_PUNCTUAL_DAMAGE";
/// The value of [`DAMAGE_ENV_VAR`] starts with this prefix if the damage was found after startup. The re-executed
/// process uses the prefix to choose its exit status.
const WAS_RUNNING: &str = "running ";
/// How long a node with a damaged state store waits for a working leader. After that, it restarts and tries to open the
/// store again.
const RETRY_STATE_SECONDS: u32 = 30;

/// The node's data directory, which `restart_if_damaged` needs. While this is `None`, for example during shutdown,
/// finding damaged data does not restart the process.
static DIRECTORY: Mutex<Option<PathBuf>> = Mutex::new(None);

pub(super) fn set_directory(directory: Option<PathBuf>) {
    *DIRECTORY.lock() = directory;
}

/// Returns the damage that this process reported before it re-executed itself, and whether it found the damage after
/// startup.
fn inherited() -> Option<(Damage, bool)> {
    let text = std::env::var_os(DAMAGE_ENV_VAR)?.into_string().ok()?;
    let rest = text.strip_prefix(WAS_RUNNING);
    Some((Damage::parse(rest.unwrap_or(&text)), rest.is_some()))
}

/// Returns the damage that an earlier process found, if it prevents a normal start.
pub(super) fn known_damage(directory: &Path) -> Result<Option<Damage>, Fault> {
    let marked = RecoveryFiles::open(directory)?.damage();
    let marked = marked.filter(|it| it.part != DamagedPart::State);
    Ok(marked.or(inherited().map(|(damage, _)| damage)))
}

fn applied(saved: &SavedMembers) -> AppliedPosition {
    AppliedPosition {
        position: Some(saved.position),
        membership: Some(saved.membership.clone()),
    }
}

/// Re-executes the process if `fault` shows damaged data and the cluster has other voters. If the process is not
/// re-executed, returns an error message with recovery steps, or `None` if `fault` does not show damage.
pub(super) fn restart_if_damaged(fault: &Fault, is_running: bool) -> Option<String> {
    let damage = diagnose(fault)?;
    // Hold the lock until the restart, so that other threads that hit the same fault block here.
    let directory = DIRECTORY.lock();
    let files = directory.as_deref().map(RecoveryFiles::open);
    let has_others = |files: &RecoveryFiles| {
        let saved = files.members();
        saved.is_some_and(|it| other_voters(&applied(&it), it.node).is_ok_and(|n| n > 0))
    };
    let is_worse = inherited().is_none_or(|(before, _)| {
        before.part == DamagedPart::State && damage.part != DamagedPart::State
    });
    if let Some(Ok(files)) = files
        && has_others(&files)
        && is_worse
    {
        // Record the damage in a file if the next start might not detect it. That applies to damage in the state store,
        // and to log damage found after startup, because a start checks only the end of the log.
        let is_kept =
            damage.part == DamagedPart::State || (damage.part == DamagedPart::Log && is_running);
        if is_kept && let Err(fault) = files.note_damage(&damage) {
            tracing::error!(%fault, "cannot record that this node is damaged");
        }
        let prefix = if is_running { WAS_RUNNING } else { "" };
        let value = format!("{prefix}{}", damage.render());
        let error = own_command().env(DAMAGE_ENV_VAR, value).exec();
        tracing::error!(%error, "this node is damaged, and failed to restart itself");
    }
    Some(advice(&damage, false))
}

/// If startup failed because of damaged data, passes the fault to `restart_if_damaged`. Returns other errors unchanged.
pub(super) fn after_failed_start(error: NodeError) -> NodeError {
    match &error {
        NodeError::Fault(fault) | NodeError::Claim(DirectoryClaimError::Fault(fault)) => {
            restart_if_damaged(fault, false).map_or(error, NodeError::Damaged)
        }
        _ => error,
    }
}

fn obstacle(config: &ServeConfig, is_authenticated: bool) -> Option<String> {
    match is_authenticated {
        true => set_aside::obstacle(config),
        false => Some("the cluster has neither a peer secret nor peer TLS".to_owned()),
    }
}

/// Carries out `remedy` for the damaged node whose Raft id is `id`. A repair restarts the process. If the node must
/// stop instead, or the restart fails, returns the error message to exit with.
fn follow(remedy: Remedy, directory: &Path, id: u64, rt: &dyn Runtime) -> String {
    let error = match remedy {
        Remedy::Stop(why) => return why,
        Remedy::Repair => {
            let new = replacement_id(configured_id(id), rt.random_u64());
            let begun = set_aside::begin(directory, id, new);
            begun.map_or_else(|error| error, |()| own_command().exec())
        }
    };
    format!(
        "it is damaged, and failed to repair itself ({error}). Check the disk, and start it again"
    )
}

/// Waits until the running node has found damage in its state store and has chosen a remedy. Then restarts the process
/// for a repair, or exits.
pub(super) async fn watch(
    config: ServeConfig,
    node: Arc<TokioNode>,
    is_authenticated: bool,
    rt: Arc<dyn Runtime>,
) {
    let obstacle = || obstacle(&config, is_authenticated);
    let remedy = node.await_remedy(&obstacle).await;
    exit(&follow(
        remedy,
        &config.data_dir,
        config.node_id,
        rt.as_ref(),
    ))
}

/// Runs a node that cannot use its data, until it gets a signal to stop.
pub(super) async fn run(
    config: &ServeConfig,
    data: &DataDir,
    damage: &Damage,
) -> Result<(), NodeError> {
    let mut signals = ShutdownSignals::listen()?;
    let rt: Arc<dyn Runtime> =
        Arc::new(TokioRuntime::new(Handle::current(), Arc::new(SystemClock)));
    let tls = Certificates::open(config).map_err(|wrong| NodeError::Config(wrong.message))?;
    let _renewing = tls.watch_files(&rt);
    let files = Arc::new(RecoveryFiles::open(data.path())?);
    let saved = files.members();
    let Some(saved) = saved.filter(|it| configured_id(it.node) == config.node_id) else {
        return Err(NodeError::Damaged(advice(damage, false)));
    };
    let rescue = Rescue {
        config,
        data,
        damage,
        files,
        saved,
        tls: &tls,
        rt: &rt,
    };
    let address = config.listen;
    let listener = punctual_http::listen(address);
    let listener = listener.map_err(|source| NodeError::Listen { address, source })?;
    let remedy = tokio::select! {
        biased;
        _ = signals.next() => return Ok(()),
        remedy = rescue.await_remedy() => remedy?,
        () = punctual_http::serve_damaged(listener, tls.clients.clone()) => return Ok(()),
    };
    let why = follow(remedy, data.path(), rescue.saved.node, rt.as_ref());
    match inherited() {
        Some((_, true)) => exit(&why),
        _ => Err(NodeError::Damaged(why)),
    }
}

struct Rescue<'a> {
    config: &'a ServeConfig,
    data: &'a DataDir,
    damage: &'a Damage,
    files: Arc<RecoveryFiles>,
    saved: SavedMembers,
    tls: &'a Certificates,
    rt: &'a Arc<dyn Runtime>,
}

impl Rescue<'_> {
    async fn await_remedy(&self) -> Result<Remedy, NodeError> {
        let local = self.local_peer()?;
        let is_authenticated = crate::identity::is_authenticated(&local);
        // Allow a repair only if the node can prove that its data belongs to this cluster. It needs either a saved
        // cluster id or a data directory id from an earlier start, because peers check both ids when it connects. The
        // directory id must be enough, because a node that has only just joined has not saved the cluster id yet.
        let ids = &local.directory_ids;
        let is_cluster_known = ids.cluster() != 0 || !ids.is_new();
        let obstacle = || match is_cluster_known {
            true => obstacle(self.config, is_authenticated),
            false => Some("its data no longer says to which cluster it belongs".to_owned()),
        };
        if self.damage.part == DamagedPart::State
            && let Some(remedy) = self.vote(local.clone(), &obstacle).await?
        {
            return Ok(remedy);
        }
        let absentee = Absentee {
            damage: self.damage,
            saved: &self.saved,
            transport: &TcpTransport::new(local, Arc::clone(self.rt)),
            settings: &raft_settings(self.config),
        };
        Ok(absentee.await_remedy(&obstacle).await)
    }

    /// Returns the node's Raft id and the data directory ids. If the file `births`, which stores the directory ids, is
    /// damaged, generates a new Raft id and new directory ids, and keeps them only in memory.
    fn ids(&self) -> Result<(u64, DirectoryIds), NodeError> {
        let (path, may_vote) = (self.data.path(), self.damage.part == DamagedPart::State);
        let own = NodeIdentity {
            cluster: self.config.cluster_name.clone(),
            node: self.saved.node,
        };
        match own.claim(path) {
            Err(DirectoryClaimError::Fault(Fault::Corrupt(_))) if !may_vote => {}
            claimed => claimed?,
        }
        match DirectoryIds::open(path, self.rt.random_u64()) {
            Err(Fault::Corrupt(_)) if !may_vote => {
                let ids = DirectoryIds::in_memory(self.rt.random_u64().max(1));
                ids.set_cluster(self.saved.cluster)?;
                Ok((
                    replacement_id(self.config.node_id, self.rt.random_u64()),
                    ids,
                ))
            }
            opened => Ok((own.node, opened?)),
        }
    }

    fn local_peer(&self) -> Result<LocalPeer, NodeError> {
        let (id, directory_ids) = self.ids()?;
        let (config, files) = (self.config.clone(), Arc::clone(&self.files));
        Ok(LocalPeer {
            id,
            cluster: config.cluster_name.clone(),
            directory_ids: Arc::new(directory_ids),
            secrets: config.peer_secrets.clone(),
            tls: self.tls.peers.clone().map(|tls| tls as _),
            membership: Arc::new(move || {
                let applied = files.members().as_ref().map(applied).unwrap_or_default();
                MembershipView::of(&applied, &BTreeSet::new())
            }),
            rejections: Arc::default(),
            copies: Default::default(),
            on_rejected: Arc::new(move |why, by| end_process_rejected(&config, why, by, None)),
        })
    }

    /// Runs Raft without the damaged state store, so that the node can still vote until it repairs itself or stops.
    /// Returns `None` if Raft cannot run that way.
    async fn vote(
        &self,
        local: LocalPeer,
        obstacle: Obstacle<'_>,
    ) -> Result<Option<Remedy>, NodeError> {
        let (config, rt) = (self.config, || Arc::clone(self.rt));
        let log = open_log(config, self.data)?;
        let stand_in = StandIn::open(local.id, &self.files, log.as_ref());
        let (Some(stand_in), Some(address)) = (stand_in, config.peer_listen) else {
            return Ok(None);
        };
        let _reported_before_the_restart = self.files.note_damage(self.damage);
        let parts = RaftDependencies {
            id: local.id,
            cluster: config.cluster_name.clone(),
            settings: raft_settings(config),
            log,
            peer_progress: PeerLogPositions::open(self.data.path())?,
            recovery: Arc::clone(&self.files),
            machine: Arc::new(stand_in),
            transport: Arc::new(TcpTransport::new(local.clone(), rt())),
            forwards: Arc::new(DeferredForwardHandler::default()),
            rt: rt(),
            on_stop: raft_hook(self.data.path().to_owned()),
        };
        let (node, handler) = TokioNode::start(parts).await?;
        let parts = ListenerDependencies {
            local,
            handler,
            rt: rt(),
            forward_rt: rt(),
            memory_limit: config.memory_budget,
        };
        let _listener = listen_for_peers(address, parts)?;
        tokio::select! {
            remedy = node.await_remedy(obstacle) => Ok(Some(remedy)),
            why = retry_state_if_needed(&node) => Ok(Some(Remedy::Stop(why))),
        }
    }
}

/// Waits until the cluster has had no working leader for `RETRY_STATE_SECONDS`, then restarts the process. The new
/// process tries to open this node's damaged state store, in case it has become readable. Returns an error message only
/// if the restart fails.
async fn retry_state_if_needed(node: &TokioNode) -> String {
    let mut seconds = 0;
    while seconds < RETRY_STATE_SECONDS {
        tokio::time::sleep(Duration::from_secs(1)).await;
        seconds = if node.follows_leader_with_state() {
            0
        } else {
            seconds + 1
        };
    }
    tracing::warn!("no node with a state leads the cluster, so this node tries its state again");
    let error = own_command().exec();
    format!("it is damaged, and failed to restart itself ({error}). Start it again")
}
