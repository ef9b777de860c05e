//! Implements `punctual provider`, which runs the built-in adapters for external schedulers and tests third-party ones.
//! The `provider` crate and `conformance::provider` do the work.

use std::path::{Path, PathBuf};

use clap::Subcommand;

use crate::args::Connection;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use crate::worker::conformance::provider::{self as kit, ProviderTestArgs};
use punctual_client::worker;

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderCommand {
    /// Run the worker that changes and scans jobs in pg_cron, /etc/cron.d or an HTTP service.
    Run {
        /// TOML file with one table per provider.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Run conformance tests against your own adapter for an external scheduler. Needs no server.
    Test(ProviderTestArgs),
    #[command(flatten)]
    Operate(crate::control::providers::ProviderAdminCommand),
}

pub(crate) async fn run(
    verb: ProviderCommand,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        ProviderCommand::Run { config } => serve(&config, connection, output).await,
        ProviderCommand::Operate(verb) => verb.run(&connection.client()?, output).await,
        ProviderCommand::Test(test) => kit::run(&test, output).await,
    }
}

async fn serve(config: &Path, connection: &Connection, output: &Output) -> Result<Code, Failure> {
    let text = punctual_base::text::read(config).map_err(|e| format!("cannot be read: {e}"));
    let providers = text.and_then(|text| punctual_provider::read(&text));
    let providers =
        providers.map_err(|why| Failure::usage(format!("{}: {why}", config.display())))?;
    crate::display::logging::to_stderr("info", punctual_config::LogFormat::Text)?;
    let client = connection.client()?;
    let (shutdown, drain) = worker::shutdown();
    let signals = crate::worker::run::on_signals(shutdown.clone(), true, output.for_worker())?;
    let serving = providers.into_iter().map(|provider| async {
        // If the worker for one external scheduler fails, stop them all. A process that served only some would wrongly
        // look healthy.
        provider
            .serve(client.clone(), drain.clone())
            .await
            .inspect_err(|_| shutdown.drain())
    });
    let ended = futures::future::join_all(serving).await;
    signals.abort();
    ended.into_iter().collect::<Result<(), _>>()?;
    Ok(Code::Ok)
}
