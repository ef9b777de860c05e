//! Runs a test cluster of real node processes on loopback, with their data in a temporary directory.
//!
//! Methods identify a node by its zero-based index. Node ids (`node_id`) count from 1, or are chosen when a node is
//! added.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::Value;
use tempfile::TempDir;

use crate::http::Api;
use crate::peer_proxies::PeerProxies;
use crate::port::Port;
use crate::process::NodeProcess;
use crate::procfs::{self, ProcessUsage};
use crate::wait;

/// The binary under test: `PUNCTUAL_BIN`, else the release build of this workspace.
#[must_use]
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("PUNCTUAL_BIN") {
        return PathBuf::from(path);
    }
    let exe = std::env::current_exe().unwrap_or_default();
    let release = exe.ancestors().find(|dir| dir.join("punctual").is_file());
    release.unwrap_or(Path::new(".")).join("punctual")
}

/// The admin token of all test clusters. It is not a secret, because it protects only tests on loopback.
pub const TOKEN: &str = "punctual_7e57000000000000000000000000000000000000000000000000000000007e57";

/// Test clusters have the Helm chart's memory limit, because a limit turns on pacing and the splitting of log entries.
const MEMORY_LIMIT: &str = "memory_limit = \"1GiB\"\n";

/// Returns a command for the binary under test, with the admin token in its environment.
#[must_use]
pub fn command() -> Command {
    let mut command = Command::new(binary());
    command.env("PUNCTUAL_TOKEN", TOKEN);
    command
}

struct Node {
    id: u64,
    /// The address at which peers reach this node.
    peer: String,
    data: PathBuf,
    url: String,
    process: NodeProcess,
    _ports: Arc<[Port; 2]>,
}

/// A cluster of one, three or five processes.
pub struct Cluster {
    nodes: Vec<Node>,
    links: Option<PeerProxies>,
    /// The setting that each node gets unless the test sets its own memory limit.
    limit: &'static str,
    // Declared last, so that the directory is deleted after the processes are killed.
    dir: TempDir,
}

impl Cluster {
    /// Starts `size` nodes and waits until they are ready. `extra` is appended to each configuration file.
    ///
    /// # Errors
    /// Returns the cause of the failure, with the last lines of the node's log.
    pub async fn start(size: usize, extra: &str) -> Result<Self, String> {
        Self::bootstrap(size, MEMORY_LIMIT, extra, None, &[]).await
    }

    /// Like [`Self::start`], but adds no memory limit, so that a benchmark runs with exactly the settings that it reports.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub async fn start_exact(size: usize, extra: &str) -> Result<Self, String> {
        Self::bootstrap(size, "", extra, None, &[]).await
    }

    /// Like [`Self::start`], but passes extra `serve` flags at each node's first start.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub async fn start_with(size: usize, flags: &[&str]) -> Result<Self, String> {
        Self::bootstrap(size, MEMORY_LIMIT, "", None, flags).await
    }

    /// Like [`Self::start`], but routes peer traffic through proxies that the test controls with [`Self::links`].
    ///
    /// # Errors
    /// See [`Self::start`].
    pub async fn linked(size: usize, extra: &str) -> Result<Self, String> {
        Self::bootstrap(size, MEMORY_LIMIT, extra, Some(PeerProxies::default()), &[]).await
    }

    async fn bootstrap(
        size: usize,
        limit: &'static str,
        extra: &str,
        links: Option<PeerProxies>,
        flags: &[&str],
    ) -> Result<Self, String> {
        let dir = tempfile::Builder::new()
            .prefix("punctual-jepsen-")
            .tempdir()
            .map_err(|e| format!("temporary directory: {e}"))?;
        let mut places = Vec::new();
        for id in 1..=size as u64 {
            places.push(NodeAddresses::find(id, links.as_ref()).await?);
        }
        let mut nodes = Vec::new();
        for own in &places {
            nodes.push(prepare(dir.path(), own, &places, limit, extra)?);
        }
        let mut cluster = Self {
            nodes,
            links,
            limit,
            dir,
        };
        for i in 0..size {
            cluster.spawn_with(i, flags)?;
        }
        cluster.ready(wait::TIMEOUT).await?;
        Ok(cluster)
    }

    fn process(&self, i: usize) -> Result<&NodeProcess, String> {
        Ok(&self.nodes.get(i).ok_or("no such node")?.process)
    }

    /// The temporary directory with the cluster's files.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Number of nodes, whether running or not.
    #[must_use]
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Starts node `i`, which must not be running.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn spawn(&mut self, i: usize) -> Result<(), String> {
        self.spawn_with(i, &[])
    }

    /// Like [`Self::spawn`], but passes extra flags to `serve`.
    ///
    /// # Errors
    /// See [`Self::spawn`].
    pub fn spawn_with(&mut self, i: usize, flags: &[&str]) -> Result<(), String> {
        self.spawn_as(i, Command::new(binary()), flags)
    }

    /// Starts node `i` with a hard limit of `open_files` open files.
    ///
    /// # Errors
    /// See [`Self::spawn`].
    pub fn spawn_limited(&mut self, i: usize, open_files: u32) -> Result<(), String> {
        let mut shell = Command::new("sh");
        let limited = format!("ulimit -n {open_files} && exec \"$0\" \"$@\"");
        shell.args(["-c", &limited]).arg(binary());
        self.spawn_as(i, shell, &[])
    }

    /// Starts node `i` with `command`, whose last word must be the binary's path.
    ///
    /// # Errors
    /// See [`Self::spawn`].
    pub fn spawn_as(&mut self, i: usize, command: Command, flags: &[&str]) -> Result<(), String> {
        self.process(i)?.start(command, flags)
    }

    /// Compiles the C file `tests/NAME.c` for `LD_PRELOAD`, to `NAME.so` in [`Self::dir`].
    ///
    /// # Errors
    /// When the compiler fails.
    pub async fn compile_preload(&self, name: &str) -> Result<(), String> {
        let source = format!("{}/tests/{name}.c", env!("CARGO_MANIFEST_DIR"));
        let mut cc = tokio::process::Command::new("cc");
        cc.args(["-shared", "-fPIC", &source, "-o"])
            .arg(self.dir().join(format!("{name}.so")));
        match cc.status().await {
            Ok(status) if status.success() => Ok(()),
            failed => Err(format!("cannot compile {source}: {failed:?}")),
        }
    }

    /// Prepares an empty node with the id `id` to join the cluster (`--join`), without starting it. Returns its index.
    ///
    /// # Errors
    /// Fails if its files cannot be written.
    pub async fn prepare_joining(&mut self, id: u64, extra: &str) -> Result<usize, String> {
        let own = NodeAddresses::find(id, self.links.as_ref()).await?;
        let extra = format!("join = true\n{extra}");
        let node = prepare(self.dir.path(), &own, &[], self.limit, &extra)?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// The proxies that control the network between the nodes.
    ///
    /// # Errors
    /// Fails if the cluster was not started by [`Self::linked`].
    pub fn links(&self) -> Result<&PeerProxies, String> {
        self.links
            .as_ref()
            .ok_or_else(|| "started without links".to_owned())
    }

    /// Kills node `i` with SIGKILL.
    pub fn kill(&mut self, i: usize) {
        if let Ok(process) = self.process(i) {
            process.kill();
        }
    }

    /// Sends a signal by name (`STOP`, `CONT`, `TERM`) to node `i`.
    ///
    /// # Errors
    /// When the node is not running.
    pub fn signal(&self, i: usize, name: &str) -> Result<(), String> {
        self.pid(i).ok_or("the node is not running")?;
        let signal = format!("SIG{name}")
            .parse()
            .map_err(|_| format!("{name} is not a signal"))?;
        self.process(i)?.signal(signal)
    }

    /// Waits for the exit of node `i` after a signal.
    ///
    /// # Errors
    /// When it does not exit in time.
    pub async fn exited(&mut self, i: usize, deadline: Duration) -> Result<i32, String> {
        Ok(self.process(i)?.wait(deadline).await?.code().unwrap_or(-1))
    }

    /// Runs the binary with the arguments `words`. Returns its exit code, stdout and stderr.
    ///
    /// # Errors
    /// Fails if the binary cannot be started.
    pub fn run(words: &[&str]) -> Result<(i32, String, String), String> {
        let out = command()
            .envs(wait::PATIENT)
            .args(words)
            .stdin(Stdio::null())
            .output()
            .map_err(|e| e.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = out.status.code().unwrap_or(-1);
        Ok((code, text(&out.stdout), text(&out.stderr)))
    }

    /// Runs `store verify` on the stopped node `i`. Returns the exit code and the JSON output.
    ///
    /// # Errors
    /// Fails if the command cannot be started or does not print JSON.
    pub fn verify(&self, i: usize) -> Result<(i32, Value), String> {
        let dir = self.data_dir(i);
        let dir = dir.to_string_lossy();
        let (code, out, errors) =
            Self::run(&["store", "verify", "-o", "json", "--data-dir", &dir])?;
        let value = serde_json::from_str(&out).map_err(|e| format!("{e}: {out}{errors}"))?;
        Ok((code, value))
    }

    /// The node id of the node at index `i`.
    #[must_use]
    pub fn id(&self, i: usize) -> u64 {
        self.nodes.get(i).map_or(0, |n| n.id)
    }

    /// The address at which peers reach node `i`.
    #[must_use]
    pub fn peer(&self, i: usize) -> String {
        self.nodes
            .get(i)
            .map(|n| n.peer.clone())
            .unwrap_or_default()
    }

    /// The process id of node `i`, while it runs.
    #[must_use]
    pub fn pid(&self, i: usize) -> Option<u32> {
        self.nodes.get(i)?.process.pid()
    }

    /// The base URL of node `i`.
    #[must_use]
    pub fn url(&self, i: usize) -> String {
        self.nodes.get(i).map(|n| n.url.clone()).unwrap_or_default()
    }

    /// The data directory of node `i`.
    #[must_use]
    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.nodes
            .get(i)
            .map(|n| n.data.clone())
            .unwrap_or_default()
    }

    /// The configuration file of node `i`.
    #[must_use]
    pub fn config(&self, i: usize) -> PathBuf {
        let config = self.nodes.get(i).map(|n| n.process.config.clone());
        config.unwrap_or_default()
    }

    /// A client for all nodes, running or not.
    ///
    /// # Errors
    /// When the HTTP client cannot be made.
    pub fn api(&self) -> Result<Api, String> {
        Api::new(self.nodes.iter().map(|n| n.url.clone()).collect())
    }

    /// The total CPU time and memory of all running nodes.
    #[must_use]
    pub fn usage(&self) -> ProcessUsage {
        let mut total = ProcessUsage::default();
        for i in 0..self.nodes.len() {
            if let Some(pid) = self.pid(i) {
                let one = procfs::usage(pid);
                total.cpu_ms += one.cpu_ms;
                total.rss_bytes += one.rss_bytes;
            }
        }
        total
    }

    /// Waits until every running node is ready and one of them is leader. Returns the longest wait.
    ///
    /// # Errors
    /// Fails on an exit or a timeout, with the last log lines of a node that is not ready.
    pub async fn ready(&self, deadline: Duration) -> Result<Duration, String> {
        let api = self.api()?;
        let mut longest = Duration::ZERO;
        for (i, node) in self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, n)| n.process.pid().is_some())
        {
            let probe = || async {
                if node.process.has_exited() {
                    return Some(Err("its process has exited".to_owned()));
                }
                let answer = api.at(i, Method::GET, "/readyz", None).await.ok()?;
                answer.ok().then_some(Ok(()))
            };
            let waited = wait::until("a node that is ready", deadline, probe).await;
            let took = waited
                .and_then(|(ready, took)| ready.map(|()| took))
                .map_err(|e| format!("node {}: {e}\n{}", i + 1, node.process.log_tail()))?;
            longest = longest.max(took);
        }
        // A leader may be known a moment before it can serve.
        let in_office = || async {
            for i in (0..self.size()).filter(|i| self.pid(*i).is_some()) {
                let path = "/v1/cluster?consistency=stale";
                let answer = api.at(i, Method::GET, path, None).await;
                if answer.is_ok_and(|a| a.body["in_office"] == true) {
                    return Some(());
                }
            }
            None
        };
        let ((), took) = wait::until("a ready leader", deadline, in_office).await?;
        Ok(longest.max(took))
    }

    /// Returns the leader's index, as reported by any running node.
    ///
    /// # Errors
    /// Fails if no leader is found in time.
    pub async fn leader(&self, deadline: Duration) -> Result<usize, String> {
        let running: Vec<usize> = (0..self.size())
            .filter(|i| self.pid(*i).is_some())
            .collect();
        self.leader_of(&running, deadline).await
    }

    /// Returns the leader among `nodes`, as reported by any of them.
    ///
    /// # Errors
    /// Fails if no leader is found in time.
    pub async fn leader_of(&self, nodes: &[usize], deadline: Duration) -> Result<usize, String> {
        let api = self.api()?.with_timeout(Duration::from_secs(2));
        let (id, _) = wait::until("a leader", deadline, || async {
            for i in nodes {
                let path = "/v1/cluster?consistency=stale";
                let Ok(answer) = api.at(*i, Method::GET, path, None).await else {
                    continue;
                };
                let leader = answer.body.get("leader").and_then(Value::as_u64);
                let leader = leader.and_then(|id| self.nodes.iter().position(|n| n.id == id));
                if let Some(leader) = leader.filter(|l| nodes.contains(l)) {
                    return Some(leader);
                }
            }
            None
        })
        .await?;
        Ok(id)
    }

    /// Whether node `i` has logged a line with `words`.
    #[must_use]
    pub fn log_has(&self, i: usize, words: &str) -> bool {
        self.process(i)
            .is_ok_and(|process| process.log().contains(words))
    }

    /// The end of the log of node `i`.
    #[must_use]
    pub fn log_tail(&self, i: usize) -> String {
        self.process(i)
            .map(NodeProcess::log_tail)
            .unwrap_or_default()
    }
}

impl Drop for Cluster {
    #[allow(
        clippy::print_stderr,
        reason = "a failed test tells what its nodes said last"
    )]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (i, node) in self.nodes.iter().enumerate() {
                eprintln!(
                    "---- the last lines of node {}\n{}",
                    i + 1,
                    node.process.log_tail()
                );
            }
        }
    }
}

/// Where a node listens, and where its peers reach it.
struct NodeAddresses {
    id: u64,
    api: u16,
    listens: SocketAddr,
    reached: SocketAddr,
    ports: Arc<[Port; 2]>,
}

impl NodeAddresses {
    async fn find(id: u64, links: Option<&PeerProxies>) -> Result<Self, String> {
        let ports = Arc::new([Port::reserve()?, Port::reserve()?]);
        let (api, listens) = (ports[0].address.port(), ports[1].address);
        let reached = match links {
            Some(links) => links.start_proxy(id, listens).await?,
            None => listens,
        };
        Ok(Self {
            id,
            api,
            listens,
            reached,
            ports,
        })
    }
}

/// Writes a node's configuration file. The node of a one-node cluster gets no peer listener.
fn prepare(
    dir: &Path,
    own: &NodeAddresses,
    founders: &[NodeAddresses],
    limit: &str,
    extra: &str,
) -> Result<Node, String> {
    let home = dir.join(format!("node-{}", own.id));
    fs::create_dir_all(&home).map_err(|e| format!("{}: {e}", home.display()))?;
    let (data, config) = (home.join("data"), home.join("node.toml"));
    let token = home.join("admin-token");
    fs::write(&token, TOKEN).map_err(|e| format!("{}: {e}", token.display()))?;
    let mut text = format!(
        "node_id = {}\ncluster_name = \"jepsen\"\ndata_dir = {:?}\nlisten = \"127.0.0.1:{}\"\nadmin_token_file = {:?}\n",
        own.id, data, own.api, token
    );
    if founders.len() != 1 {
        text.push_str(&format!("peer_listen = \"{}\"\n", own.listens));
    }
    if !extra.contains("memory_limit") {
        text.push_str(limit);
    }
    text.push_str(extra);
    if founders.len() > 1 {
        for peer in founders {
            text.push_str(&format!(
                "\n[[peers]]\nid = {}\npeer_addr = \"{}\"\napi_url = \"http://127.0.0.1:{}\"\n",
                peer.id, peer.reached, peer.api
            ));
        }
    }
    fs::write(&config, text).map_err(|e| format!("{}: {e}", config.display()))?;
    Ok(Node {
        id: own.id,
        peer: own.reached.to_string(),
        data,
        url: format!("http://127.0.0.1:{}", own.api),
        process: NodeProcess::new(config, home.join("log")),
        _ports: Arc::clone(&own.ports),
    })
}
