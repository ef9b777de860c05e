//! Implements `punctual serve`. It builds a [`ServeConfig`] from the flags and the configuration file, and passes it to
//! the `node` crate.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_base::record::rehearsal;
use punctual_config::{ClockMode, Loaded, LogFormat, Overrides, ServeConfig, reference};
use punctual_node as node;
use punctual_raft::net::PeerSecrets;

/// The arguments of `punctual serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    settings: NodeConfigArgs,
    /// For upgrade tests only: behave as this release (before) or the next one (after).
    #[arg(long, value_enum, hide = true)]
    rehearse_upgrade: Option<UpgradeTestStage>,
    /// Print every configuration key with its description and default, then exit.
    #[arg(long)]
    print_reference: bool,
}

/// A node's configuration file, and the flags that override it.
#[derive(Debug, Args)]
pub(crate) struct NodeConfigArgs {
    /// TOML configuration file. `punctual serve --print-reference` lists every key. Variables such as PUNCTUAL_DATA_DIR override it.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Development mode: a single node on loopback, without authentication.
    #[arg(long)]
    dev: bool,
    /// Address for the API and the console.
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Directory in which the node stores its data.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Time source. `manual` needs --dev and is moved with POST /v1/dev/clock:advance.
    #[arg(long, value_enum)]
    clock: Option<ClockModeArg>,
    /// Wait to be added to an existing cluster instead of creating one.
    #[arg(long)]
    join: bool,
    /// Start a single-node cluster even though its log has lost acknowledged entries.
    #[arg(long)]
    accept_data_loss: bool,
    /// Give full access to requests that have no token.
    #[arg(long)]
    insecure_no_auth: bool,
    /// Log level: error, warn, info, debug or trace. Can also be set per module.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format.
    #[arg(long, value_enum)]
    log_format: Option<LogFormatArg>,
}

/// The values of `--clock`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ClockModeArg {
    /// The system clock.
    System,
    /// A clock that moves only when it is advanced.
    Manual,
}

/// The values of `--rehearse-upgrade`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum UpgradeTestStage {
    Before,
    After,
}

/// The values of `--log-format`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormatArg {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl NodeConfigArgs {
    /// Reads and validates the node's whole configuration, without opening its data directory.
    pub(crate) fn load(&self) -> Result<Loaded, Failure> {
        let overrides = self.overrides()?;
        let loaded = Loaded::read(self.config.as_deref(), &overrides)
            .map_err(|why| Failure::usage(why.to_string()))?;
        if self.config.is_none() && !loaded.config.dev && !overrides.environment.replaces_file() {
            let what = "specify a configuration file with --config FILE, set PUNCTUAL_DATA_DIR to configure the node \
                        through environment variables, or use --dev for a development node";
            return Err(Failure::usage(what));
        }
        loaded
            .refuse(node::wrong_files(&loaded.config))
            .map_err(|why| Failure::usage(why.to_string()))?;
        Ok(loaded)
    }

    fn overrides(&self) -> Result<Overrides, Failure> {
        Ok(Overrides {
            dev: self.dev,
            listen: self.listen,
            data_dir: self.data_dir.clone(),
            clock: self.clock.map(|clock| match clock {
                ClockModeArg::System => ClockMode::System,
                ClockModeArg::Manual => ClockMode::Manual,
            }),
            join: self.join,
            accept_data_loss: self.accept_data_loss,
            insecure_no_auth: self.insecure_no_auth,
            log_level: self.log_level.clone(),
            log_format: self.log_format.map(|format| match format {
                LogFormatArg::Text => LogFormat::Text,
                LogFormatArg::Json => LogFormat::Json,
            }),
            peer_secrets: secrets_of_environment()?,
            environment: node::environment(),
        })
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "clap reads the environment only for flags, and a secret must not be one: everybody on the machine sees them"
)]
pub(crate) fn secrets_of_environment() -> Result<Option<PeerSecrets>, Failure> {
    const NAME: &str = "PUNCTUAL_PEER_SECRET";
    let secrets = std::env::var(NAME)
        .ok()
        .map(|text| PeerSecrets::read(&text));
    let wrong = |why| Failure::usage(format!("{NAME} {why}"));
    secrets.transpose().map_err(wrong)
}

pub(crate) fn run(args: &ServeArgs, output: &Output) -> Result<Code, Failure> {
    if args.print_reference {
        output.write_raw(false, reference::render().as_bytes());
        return Ok(Code::Ok);
    }
    let Loaded {
        config, warnings, ..
    } = args.settings.load()?;
    for warning in warnings {
        output.note(&format!("warning: {warning}"));
    }
    announce(&config, output);
    if let Some(build) = args.rehearse_upgrade {
        output.note("warning: --rehearse-upgrade is only for tests; never use it with data that you want to keep");
        rehearsal::play(match build {
            UpgradeTestStage::Before => rehearsal::Build::Before,
            UpgradeTestStage::After => rehearsal::Build::After,
        });
    }
    let tell = output.for_worker();
    let tell = move |token: &str| {
        tell.note("this is the cluster's first admin token. It is shown only once; save it and set it as PUNCTUAL_TOKEN:");
        tell.line(token);
    };
    let (file, flags) = (args.settings.config.clone(), args.settings.overrides()?);
    let reread =
        Arc::new(move || ServeConfig::load(file.as_deref(), &flags).map_err(|e| e.to_string()));
    let background: node::Background = |api, config| {
        let files = punctual_backup::recovery::complete_backups(Arc::clone(&api), config);
        let first_start = punctual_join::finish_first_start(Arc::clone(&api), config.clone());
        let backups = punctual_backup::on_schedule(api, config);
        Box::pin(async {
            futures::future::join3(first_start, backups, files).await;
        })
    };
    node::run(config, Box::new(tell), background, reread)
        .map_err(|e| Failure::other(e.to_string()))?;
    Ok(Code::Ok)
}

fn announce(config: &ServeConfig, output: &Output) {
    let url = config.listen_url();
    output.note(&format!(
        "node {} serves the API and console at {url}; API docs at {url}/docs; data in {}",
        config.node_id,
        config.data_dir.display()
    ));
    if config.dev {
        output.note("development mode: one node, loopback only, no authentication");
    }
    if config.dev && config.http_calls.enabled {
        output.note(
            "this node runs HTTP jobs itself; try: punctual schedule put ping --every 1m --get URL",
        );
    }
    for warning in warnings(config) {
        output.note(&format!("warning: {warning}"));
    }
    if config.clock == ClockMode::Manual {
        output.note(&format!(
            "the clock is manual; advance it with: POST {url}/v1/dev/clock:advance {{\"by\": \"1h\"}}"
        ));
    }
}

/// Returns warnings about settings that are valid but insecure.
pub(crate) fn warnings(config: &ServeConfig) -> Vec<&'static str> {
    let mut found = Vec::new();
    let is_plain = !config.uses_https();
    if config.insecure_no_auth && !config.dev {
        found.push("insecure_no_auth: anyone who can reach this address has full access");
    } else if is_plain && !config.listen.ip().is_loopback() {
        found.push(
            "tokens and responses are sent unencrypted; configure [tls], or make this address reachable only through a TLS proxy",
        );
    }
    if config.peer_port_unprotected
        && !config.peer_secrets.are_set()
        && config.peer_ca_file.is_none()
        && config.authority_file.is_none()
    {
        found.push(
            "peer_port_unprotected: anyone who can reach the peer port can impersonate a node",
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tokens_that_travel_in_the_clear_are_warned_of() {
        let told = |text: &str| {
            let config = ServeConfig::parse(text).expect("a good file");
            warnings(&config).join("; ")
        };
        let open = "listen = \"10.0.0.1:7070\"\n";
        let tls = "[tls]\ncertificate_file = \"c.pem\"\nkey_file = \"k.pem\"\n";
        assert!(told(open).contains("unencrypted"));
        assert_eq!(told(&format!("{open}{tls}")), "");
        assert_eq!(told("listen = \"127.0.0.1:7070\"\n"), "");
        let nobody = format!("insecure_no_auth = true\n{open}{tls}");
        assert!(told(&nobody).contains("has full access"));
    }
}
