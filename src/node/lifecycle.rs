//! Starts and stops the components of a node in the right order.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use crate::boot_clock::BootClock;
use crate::certificates::Certificates;
use crate::disk_watchdog::DiskWatchdog;
use crate::embedded::Embedding;
use crate::erasure::Eraser;
use crate::http_calls::BuiltInHttpWorker;
use crate::identity::{has_generated_id, identify, join_cluster, presence, restart_if_replaced};
use crate::manual_clock::clock_of;
use crate::read_failures::{ReadFailureHandler, stop_if_damaged};
use crate::resource_limits::recent_free_bytes;
use crate::settings::{api_config, leader_settings, members, raft_settings, server_config};
use crate::stop::{ShutdownSignals, StopRequest, end_process_of_state, exit_at_once, raft_hook};
use crate::{DataDir, NodeError, disk, memory, reload, rescue, set_aside, store_maintenance};
use punctual_api::access::BootstrapToken;
use punctual_api::access::first_token::maintain_access;
use punctual_api::forward::{self, ForwardReceiver};
use punctual_api::invitations::Inviter;
use punctual_api::members::audit_members;
use punctual_api::other_copies::watch_original;
use punctual_api::{Api, ApiComponents};
use punctual_base::fault::Fault;
use punctual_base::rt::{self, AbortOnDrop, Runtime, TokioRuntime};
use punctual_budget::Part;
use punctual_config::{ClockMode, ServeConfig};
use punctual_console::Console;
use punctual_http::StandbyServer;
use punctual_leader::clock::{NoopTrustedTimeStore, TrustedTimeStore};
use punctual_leader::peer_clocks::MeasuredPeerClocks;
use punctual_leader::{Leader, LeaderDependencies};
use punctual_oidc::Sso;
use punctual_raft::damage::of_state;
use punctual_raft::net::{
    ListenerDependencies, LocalPeer, TcpTransport, handshake_with_all, listen,
};
use punctual_raft::{
    Consensus, ForwardHandler, RaftDependencies, RequestForwarder, TokioNode, other_voters,
};
use punctual_rocks::log::RocksLog;
use punctual_rocks::{RocksResourceLimits, RocksStore};
use punctual_state::replica::Replica;
use punctual_state::state_machine::{AppliedPosition, ReplicatedStateMachine};
use punctual_store::log::LogStore;
use punctual_store::log::high_water_mark::{LogDataLoss, REJOIN_INSTRUCTIONS};
use punctual_store::log::peer_positions::PeerLogPositions;
use punctual_store::log::recovery_files::{MEMBERS_FILE, RecoveryFiles};
use punctual_store::{ErrorReportingStore, StateStore, WriteBackStore};

/// How long a graceful shutdown waits for another node to become leader.
const HAND_OVER: Duration = Duration::from_secs(3);

/// Runs the node until it gets a signal to stop. The store may keep up to `open_files` files open. `as_written` is the
/// user's configuration, and `config` is the same after adjustment to this machine's disk and open-file limit.
pub(super) async fn serve(
    (config, as_written): (ServeConfig, ServeConfig),
    data: &DataDir,
    open_files: u16,
    first: BootstrapToken,
    (background, reread, embedding): (crate::Background, crate::Reread, Option<Embedding>),
    raft_handle: Handle,
) -> Result<(), NodeError> {
    let reloader = reload::SettingsReloader::listen(reread)?;
    let issuers = issuers(&config)?;
    let only_worker = embedding.as_ref().map(|it| it.only_worker);
    let saved_outcomes = embedding.as_ref().map(Embedding::saved_reports);
    let signals = StopRequest::listen(embedding)?;
    let listener = listening(config.listen, punctual_http::listen(config.listen))?;
    let store = memory::store_limits(&config).with_open_files(open_files);
    let (replica, unreadable, rocks, rows) = open_state(&config, data, store.clone())?;
    let clock = clock_of(&config, data, &replica)?;
    let rt: Arc<dyn Runtime> = Arc::new(TokioRuntime::new(Handle::current(), clock));
    let tls = Certificates::open(&config).map_err(|wrong| NodeError::Config(wrong.message))?;
    if let Some(why) = &tls.console_error {
        tracing::error!("browsers get a certificate warning until you fix this: {why}");
    }
    let _reloading = (tls.watch_files(&rt), reload::on_hangup(&config, &tls, &rt)?);
    let config = identify(config, data, &replica, &tls, &rt).await?;
    let late = Arc::new(DeferredForwardHandler::default());
    let raft = start_raft(&config, data, &replica, &late, &tls, (&rt, raft_handle)).await?;
    unreadable.set_consensus(Arc::downgrade(&raft.node));
    let mut settings = leader_settings(&config);
    settings.only_worker = only_worker;
    settings.saved_outcomes = saved_outcomes.unwrap_or_default().leak();
    let consensus = Arc::clone(&raft.node) as Arc<dyn Consensus>;
    let peers = MeasuredPeerClocks::new(Arc::clone(&consensus), rt.clock(), settings.clock.skew);
    let leader = Leader::start(LeaderDependencies {
        consensus: Arc::clone(&consensus),
        replica: Arc::clone(&replica),
        runtime: Arc::clone(&rt),
        peers: Arc::new(peers),
        time_store: kept_clock(&config, data),
        on_unfit: Box::new(stop_if_damaged(
            Arc::clone(&replica),
            Arc::clone(&consensus),
        )),
        settings,
    });
    let reserve = config.disk_reserve.unwrap_or(0);
    let _upkeep = start_maintenance(&config, reserve, &replica, (&raft, &leader), &rt);
    let api = Api::new(ApiComponents {
        leader,
        consensus,
        replica: Arc::clone(&replica),
        forward: Arc::clone(&raft.node) as Arc<dyn RequestForwarder>,
        runtime: Arc::clone(&rt),
        free_bytes: Box::new(recent_free_bytes(data.path().to_owned(), reserve)),
        certificate_expiry: tls.expiry(),
        routes: punctual_handlers::all(),
        config: api_config(&config, reserve),
    });
    api.enable_sso(issuers);
    api.copies.local.get_or_init(|| raft.local.clone());
    enable_invitations(&config, &api, &tls, &raft);
    crate::shared_settings::publish(&as_written, &api);
    api.set_pages(Arc::new(Console::default()));
    late.0
        .get_or_init(|| ForwardReceiver::new(Arc::clone(&api)));
    let (calls, _reloading_settings) = reloader.start(&config, as_written, &api)?;
    let _tasks = start_tasks(&config, &api, first, background);
    let _compaction = store_maintenance::defer_compaction_in_bursts(&api, Weak::clone(&rocks));
    start_watchdog(&config, &api, &raft, &listener, &tls)?;
    let _erasure = start_erasure(data, &api, &raft, &rocks);
    let _memory = memory::watch(&config, &api, store, (rocks, rows), raft.log);
    announce(&config, raft.node.status().members.voters.is_empty());
    let (told, node) = (Arc::clone(&calls), Arc::clone(&raft.node));
    let stop = shut_down_on_signal(signals, told, node, Arc::clone(&api), Arc::clone(&rt));
    punctual_http::serve(api, listener, tls.clients, server_config(&config), stop).await;
    calls.ended().await;
    // Forming a cluster on a stopped Raft would be reported as a fatal fault.
    drop(raft.joining);
    stop_raft_and_flush(&raft.node, Arc::clone(&replica), rt.as_ref()).await
}

async fn stop_raft_and_flush(
    node: &TokioNode,
    replica: Arc<Replica>,
    rt: &dyn Runtime,
) -> Result<(), NodeError> {
    crate::logging::silence_raft();
    node.shutdown().await;
    if let Some(Err(fault)) = punctual_base::rt::blocking(rt, move || replica.flush()).await {
        return Err(fault.into());
    }
    tracing::info!("stopped");
    Ok(())
}

fn enable_invitations(config: &ServeConfig, api: &Api, tls: &Certificates, raft: &RunningRaft) {
    if let Some(authority) = &tls.authority {
        let known = Arc::clone(&raft.local.directory_ids);
        api.inviter.get_or_init(|| Inviter {
            certificate: authority.certificate(),
            fingerprint: authority.fingerprint(),
            authority: authority.to_pem(),
            http_calls: crate::settings::http_calls_toml(config).into(),
            settings: String::new().into(),
            last_node: Box::new(move || known.last_node()),
        });
    }
}

fn issuers(config: &ServeConfig) -> Result<Sso, NodeError> {
    Sso::new(&config.oidc).map_err(|(key, why)| NodeError::Config(format!("{key}: {why}")))
}

/// Starts the tasks that write through the API.
fn start_tasks(
    config: &ServeConfig,
    api: &Arc<Api>,
    first: BootstrapToken,
    background: crate::Background,
) -> Vec<AbortOnDrop> {
    let rt = &api.runtime;
    let mut tasks = vec![
        rt.spawn("access", Box::pin(maintain_access(Arc::clone(api), first))),
        rt.spawn(
            "problems",
            Box::pin(punctual_handlers::watch_problems(Arc::clone(api))),
        ),
        rt.spawn("original", Box::pin(watch_original(Arc::clone(api)))),
        rt.spawn("background", background(Arc::clone(api), config)),
    ];
    if config.peer_listen.is_some() {
        tasks.push(rt.spawn("members", Box::pin(audit_members(Arc::clone(api)))));
        let reporting = punctual_api::node_settings::report_settings(Arc::clone(api));
        tasks.push(rt.spawn("settings", Box::pin(reporting)));
        let watching = crate::moved_address::watch(Arc::clone(&api.consensus));
        tasks.push(rt.spawn("address", Box::pin(watching)));
    }
    tasks.into_iter().map(AbortOnDrop::from).collect()
}

/// Starts the background tasks that flush the state, watch free disk space, react to damage, and delete damaged data
/// after a repair.
fn start_maintenance(
    config: &ServeConfig,
    reserve: u64,
    replica: &Arc<Replica>,
    (raft, leader): (&RunningRaft, &Arc<Leader>),
    rt: &Arc<dyn Runtime>,
) -> [AbortOnDrop; 4] {
    let on_fault: store_maintenance::FaultCallback = Arc::new(|fault| end_process_of_state(fault));
    let leader = Arc::clone(leader);
    let in_burst = move || leader.is_burst_near();
    let keeping = store_maintenance::run(Arc::clone(replica), Arc::clone(rt), in_burst, on_fault);
    let watching = disk::watch(
        config.data_dir.clone(),
        reserve,
        disk::file_bytes(config),
        Arc::clone(&raft.node),
    );
    let (node, directory) = (|| Arc::clone(&raft.node), config.data_dir.clone());
    let repairing = rescue::watch(
        config.clone(),
        node(),
        raft.is_authenticated,
        Arc::clone(rt),
    );
    set_aside::note_mounts(&directory);
    let deleting = set_aside::delete_copies(directory, node(), Arc::clone(rt));
    [
        rt.spawn("damage", Box::pin(repairing)),
        rt.spawn("damaged copies", Box::pin(deleting)),
        rt.spawn("upkeep", keeping),
        rt.spawn("disk", Box::pin(watching)),
    ]
    .map(AbortOnDrop::from)
}

fn start_watchdog(
    config: &ServeConfig,
    api: &Arc<Api>,
    raft: &RunningRaft,
    listener: &TcpListener,
    tls: &Certificates,
) -> Result<(), NodeError> {
    let failed = |source| NodeError::System {
        what: "to start the disk watchdog",
        source,
    };
    let standby = StandbyServer::new(
        Arc::clone(api),
        listener,
        tls.clients.clone(),
        server_config(config),
    );
    let watchdog = DiskWatchdog {
        api: Arc::clone(api),
        raft: Arc::clone(&raft.node),
        log: Weak::clone(&raft.log) as _,
        standby: standby.map_err(failed)?,
        directory: config.data_dir.clone(),
        election_max: config.raft.election_max,
    };
    watchdog.start().map_err(failed)
}

fn start_erasure(
    data: &DataDir,
    api: &Arc<Api>,
    raft: &RunningRaft,
    state: &Weak<RocksStore>,
) -> AbortOnDrop {
    let eraser = Eraser {
        api: Arc::clone(api),
        raft: Arc::clone(&raft.node),
        state: Weak::clone(state),
        log: Weak::clone(&raft.log),
        data_dir: data.path().to_owned(),
    };
    eraser.start()
}

/// Waits for a signal to stop, then stops accepting work and transfers leadership.
async fn shut_down_on_signal(
    request: StopRequest,
    calls: Arc<BuiltInHttpWorker>,
    node: Arc<TokioNode>,
    api: Arc<Api>,
    rt: Arc<dyn Runtime>,
) {
    let signals = request.wait(&api).await;
    super::full_disk::disable_restart();
    rescue::set_directory(None);
    api.begin_stop();
    calls.drain();
    hand_over(node.as_ref()).await;
    let _ends_with_the_process = signals.map(|it| rt.spawn("second signal", end_on(it)));
}

async fn hand_over(node: &dyn Consensus) {
    let status = node.status();
    if status.is_leader() && status.members.voters.len() > 1 {
        let taken = tokio::time::timeout(HAND_OVER, node.transfer_leader(None)).await;
        if !matches!(taken, Ok(true)) {
            tracing::info!(
                "no other node took over leadership in time; the others will elect a leader"
            );
        }
    }
}

fn end_on(mut signals: ShutdownSignals) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let signal = signals.next().await;
        tracing::warn!(signal, "stopping at once; no acknowledged write is lost");
        exit_at_once(130);
    })
}

fn listening(
    address: SocketAddr,
    listener: std::io::Result<TcpListener>,
) -> Result<TcpListener, NodeError> {
    listener.map_err(|source| NodeError::Listen { address, source })
}

type OpenedState = (
    Arc<Replica>,
    Arc<ReadFailureHandler>,
    Weak<RocksStore>,
    Weak<WriteBackStore<RocksStore>>,
);

fn open_state(
    config: &ServeConfig,
    data: &DataDir,
    limits: RocksResourceLimits,
) -> Result<OpenedState, NodeError> {
    let limits = limits.with_file_bytes(disk::file_bytes(config));
    let rocks = Arc::new(RocksStore::open(data.path(), &limits).map_err(of_state)?);
    let unreadable = Arc::new(ReadFailureHandler::default());
    let met = Arc::clone(&unreadable);
    let store = WriteBackStore::new(Arc::clone(&rocks), memory::write_back_bytes(config))
        .with_read_ahead(memory::read_ahead_bytes(config));
    let store = store_maintenance::start_writer(store, |fault| end_process_of_state(fault))?;
    let rows = Arc::downgrade(&store);
    let store = ErrorReportingStore::new(store, Arc::new(move |fault| met.handle(fault)));
    let replica = Replica::open(Arc::new(store) as Arc<dyn StateStore>).map_err(of_state)?;
    let level = replica.memory().cluster.level();
    if let Some(max) = config.feature_level_max.filter(|max| *max < level) {
        tracing::warn!(
            "feature_level_max = {max} cannot lower the cluster's feature level, which is already {level}"
        );
    }
    Ok((Arc::new(replica), unreadable, Arc::downgrade(&rocks), rows))
}

fn kept_clock(config: &ServeConfig, data: &DataDir) -> Arc<dyn TrustedTimeStore> {
    match config.clock {
        ClockMode::System => Arc::new(BootClock::new(data.path())),
        // The last known time is saved only to detect clock jumps. A manual clock restarts with each process and never
        // jumps, so save nothing.
        ClockMode::Manual => Arc::new(NoopTrustedTimeStore),
    }
}

/// The Raft node, and the background tasks that must live as long as it does.
struct RunningRaft {
    log: Weak<RocksLog>,
    node: Arc<TokioNode>,
    local: LocalPeer,
    is_authenticated: bool,
    _listener: Option<AbortOnDrop>,
    _greetings: AbortOnDrop,
    joining: AbortOnDrop,
}

pub(super) fn open_log(config: &ServeConfig, data: &DataDir) -> Result<Arc<RocksLog>, Fault> {
    // Fail if the Raft log existed before and is now missing, for example because its disk is not mounted. Opening the
    // log would create an empty one, and the next start would take that empty log for damage.
    let mut files = data.path().join("log").read_dir().into_iter().flatten();
    let is_empty = files.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"));
    let had_log = ["witness", MEMBERS_FILE].map(|name| data.path().join(name).exists());
    if is_empty && had_log.contains(&true) {
        return Err(Fault::Lost(format!(
            "the directory `log` is missing, empty or unreadable, so check its mount and permissions. If they are right, {}",
            LogDataLoss::new("its files are gone")
        )));
    }
    let bytes = memory::limit(config).bound(Part::Raft);
    RocksLog::open_sized(data.path(), disk::file_bytes(config), bytes).map(Arc::new)
}

async fn start_raft(
    config: &ServeConfig,
    data: &DataDir,
    replica: &Arc<Replica>,
    late: &Arc<DeferredForwardHandler>,
    tls: &Certificates,
    (api_rt, handle): (&Arc<dyn Runtime>, Handle),
) -> Result<RunningRaft, NodeError> {
    let rt: Arc<dyn Runtime> = Arc::new(TokioRuntime::new(handle.clone(), api_rt.clock()));
    if config.accept_data_loss {
        accept_loss(config, data, &replica.applied())?;
    }
    let log = open_log(config, data)?;
    let (measured, log) = (Arc::downgrade(&log), log as Arc<dyn LogStore>);
    let presence = presence(config, data, replica, tls, rt.as_ref())?;
    let presence = restart_if_replaced(presence, config, Arc::downgrade(&log));
    let transport =
        TcpTransport::forwarding_on(presence.clone(), Arc::clone(&rt), Arc::clone(api_rt));
    let parts = RaftDependencies {
        id: config.node_id,
        cluster: config.cluster_name.clone(),
        settings: raft_settings(config),
        log,
        peer_progress: PeerLogPositions::open(data.path())?,
        recovery: Arc::new(RecoveryFiles::open(data.path())?),
        machine: Arc::clone(replica) as Arc<dyn ReplicatedStateMachine>,
        transport: Arc::new(transport.clone()),
        forwards: Arc::clone(late) as Arc<dyn ForwardHandler>,
        rt: Arc::clone(&rt),
        on_stop: raft_hook(data.path().to_owned()),
    };
    let members = members(config);
    let id = config.node_id;
    let is_authenticated = crate::identity::is_authenticated(&presence);
    let may_found = !config.join || data.path().join(crate::FOUNDER_MARKER).exists();
    let is_alone = may_found && members.len() == 1 && !has_generated_id(config);
    let introduced = match presence.directory_ids.is_new() || config.join {
        true => handshake_with_all(&transport, id, &members),
        false => Box::pin(std::future::ready(())),
    };
    // Start Raft inside its own runtime, so that all of its tasks run there.
    let starting = handle.spawn(async move {
        let (node, handler) = TokioNode::start(parts).await?;
        introduced.await;
        if is_alone {
            node.bootstrap(members).await?;
        }
        Ok::<_, Fault>((node, handler))
    });
    let (node, handler) = starting
        .await
        .map_err(|e| NodeError::Config(format!("node {id}: Raft did not start: {e}")))??;
    let node = Arc::new(node);
    let consensus: Weak<dyn Consensus> = Arc::downgrade(&node) as _;
    let greetings = presence.start_handshakes(&transport, consensus, &rt);
    let joining = join_cluster(config, &node, &presence, rt.as_ref());
    let parts = ListenerDependencies {
        local: presence.clone(),
        handler,
        rt,
        forward_rt: Arc::clone(api_rt),
        memory_limit: config.memory_budget,
    };
    let listener = config.peer_listen.map(|at| listen_for_peers(at, parts));
    Ok(RunningRaft {
        log: measured,
        node,
        local: presence,
        is_authenticated,
        _listener: listener.transpose()?,
        _greetings: greetings.into(),
        joining,
    })
}

/// Implements `--accept-data-loss`: resets the Raft log to continue after the last applied entry. Fails if other voters
/// could rely on the lost entries.
fn accept_loss(
    config: &ServeConfig,
    data: &DataDir,
    state: &AppliedPosition,
) -> Result<(), NodeError> {
    match other_voters(state, config.node_id)? {
        0 => {
            RocksLog::accept_loss(data.path(), state.position)?;
            // A learner may have reported the loss, and the saved report would stop the node again.
            let _usually_has_no_report = std::fs::remove_file(data.path().join("remembered"));
            Ok(())
        }
        others => Err(NodeError::Fault(Fault::Lost(format!(
            "--accept-data-loss is only for a single node, and this cluster has {others} other voters: {REJOIN_INSTRUCTIONS}"
        )))),
    }
}

pub(super) fn listen_for_peers(
    address: SocketAddr,
    parts: ListenerDependencies,
) -> Result<AbortOnDrop, NodeError> {
    let socket = listening(address, rt::listen(address, None))?;
    Ok(listen(socket, parts).into())
}

/// Logs the node's URL. For a node that waits to join a cluster, also logs how to add it.
fn announce(config: &ServeConfig, is_alone: bool) {
    let url = config.own_api_url();
    tracing::info!(
        node = config.node_id,
        version = env!("CARGO_PKG_VERSION"),
        url,
        data_dir = %config.data_dir.display(),
        connections_max = config.bounds.connections_max,
        "serving; console at {url}, API page at {url}/docs"
    );
    if env!("OPT_LEVEL") == "0" {
        tracing::warn!(
            "this is an unoptimised build, which is several times slower; for real use, build with `scripts/build --release`"
        );
    }
    if config.dev {
        tracing::info!("no authentication: only this machine can reach the API");
    } else if config.insecure_no_auth {
        tracing::warn!(
            "insecure_no_auth: anyone who can reach {} has full access without a token",
            config.listen
        );
    }
    if config.join && is_alone && !has_generated_id(config) && config.authority_file.is_none() {
        announce_joining(config);
    }
}

fn announce_joining(config: &ServeConfig) {
    tracing::info!(
        "this node is empty and waits to be added. If it replaces a voter that lost its data, and the cluster has a peer \
         secret or peer TLS, that happens automatically. To add it as a new node, run: punctual --server URL-OF-A-MEMBER \
         cluster add-member --node {} {}",
        config.node_id,
        crate::settings::add_member_flags(config)
    );
}

/// Passes forwarded requests to the API once it has started. Such requests can arrive earlier, as soon as Raft runs.
#[derive(Default)]
pub(super) struct DeferredForwardHandler(OnceLock<ForwardReceiver>);

impl ForwardHandler for DeferredForwardHandler {
    fn handle(&self, from: u64, request: Bytes) -> BoxFuture<'static, Bytes> {
        match self.0.get() {
            Some(handler) => handler.handle(from, request),
            None => Box::pin(std::future::ready(forward::starting_response())),
        }
    }
}

#[cfg(test)]
mod tests {
    use punctual_store::log::high_water_mark::Witnessed;

    use super::*;

    #[test]
    fn accepting_a_loss_erases_its_saved_report() {
        let (dir, config) = (tempfile::tempdir().unwrap(), ServeConfig::default());
        let data = DataDir::lock(dir.path()).unwrap();
        let open = || PeerLogPositions::open(data.path()).unwrap();
        let (saved, last) = (open(), Some(9));
        saved.record(config.node_id, Witnessed { vote: None, last });
        saved.write().unwrap();
        accept_loss(&config, &data, &AppliedPosition::default()).unwrap();
        assert_eq!(open().position_of(config.node_id), Witnessed::default());
    }
}
