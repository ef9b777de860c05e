//! Manages the node processes of a chaos run. The preloaded library `machine.c` injects each node's clock and disk
//! faults.
//!
//! Nodes are identified by their zero-based index (`place`). A replacement node has the same index and address, but a
//! new node id.

use std::cell::Cell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use super::deployed::site;
use super::history::History;
use super::network::Network;
use super::run::Options;
use super::{ChaosResult, WAIT_TIMEOUT, compile, execute, require};
use crate::cluster::{TOKEN, binary};
use crate::process::NodeProcess;

/// The largest clock jump that a leader accepts on its own (`max_clock_leap`). It is below the default, so that a
/// one-minute run can detect a violation.
pub(super) const CLOCK_LEAP_MS: i64 = 10_000;
/// Node settings that limit memory, as deployments do, and keep the log short, so that snapshots happen.
const SETTINGS: &str = "memory_limit = \"512MiB\"\n\
    [snapshot]\nlog_bytes = \"1MiB\"\ninterval = \"20s\"\nlog_tail_bytes = \"1MiB\"\n\
    [store]\ncache_bytes = \"16MiB\"\nwrite_buffer_bytes = \"8MiB\"\n";
/// Longer Raft timeouts, which avoid needless elections on a busy machine.
const SLOW_RAFT: &str =
    "[raft]\nheartbeat = \"250ms\"\nelection_min = \"600ms\"\nelection_max = \"900ms\"\n";

/// A field in the control file through which `machine.c` injects clock and disk faults. The order must match
/// `machine.c`.
#[derive(Clone, Copy)]
pub(super) enum FaultControlField {
    LeapMs,
    JumpMs,
    DriftPercent,
    DriftSinceMs,
    SyncMs,
    SyncFails,
    Full,
    Hung,
    FreeMib,
    Hits,
}

impl FaultControlField {
    /// Creates the control file in a machine's directory, with no fault set.
    pub(super) fn create_file(machine: &Path) -> ChaosResult<File> {
        let file = File::create_new(machine.join("dials"))?;
        file.set_len((Self::Hits as u64 + 1) * 8)?;
        Ok(file)
    }
}

/// Compiles `machine.c` to `machine.so` in `dir`.
pub(super) async fn compile_machine_library(dir: &Path) -> ChaosResult {
    let flags = ["-shared", "-fPIC", "-ldl"];
    compile(include_str!("machine.c"), &dir.join("machine.so"), &flags).await
}

pub(super) struct Node {
    pub(super) id: Cell<u64>,
    pub(super) url: String,
    pub(super) data: PathBuf,
    pub(super) machine: PathBuf,
    /// Whether an injected fault may legitimately make this process exit.
    pub(super) may_exit: Cell<bool>,
    /// Whether the node has repaired itself under its present id.
    pub(super) was_repaired: Cell<bool>,
    /// Which release the node imitates at its next start (`--rehearse-upgrade`): `before` or `after` the upgrade.
    pub(super) version: Cell<Option<&'static str>>,
    pub(super) process: NodeProcess,
    control_file: File,
}

impl Node {
    /// Sends the signal, and waits for the process to exit.
    pub(super) async fn stop(&self, signal: Signal) -> ChaosResult {
        if self.process.pid().is_some() {
            self.process.signal(signal)?;
            let exited = self.process.wait(WAIT_TIMEOUT).await;
            exited.map_err(|_| format!("{} does not end after {signal}", self.url))?;
        }
        Ok(())
    }

    pub(super) fn set(&self, dial: FaultControlField, to: i64) -> ChaosResult {
        Ok(self
            .control_file
            .write_all_at(&to.to_ne_bytes(), dial as u64 * 8)?)
    }

    pub(super) fn read(&self, dial: FaultControlField) -> ChaosResult<i64> {
        let mut bytes = [0; 8];
        self.control_file
            .read_exact_at(&mut bytes, dial as u64 * 8)?;
        Ok(i64::from_ne_bytes(bytes))
    }

    pub(super) fn snapshots_received(&self) -> usize {
        self.process.log().matches("receiving a snapshot").count()
    }
}

pub(super) struct Nodes {
    pub(super) all: Vec<Node>,
    pub(super) network: Network,
    settings: String,
    /// Whether the nodes are known by name, and so listen on every address of their machine.
    has_names: bool,
    scratch: TempDir,
}

impl Nodes {
    /// Prepares the nodes without starting them. Their configuration files and logs go into `dir`.
    pub(super) async fn prepare(options: &Options, dir: &Path) -> ChaosResult<Self> {
        let scratch = tempfile::Builder::new()
            .prefix("punctual-chaos-")
            .tempdir()?;
        let at = scratch.path();
        compile_machine_library(at).await?;
        fs::write(at.join("token"), TOKEN)?;
        let has_names = options.lasting.is_some();
        let machines = usize::from(options.nodes) + if has_names { site::MACHINE_COUNT } else { 0 };
        let scheme = if has_names && !options.plain {
            "https"
        } else {
            "http"
        };
        let network = Network::create(machines, options.isolated, at).await?;
        if let (Network::Proxy { links, .. }, Some(ms)) = (&network, options.round_trip) {
            links.set_round_trip(Duration::from_millis(ms));
        }
        let (mut all, mut peers) = (Vec::new(), String::new());
        for (place, id) in (1..=u64::from(options.nodes)).enumerate() {
            let machine = at.join(format!("machine-{id}"));
            let host = if has_names {
                format!("n{id}.test")
            } else {
                network.host(place)
            };
            fs::create_dir(&machine)?;
            let dials = FaultControlField::create_file(&machine)?;
            let url = format!("{scheme}://{host}:17070");
            let peer = network.connect(place, id, format!("{host}:17170")).await?;
            peers += &format!("[[peers]]\nid = {id}\npeer_addr = {peer:?}\napi_url = {url:?}\n");
            all.push(Node {
                id: Cell::new(id),
                url,
                data: at.join(format!("data-{id}")),
                machine,
                may_exit: Cell::new(false),
                was_repaired: Cell::new(false),
                version: Cell::new(None),
                process: NodeProcess::new(
                    dir.join(format!("node-{id}.toml")),
                    dir.join(format!("node-{id}.log")),
                ),
                control_file: dials,
            });
        }
        let settings = format!(
            "cluster_name = \"chaos\"\nadmin_token_file = {:?}\npeer_secret = {TOKEN:?}\n",
            at.join("token"),
        );
        let mut nodes = Self {
            all,
            network,
            settings,
            has_names,
            scratch,
        };
        let tuning = nodes.tuning(options).await?;
        nodes.settings += &tuning;
        (0..nodes.all.len()).try_for_each(|place| nodes.configure(place, &peers))?;
        Ok(nodes)
    }

    /// The settings that depend on the kind of run.
    async fn tuning(&self, options: &Options) -> ChaosResult<String> {
        let settings = if self.has_names {
            site::prepare(self, options.plain).await?
        } else {
            format!("max_clock_leap = \"{CLOCK_LEAP_MS}ms\"\n{SETTINGS}")
        };
        Ok(settings + if options.timing { "" } else { SLOW_RAFT })
    }

    /// The directory for files that are removed after the run.
    pub(super) fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    fn configure(&self, place: usize, peers: &str) -> ChaosResult {
        let node = &self.all[place];
        let host = if self.has_names {
            "0.0.0.0".to_owned()
        } else {
            self.network.host(place)
        };
        let text = format!(
            "node_id = {}\ndata_dir = {:?}\napi_url = {:?}\nlisten = \"{host}:17070\"\npeer_listen = \"{host}:17170\"\njoin = {}\n{}{peers}",
            node.id.get(),
            node.data,
            node.url,
            peers.is_empty(),
            self.settings
        );
        Ok(fs::write(&node.process.config, text)?)
    }

    /// Starts the node, unless it is already running.
    pub(super) fn start(&self, place: usize) -> ChaosResult {
        let node = &self.all[place];
        if node.process.pid().is_some() {
            return Ok(());
        }
        let mut command = self.network.enter(place);
        command.arg(format!(
            "LD_PRELOAD={}/machine.so",
            self.scratch.path().display()
        ));
        command.arg(binary());
        // Use a separate process group, so that Ctrl-C reaches only the harness.
        command.env("CHAOS_MACHINE", &node.machine).process_group(0);
        let upgrade = node.version.get().map(|side| ["--rehearse-upgrade", side]);
        node.process
            .start(command, upgrade.as_slice().as_flattened())?;
        node.may_exit.set(false);
        Ok(())
    }

    /// Replaces the node at index `place` with an empty node that has a new id. Returns the request body that adds it
    /// to the cluster.
    pub(super) async fn replace(&self, place: usize) -> ChaosResult<Value> {
        let node = &self.all[place];
        node.stop(Signal::SIGKILL).await?;
        fs::remove_dir_all(&node.data)?;
        // Keep the id's last digit, so that readers can tell which node was replaced.
        let id = node.id.get() + 10;
        node.id.set(id);
        node.was_repaired.set(false);
        let listens = format!("{}:17170", self.network.host(place));
        let peer = self.network.connect(place, id, listens).await?;
        self.configure(place, "")?;
        self.start(place)?;
        Ok(json!({"node": id, "peer": peer, "api": node.url}))
    }

    /// Records in the history which nodes have exited on their own.
    pub(super) fn reap(&self, history: &History) {
        for (place, node) in self.all.iter().enumerate() {
            if let Some(status) = node.process.try_wait() {
                let exit = json!({
                    "node": place + 1, "code": status.code(), "excused": node.may_exit.get(),
                    "said": node.process.log().lines().last(),
                });
                history.note("", "exit", exit);
            }
        }
    }

    /// Stops all nodes, and has `store verify` compare each one's rows with those of the next node.
    pub(super) async fn verify(&self, history: &History) -> ChaosResult {
        futures::future::try_join_all(self.all.iter().map(|n| n.stop(Signal::SIGTERM))).await?;
        for (place, node) in self.all.iter().enumerate() {
            let mut command = Command::new(binary());
            command
                .args(["store", "verify", "--data-dir"])
                .arg(&node.data);
            if let Some(next) = self.all.get(place + 1) {
                command.arg("--peer").arg(&next.data);
            }
            // Skip verification in upgrade runs, because only `serve` can imitate the next release.
            let problem = match node.version.get() {
                None => execute(&mut command).await.err().map(|e| e.to_string()),
                Some(_) => None,
            };
            let snapshots = node.snapshots_received();
            history.note(
                "",
                "verify",
                json!({"node": place + 1, "problem": problem, "snapshots": snapshots}),
            );
        }
        Ok(())
    }

    /// Ends processes and namespaces, and removes the data.
    pub(super) async fn remove(self) -> ChaosResult {
        for node in &self.all {
            node.stop(Signal::SIGKILL).await?;
        }
        self.network.remove().await?;
        let path = self.scratch.path().to_owned();
        self.scratch.close()?;
        require(!path.exists(), "the nodes' data is still there")
    }
}
