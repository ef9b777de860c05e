//! Runs the embedded node in a child process, and decides how it differs from a server.
//!
//! A node recovers from a full disk by restarting, which must not end the jobs. The parent writes a [`RunnerState`] on each
//! line of standard input, and `null` to stop the node. The node writes [`READY`], or why it failed, to standard output.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use nix::sys::signal::{Signal, raise};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use punctual_client::worker::saved_outcomes;
use punctual_config::{Loaded, Overrides, variable_of};
use punctual_node as node;
use punctual_node::embedded::{Embedding, RunnerState};
use punctual_terminal::exit::Code;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

pub(super) const READY: &str = "ready";
pub(super) const TOKEN_FILE: &str = "admin-token";
pub(super) const LEASE_DIRECTORY: &str = "leases";
const MIB: u64 = 1 << 20;
/// The default `disk_reserve`, and the free space with which the node resumes after a full disk.
pub(super) const DISK_RESERVE: u64 = 8 * MIB;

/// The arguments of the hidden command `embedded-node`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    #[arg(long)]
    notifies: bool,
    #[arg(long)]
    follow_clock: bool,
    listen: SocketAddr,
    data_dir: PathBuf,
    worker_id: String,
}

/// Whether the user has set a configuration key.
pub(super) fn is_set(key: &str) -> bool {
    std::env::var_os(variable_of(key))
        .is_some_and(|value| !value.to_string_lossy().trim().is_empty())
}

/// Reads the `PUNCTUAL_` variables, and fills in an embedded node's defaults.
pub(super) fn configuration(
    listen: Option<SocketAddr>,
    data_dir: Option<&Path>,
    notifies: bool,
) -> Result<Loaded, Failure> {
    let mut environment = node::environment();
    // The API can start the file's commands and read their output, so it always needs a token.
    for key in ["dev", "insecure_no_auth"] {
        environment.variables.remove(&variable_of(key));
    }
    let flags = Overrides {
        listen,
        data_dir: data_dir.map(Path::to_owned),
        environment,
        ..Overrides::default()
    };
    let mut loaded = Loaded::read(None, &flags).map_err(|why| Failure::usage(why.to_string()))?;
    let config = &mut loaded.config;
    if !is_set("log.level") {
        config.log.level = "warn".into();
    }
    // A webhook is often another container.
    if !is_set("http_calls.private_networks") {
        config.http_calls.private_networks = notifies;
    }
    // The disk belongs to the jobs, so its size says nothing about the space that the node may use.
    config.file_bytes = Some(2 << 20);
    config.disk_reserve.get_or_insert(DISK_RESERVE);
    for (key, bytes) in [
        (
            "store.write_buffer_bytes",
            &mut config.store.write_buffer_bytes,
        ),
        ("snapshot.log_bytes", &mut config.snapshot.log_bytes),
        (
            "snapshot.log_tail_bytes",
            &mut config.snapshot.log_tail_bytes,
        ),
    ] {
        if !is_set(key) {
            *bytes = 4 * MIB;
        }
    }
    Ok(loaded)
}

/// Runs the node until its parent stops it or dies.
pub fn run_node(args: NodeArgs, output: &Output) -> Code {
    let Err(failure) = serve(args, output) else {
        return Code::Ok;
    };
    output.write_raw(false, failure.lines().join("\n").as_bytes());
    failure.code()
}

fn serve(args: NodeArgs, output: &Output) -> Result<(), Failure> {
    ignore_signals()
        .map_err(|why| Failure::other(format!("cannot install the signal handlers: {why}")))?;
    let mut config = configuration(Some(args.listen), Some(&args.data_dir), args.notifies)?.config;
    config
        .admin_token_file
        .get_or_insert(args.data_dir.join(TOKEN_FILE));
    let url = super::embedded_node::local_url(&config);
    config.console_url.get_or_insert(url);
    let (sender, reports) = mpsc::channel(1_024);
    std::thread::Builder::new()
        .spawn(move || read_reports(sender))
        .map_err(|why| Failure::other(format!("cannot start a thread: {why}")))?;
    let output = output.for_worker();
    let embedding = Embedding {
        only_worker: (super::GROUP, &*args.worker_id.leak()),
        saved_outcomes: saved_outcomes(&args.data_dir.join(LEASE_DIRECTORY)),
        follows_clock: args.follow_clock,
        // Logs must leave room for a compaction, or a talkative job would fill the disk for good.
        log_reserve: match is_set("disk_reserve") {
            true => 0,
            false => (node::size_of_disk(&args.data_dir).unwrap_or(0) / 2).min(64 * MIB),
        },
        on_ready: Box::new(move || output.write_raw(false, format!("{READY}\n").as_bytes())),
        reports,
    };
    node::run_embedded(config, punctual_backup::on_schedule, embedding)
        .map_err(|why| Failure::other(why.to_string()))
}

/// Terminals and systemd signal both processes, but the node must serve until the last job has ended.
fn ignore_signals() -> std::io::Result<()> {
    use Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _context = runtime.enter();
    // Tokio keeps a handler installed after its listener is dropped.
    [SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2]
        .into_iter()
        .try_for_each(|number| signal(SignalKind::from_raw(number as i32)).map(drop))
}

fn read_reports(sender: mpsc::Sender<RunnerState>) {
    let mut sender = Some(sender);
    for line in std::io::stdin().lines().map_while(Result::ok) {
        match (serde_json::from_str(&line), &sender) {
            // A report that does not fit is repeated.
            (Ok(state), Some(sender)) => drop(sender.try_send(state)),
            _ => sender = None,
        }
    }
    // The parent has died. Free the directory and the port for its successor at once; RocksDB would abort a normal exit.
    let _never_returns = raise(Signal::SIGKILL);
}
