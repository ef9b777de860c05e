//! Connects the crate `cron` to the global options, and to the signals and output that it shares with `worker run`.

use std::sync::Arc;

use futures::future::LocalBoxFuture;

use crate::args::Connection;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use crate::worker::run::{JobReporter, switch_with};
use crate::worker::signals::{drain_on_hangup, on_signals};
use punctual_client::worker::process::{AsCron, ProcessHandler, Source};
use punctual_client::worker::{self, Drain};
use punctual_client::{ApiToken, Client};
use punctual_config::{LogFormat, ServeConfig};
use punctual_cron::{CronArgs, Program};

pub(crate) async fn run(
    args: &CronArgs,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    punctual_cron::run(args, &CommandLine { connection, output }, output).await
}

struct CommandLine<'a> {
    connection: &'a Connection,
    output: &'a Output,
}

impl Program for CommandLine<'_> {
    fn drain_on_signals(&self, announce: bool) -> Result<Drain, Failure> {
        let (shutdown, drain) = worker::shutdown();
        drain_on_hangup(shutdown.clone())?;
        let _ends_with_the_process = on_signals(shutdown, announce, self.output.for_worker())?;
        Ok(drain)
    }

    fn start_logging(&self, level: &str, format: LogFormat) -> Result<(), Failure> {
        crate::display::logging::for_worker(level, format)
    }

    fn config_warnings(&self, config: &ServeConfig) -> Vec<&'static str> {
        crate::servers::serve::warnings(config)
    }

    fn first_server(&self) -> &str {
        self.connection.server.split(',').next().unwrap_or_default()
    }

    fn cluster_client(&self, has_tenant: bool) -> LocalBoxFuture<'_, Result<Client, Failure>> {
        Box::pin(async move {
            let mut connection = self.connection.clone();
            if !has_tenant {
                connection.use_tenant_of_token(true).await?;
            }
            connection.client()
        })
    }

    fn node_client(&self, url: &str, token: ApiToken) -> Result<Client, Failure> {
        let connection = Connection {
            server: url.into(),
            tenant: "default".into(),
            ..self.connection.clone()
        };
        connection.client_with(Some(token))
    }

    fn process_handler(&self, quiet: bool) -> ProcessHandler {
        let mut processes = ProcessHandler::new(Source::Payload(AsCron {
            switch_with: switch_with(),
            ..AsCron::default()
        }));
        processes.observer = Arc::new(JobReporter {
            output: self.output.for_worker(),
            quiet,
            pass_output: true,
        });
        processes
    }
}
