//! Implements `punctual config`, which checks or prints a node's configuration without starting the node.

use clap::Subcommand;
use serde_json::json;

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use crate::servers::serve::{NodeConfigArgs, warnings};
use punctual_base::rt::SystemClock;
use punctual_base::time::Clock;
use punctual_node as node;

/// The subcommands of `punctual config`. Both accept the configuration flags of `punctual serve`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a configuration as `serve` would, and report every error.
    Check(Box<NodeConfigArgs>),
    /// Print every effective setting and its source. Secrets are never printed.
    Dump(Box<NodeConfigArgs>),
}

pub(crate) fn run(verb: &ConfigCommand, output: &Output) -> Result<Code, Failure> {
    match verb {
        ConfigCommand::Check(settings) => {
            let loaded = settings.load()?;
            let config = loaded.config;
            let mut files = node::certificate_warnings(&config, SystemClock.wall());
            files.extend(node::unreadable_files(&config, settings.config.as_deref()));
            let warnings = warnings(&config).into_iter().map(str::to_owned);
            let warnings: Vec<String> = warnings.chain(files).chain(loaded.warnings).collect();
            if output.is_json() {
                output.json(&json!({"node_id": config.node_id, "warnings": warnings}));
                return Ok(Code::Ok);
            }
            for warning in warnings {
                output.note(&format!("warning: {warning}"));
            }
            output.line(&format!(
                "node {} of cluster {} can start with this configuration",
                config.node_id, config.cluster_name
            ));
        }
        ConfigCommand::Dump(settings) => {
            let loaded = settings.load()?;
            if !output.is_json() {
                output.write_raw(false, loaded.render().as_bytes());
                return Ok(Code::Ok);
            }
            let settings = loaded.settings().into_iter().map(|setting| {
                json!({"key": setting.key, "value": setting.json(), "source": setting.source})
            });
            let peers = loaded.config.peers.iter().map(
                |peer| json!({"id": peer.id, "peer_addr": peer.peer_addr, "api_url": peer.api_url}),
            );
            let (settings, peers): (Vec<_>, Vec<_>) = (settings.collect(), peers.collect());
            output.json(&json!({"settings": settings, "peers": peers}));
        }
    }
    Ok(Code::Ok)
}
