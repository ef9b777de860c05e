//! Ends the process after a fault, a panic or a rejection by the cluster, and listens for termination signals. Any
//! panic ends the process, because tokio would end only the task and leave a broken node that looks alive.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use tokio::signal::unix::{SignalKind, signal};

use crate::NodeError;
use crate::embedded::Embedding;
use punctual_api::Api;
use punctual_base::fault::Fault;
use punctual_config::ServeConfig;
use punctual_raft::StopHook;
use punctual_raft::net::PeerRejection;
use punctual_store::log::divergence_marker;

/// Exit status after a fault or a panic.
pub const FAULT_STATUS: i32 = 70;

/// Tokio's panic for a timer whose runtime has shut down.
const TIMER_AFTER_SHUTDOWN: &str = "A Tokio 1.x context was found, but it is being shutdown.";

/// Ends the process while the node's threads still run. `std::process::exit` would first destroy RocksDB's global
/// objects, so a thread that is using them would crash the process with a signal instead of `status`.
pub fn exit_at_once(status: i32) -> ! {
    signal_hook::low_level::exit(status)
}

/// Installs a panic hook that prints the panic and exits the process.
pub(super) fn end_process_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        // A task in `block_in_place` outlives its runtime's timers, and panics at the next one. Runtimes shut down only
        // when the node stops, and the panic cancels the task just as the shutdown would.
        if info.payload_as_str() == Some(TIMER_AFTER_SHUTDOWN) {
            return;
        }
        print(info);
        exit_at_once(FAULT_STATUS);
    }));
}

/// Returns the command that started this process, so that the process can re-execute itself.
pub(super) fn own_command() -> Command {
    let mut command = crate::platform::installed_command().unwrap_or_else(|_| Command::new(""));
    command.args(std::env::args_os().skip(1));
    command.env_remove(crate::rescue::DAMAGE_ENV_VAR);
    command
}

/// Ends the process because of a fault: going on could corrupt the state.
pub(super) fn end_process(fault: &Fault) -> ! {
    super::full_disk::restart_if_full(fault);
    if let Some(advice) = super::rescue::restart_if_damaged(fault, true) {
        exit(&advice);
    }
    match fault {
        // A restart does not help with these faults, and their messages already say what to do.
        Fault::Lost(what) | Fault::Diverged(what) => exit(what),
        _ => tracing::error!(
            %fault,
            "this node is stopping: continuing could lose data. Start it again; if this repeats, see the error above"
        ),
    }
    exit_at_once(FAULT_STATUS)
}

/// Ends the process with an error that says what to do.
pub(super) fn exit(why: &str) -> ! {
    tracing::error!("this node is stopping: {why}");
    exit_at_once(FAULT_STATUS)
}

/// Ends the process because of a fault of the state store.
pub(super) fn end_process_of_state(fault: &Fault) -> ! {
    end_process(&punctual_raft::damage::of_state(fault.clone()))
}

/// Returns the hook that ends the process on a Raft fault. If the state has diverged, it also marks `directory` so that
/// the node cannot start again.
pub(super) fn raft_hook(directory: PathBuf) -> StopHook {
    Arc::new(move |fault| {
        if let Fault::Diverged(why) = fault
            && let Err(fault) = divergence_marker::note(&directory, why)
        {
            tracing::error!(%fault, "do not start this node again");
        }
        end_process(fault)
    })
}

/// Logs instructions and exits, because the other members, including node `by`, permanently reject this node.
pub(super) fn end_process_rejected(
    config: &ServeConfig,
    refusal: PeerRejection,
    by: u64,
    last_known: Option<u64>,
) -> ! {
    let (version, dir) = (env!("CARGO_PKG_VERSION"), config.data_dir.display());
    match refusal {
        // This node has lost its votes and acknowledged writes. Use no structured log fields, so that each command in
        // the instructions ends its line and can be copied.
        PeerRejection::Replaced => tracing::error!(
            "this node is stopping: its node id belongs to a different data directory\n{}",
            rejoin_instructions(config, by, last_known)
        ),
        PeerRejection::TooOld => tracing::error!(
            "this node is stopping: the cluster of node {by} uses features that version {version} does not support; \
             upgrade this node: start it with the version of the other nodes. Its data is intact and will be used again"
        ),
        PeerRejection::Removed => tracing::error!(
            "this node is stopping: it was removed from the cluster, and its id cannot be reused. To use the machine \
             again, empty {dir}, and let it join under a node_id that was never used"
        ),
    }
    exit_at_once(FAULT_STATUS)
}

/// Exits because this joining node has the same `node_id` as the running node `holder`.
pub(super) fn end_process_duplicate_id(holder: u64) -> ! {
    tracing::error!(
        "this node is stopping: node {holder} has the same node_id and is running. To replace it, stop it first; to add \
         a node, empty this data directory and join under a node_id that was never used"
    );
    exit_at_once(FAULT_STATUS)
}

/// Returns instructions for adding a machine to the cluster again after it has lost its disk.
fn rejoin_instructions(config: &ServeConfig, by: u64, last_known: Option<u64>) -> String {
    let old = config.node_id;
    let listed = config.peers.iter().map(|p| p.id).max();
    let new = listed.max(last_known).max(Some(old)).unwrap_or(old) + 1;
    let server = config.peers.iter().find(|p| p.id == by);
    let server = server.map_or("http://ANOTHER-NODE:7070", |p| p.api_url.as_str());
    let addresses = crate::settings::add_member_flags(config);
    let file = join_config(config, new).replace('\n', "\n       ");
    let dir = config.data_dir.display();
    format!(
        "Node {by} knows node {old} with a different data directory than {dir}. A node that lost its disk must not return \
         under the same id, because it has forgotten its votes and the writes that it acknowledged. If the right directory \
         still exists, start with that one. With a peer_secret and [[peers]], empty {dir} and start again while the other \
         nodes run. Otherwise:\n  \
         1. punctual --server {server} cluster remove-member {old}\n  \
         2. empty {dir}, and start the node with this in its configuration, without [[peers]]:\n       \
         {file}\n  \
         3. punctual --server {server} cluster add-member --node {new} {addresses}"
    )
}

/// Returns the configuration file with which this machine can join as node `new`. The deployment guide shows the same
/// keys.
fn join_config(config: &ServeConfig, new: u64) -> String {
    let mut lines = vec![
        format!("node_id = {new}  # or another number that was never used"),
        format!("cluster_name = {:?}", config.cluster_name),
        format!("data_dir = {:?}", config.data_dir),
        format!("listen = \"{}\"", config.listen),
    ];
    if let Some(address) = config.peer_listen {
        lines.push(format!("peer_listen = \"{address}\""));
    }
    let api = config.own_api_url();
    if api != config.listen_url() {
        lines.push(format!("api_url = {api:?}"));
    }
    let tls = &config.tls;
    for (key, file) in [
        ("certificate", &tls.certificate_file),
        ("key", &tls.key_file),
    ] {
        if let Some(path) = file {
            lines.push(format!("tls.{key}_file = {path:?}  # its own"));
        }
    }
    for (key, file) in config.peer_tls_files() {
        lines.extend(file.iter().map(|path| format!("{key} = {path:?}")));
    }
    lines.extend(
        config
            .authority_file
            .iter()
            .map(|path| format!("authority_file = {path:?}")),
    );
    lines.push("join = true".to_owned());
    if config.insecure_no_auth {
        lines.push("insecure_no_auth = true".to_owned());
    }
    // Print only the location of the secret, never its value.
    if let Some(path) = &config.peer_secret_file {
        lines.push(format!("peer_secret_file = {path:?}"));
    } else if config.peer_secrets.are_set() {
        lines.push("# and peer_secret, or PUNCTUAL_PEER_SECRET, as on the other nodes".to_owned());
    } else if config.peer_port_unprotected {
        lines.push("peer_port_unprotected = true".to_owned());
    }
    lines.join("\n")
}

/// The source of the request to stop the node.
pub(super) enum StopRequest {
    Signals(ShutdownSignals),
    Program(Embedding),
}

impl StopRequest {
    pub(super) fn listen(embedding: Option<Embedding>) -> Result<Self, NodeError> {
        match embedding {
            Some(embedding) => Ok(Self::Program(embedding)),
            None => ShutdownSignals::listen().map(Self::Signals),
        }
    }

    /// Waits for the request. If it was a signal, returns the listener for a second one.
    pub(super) async fn wait(self, api: &Api) -> Option<ShutdownSignals> {
        match self {
            Self::Signals(mut signals) => {
                let signal = signals.next().await;
                tracing::info!(
                    signal,
                    "stopping: finishing requests in progress (a second signal stops at once)"
                );
                Some(signals)
            }
            Self::Program(embedding) => {
                embedding.follow(api).await;
                None
            }
        }
    }
}

/// Listens for SIGTERM and SIGINT.
pub(super) struct ShutdownSignals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl ShutdownSignals {
    pub(super) fn listen() -> Result<Self, NodeError> {
        let system = |source| NodeError::System {
            what: "to install signal handlers",
            source,
        };
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(system)?,
            interrupt: signal(SignalKind::interrupt()).map_err(system)?,
        })
    }

    /// Waits for the next signal, and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use punctual_config::PeerConfig;

    #[test]
    fn the_rejoin_instructions_can_be_copied_verbatim() {
        let peer = |id: u64| PeerConfig {
            id,
            peer_addr: format!("10.0.0.{id}:7170"),
            api_url: format!("http://10.0.0.{id}:7070"),
        };
        let address = |port: u16| std::net::SocketAddr::from(([10, 0, 0, 3], port));
        let config = ServeConfig {
            node_id: 3,
            cluster_name: "local".into(),
            listen: address(7070),
            peer_listen: Some(address(7170)),
            insecure_no_auth: true,
            peer_secret_file: Some("peer-secret".into()),
            peers: (1..=3).map(peer).collect(),
            ..ServeConfig::default()
        };
        let text = rejoin_instructions(&config, 2, Some(4));
        for line in [
            "1. punctual --server http://10.0.0.2:7070 cluster remove-member 3\n",
            "cluster add-member --node 5 --peer 10.0.0.3:7170 --api http://10.0.0.3:7070",
        ] {
            assert!(text.contains(line), "{text}");
        }
        // The printed file must be usable, and differ from the old one only in the node id and in joining instead of
        // founding.
        let file = join_config(&config, 5);
        let joined = ServeConfig::parse(&file).expect("readable");
        assert!(joined.check().is_empty());
        let expected = ServeConfig {
            node_id: 5,
            join: true,
            peers: Vec::new(),
            ..config
        };
        assert_eq!(joined, expected);
        assert!(file.lines().all(|line| text.contains(line)), "{text}");
    }

    #[test]
    fn the_deployment_guide_shows_the_file_that_a_lost_node_prints() {
        let guide = include_str!("../../docs/reference/manual-setup.md");
        let shown = guide.split("```toml\n").nth(2).expect("a configuration");
        let shown = shown.split("```").next().expect("its end");
        let told = ServeConfig::parse(shown).expect("readable");
        assert!(told.check().is_empty());
        let keys = |text: &str| -> Vec<String> {
            let key = |line: &str| line.split(" =").next().unwrap_or_default().to_owned();
            text.lines().map(key).collect()
        };
        assert_eq!(keys(shown), keys(&join_config(&told, 4)));
    }

    /// Runs `work` with the panic hook, and returns the exit status. The hook ends its process, so `test` runs again in
    /// a child.
    fn status_with_hook(test: &str, work: fn()) -> Option<i32> {
        const CHILD: &str = "as-the-child";
        if std::env::args().any(|argument| argument == CHILD) {
            end_process_on_panic();
            work();
            std::process::exit(SURVIVED);
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args([test, CHILD]).output().unwrap().status.code()
    }

    const SURVIVED: i32 = 42;

    #[test]
    fn a_panic_in_a_task_ends_the_process() {
        let status = status_with_hook("a_panic_in_a_task_ends_the_process", || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let _failed = runtime.block_on(runtime.spawn(async { panic!("a bug") }));
        });
        assert_eq!(status, Some(FAULT_STATUS));
    }

    #[test]
    fn a_fault_ends_the_process_without_running_destructors() {
        // An ordinary exit drops thread-local values in the same step as RocksDB's global objects.
        struct Crashes;
        impl Drop for Crashes {
            fn drop(&mut self) {
                std::process::abort();
            }
        }
        thread_local!(static CRASHES: Crashes = const { Crashes });
        let status = status_with_hook("a_fault_ends_the_process_without_running", || {
            CRASHES.with(|_| end_process(&Fault::Lost("a vote".into())));
        });
        assert_eq!(status, Some(FAULT_STATUS));
    }

    #[test]
    fn a_task_that_outlives_its_runtime_is_no_fault() {
        let status = status_with_hook("a_task_that_outlives_its_runtime_is_no_fault", || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let (started, has_started) = std::sync::mpsc::channel();
            runtime.spawn(async move {
                let mut timer = Box::pin(tokio::time::sleep(Duration::from_secs(3_600)));
                assert!(futures::poll!(&mut timer).is_pending());
                tokio::task::block_in_place(|| {
                    started.send(()).unwrap();
                    // The shutdown fires every timer.
                    while !timer.is_elapsed() {
                        std::thread::yield_now();
                    }
                });
                timer.await;
            });
            has_started.recv().unwrap();
            drop(runtime);
        });
        assert_eq!(status, Some(SURVIVED));
    }
}
