//! Implements `scripts/chaos`, which injects faults into a cluster and checks the results. See
//! `docs/guides/chaos-testing.md`.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "its output is its purpose"
)]

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use jepsen::chaos::check::Verdict;
use jepsen::chaos::deployed::matrix;
use jepsen::chaos::join::Scenario;
use jepsen::chaos::{full, join, network, run, soak};

/// Breaks a Punctual cluster while clients use it, and checks what they saw.
///
/// Exit code: 0 valid, 1 invalid, 2 unknown, 77 skipped.
#[derive(Debug, Parser)]
#[command(bin_name = "scripts/chaos", args_conflicts_with_subcommands = true)]
struct ChaosArgs {
    #[command(subcommand)]
    task: Option<ChaosCommand>,
    #[command(flatten)]
    run: run::Options,
}

#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Check the history of an earlier run again, and write its report anew
    Check { dir: PathBuf },
    /// Run the six 60-second chaos tests of scripts/test in parallel
    Ci,
    /// Run every workload once, including --reorder and those that `--workload all` leaves out, and `recovery`
    Full(full::FullOptions),
    /// Build a cluster with init, invite and join, replace its first machine, and let its certificates expire
    Join(join::JoinOptions),
    /// Build a cluster, replace two nodes, destroy all three, and restore it from a backup and the recovery key
    Recovery(join::JoinOptions),
    /// Run every lasting fault with the shipped clients, and print their failover times
    Matrix(matrix::MatrixOptions),
    /// Run many chaos tests, and append each result to a results file
    Soak(soak::SoakOptions),
    /// Print the totals of a results file written by `soak`
    Ledger {
        #[arg(default_value = "target/chaos-ledger.jsonl")]
        file: PathBuf,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let ChaosArgs { task, run } = ChaosArgs::parse();
    let judged = match task {
        Some(ChaosCommand::Check { dir }) => run::check_run(&dir),
        Some(ChaosCommand::Ci) => soak::ci().await,
        Some(ChaosCommand::Full(options)) => full::full(&options).await,
        Some(ChaosCommand::Join(options)) => {
            match join::join(Scenario::Join, &options).await.transpose() {
                Some(judged) => judged,
                None => return ExitCode::from(77),
            }
        }
        Some(ChaosCommand::Recovery(options)) => {
            match join::join(Scenario::Recovery, &options).await.transpose() {
                Some(judged) => judged,
                None => return ExitCode::from(77),
            }
        }
        Some(ChaosCommand::Matrix(options)) => match matrix::matrix(&options).await.transpose() {
            Some(judged) => judged,
            None => return ExitCode::from(77),
        },
        Some(ChaosCommand::Soak(options)) => soak::soak(&options).await,
        Some(ChaosCommand::Ledger { file }) => soak::ledger(&file),
        None => {
            // Do not isolate the network if the user gave servers or commands, because those need the machine's
            // network.
            if run.servers.is_empty() && run.heal.is_none() && !run.proxy && !run.isolated {
                network::isolate(run.lasting.is_some());
            }
            run::run(run).await
        }
    };
    match &judged {
        // Ignore write errors, so that the exit code reports the verdict even if stdout is closed.
        Ok((_, text)) => drop(writeln!(std::io::stdout(), "{text}")),
        Err(error) => eprintln!("chaos: {error}"),
    }
    ExitCode::from(match judged {
        Ok((Verdict::Valid, _)) => 0,
        Ok((Verdict::Invalid, _)) => 1,
        _ => 2,
    })
}
