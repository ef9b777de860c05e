//! Runs a fake external scheduler with injected faults, to test how Punctual manages other schedulers' jobs over HTTP.

#![allow(clippy::print_stdout, reason = "a tool for people")]

use clap::Parser;
use jepsen::fault_server::{FaultConfig, FaultServer};

/// Serves the HTTP contract of docs/reference/providers.md from memory until Ctrl-C. Fails if its callers broke the contract.
#[derive(Parser)]
struct Arguments {
    /// The port to listen on, on the loopback interface.
    #[arg(long, default_value_t = 7080)]
    port: u16,
    /// Decides which writes get which fault.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Percentage of writes that get a fault.
    #[arg(long, default_value_t = 30)]
    percent: usize,
}

#[tokio::main]
async fn main() -> Result<(), String> {
    let Arguments {
        port,
        seed,
        percent,
    } = Arguments::parse();
    let server = FaultServer::start(
        port,
        FaultConfig {
            seed,
            percent,
            ..FaultConfig::default()
        },
    )
    .await?;
    println!("{}", server.url());
    tokio::signal::ctrl_c().await.map_err(|e| e.to_string())?;
    let (writes, violations) = (server.writes(), server.violations());
    let faults = writes.iter().filter(|write| write.fault.is_some()).count();
    println!(
        "{} jobs, {} writes, {faults} faults, {} stopped by the fence",
        server.jobs().len(),
        writes.len(),
        server.superseded()
    );
    violations
        .is_empty()
        .then_some(())
        .ok_or_else(|| violations.join("; "))
}
