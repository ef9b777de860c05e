//! `scripts/chaos`: breaks a cluster while clients use it, and judges what they saw.
//!
//! ```text
//! workloads ─► client ─► cluster ◄─ nodes, network ◄─ nemesis
//!                 └────────► history ◄──────────────────┘
//!                               └─► check ─► report, ledger
//! ```
//!
//! Callers: the `chaos` binary. A run is one process with one thread.
//! Invariants:
//! 1. The verdict is a function of the run's files.
//! 2. It does not depend on the speed of the machine, unless `--timing` asks for that: waits end at [`PATIENCE`].
//! 3. Faults touch only processes, namespaces and files that the run has made.
//! 4. Whatever goes wrong in the harness makes the verdict unknown, never valid.

pub mod check;
mod client;
pub mod dice;
mod edn;
mod history;
pub mod nemesis;
pub mod network;
mod nodes;
mod report;
pub mod run;
pub mod soak;
pub mod workloads;

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;
use tokio::time::Instant;

/// An error here is only ever shown.
pub type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// After this long a cluster without faults counts as stuck, on any machine.
const PATIENCE: Duration = Duration::from_secs(120);

async fn rest(ms: i64) {
    tokio::time::sleep(Duration::from_millis(ms.try_into().unwrap_or(0))).await;
}

/// Tries until it works; the error at the end of [`PATIENCE`] names `what` and the last obstacle.
async fn insist<T>(what: &str, mut step: impl AsyncFnMut() -> Fallible<T>) -> Fallible<T> {
    let end = Instant::now() + PATIENCE;
    loop {
        match step().await {
            Ok(value) => return Ok(value),
            Err(last) if Instant::now() > end => {
                return Err(format!("not within {PATIENCE:?}: {what}: {last}").into());
            }
            Err(_) => rest(300).await,
        }
    }
}

fn require(holds: bool, otherwise: &str) -> Fallible {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Runs a program that must succeed; answers its output.
async fn execute(command: &mut Command) -> Fallible<String> {
    let name = command.as_std().get_program().display().to_string();
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(PATIENCE, running).await?;
    let ended = ended.map_err(|e| format!("{name}: {e}"))?;
    let out = String::from_utf8_lossy(&ended.stdout).into_owned();
    let errors = String::from_utf8_lossy(&ended.stderr);
    let why = format!("{name}: {}: {out}{errors}", ended.status);
    require(ended.status.success(), why.trim())?;
    Ok(out)
}

async fn shell(script: &str) -> Fallible<String> {
    execute(Command::new("sh").args(["-ec", script])).await
}

/// Two faults need system calls that safe Rust does not have.
async fn compile(source: &str, to: &Path, flags: &[&str]) -> Fallible {
    let file = to.with_extension("c");
    fs::write(&file, source)?;
    execute(Command::new("cc").arg(file).args(flags).arg("-o").arg(to)).await?;
    Ok(())
}

/// Fields of JSON objects; what is missing is zero or empty.
trait Fields {
    fn int(&self, name: &str) -> i64;
    fn text(&self, name: &str) -> &str;
    fn list(&self, name: &str) -> &[Value];
}

impl Fields for Value {
    fn int(&self, name: &str) -> i64 {
        self[name].as_i64().unwrap_or(0)
    }

    fn text(&self, name: &str) -> &str {
        self[name].as_str().unwrap_or("")
    }

    fn list(&self, name: &str) -> &[Value] {
        self[name].as_array().map_or(&[], Vec::as_slice)
    }
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn quantile(sorted: &[i64], percent: usize) -> i64 {
    let place = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(place).copied().unwrap_or(0)
}
