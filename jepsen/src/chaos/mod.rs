//! Implements `scripts/chaos`, which injects faults into a cluster while clients use it, and then checks the recorded
//! history. As in Jepsen, a fault injector is called a *nemesis*. A run is one single-threaded process.
//!
//! ```text
//! workloads ─► client ─► cluster ◄─ nodes, network ◄─ nemesis
//!                 └────────► history ◄──────────────────┘
//!                               └─► check ─► report, results file
//! ```
//!
//! Invariants:
//! 1. The verdict depends only on the run's files.
//! 2. Without `--timing`, the verdict does not depend on the machine's speed: waits last up to two minutes.
//! 3. Faults affect only processes, namespaces and files that the run created.
//! 4. An error in the harness makes the verdict unknown, never valid.

pub mod check;
mod client;
pub mod deployed;
mod edn_export;
pub mod full;
mod history;
pub mod join;
pub mod nemesis;
pub mod network;
mod nodes;
mod reorder;
mod report;
pub mod run;
pub mod seeded_rng;
pub mod soak;
pub mod workloads;

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;
use tokio::time::Instant;

/// A result with a boxed error. The harness only displays errors, and never inspects them.
pub type ChaosResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Time after which a cluster without faults counts as stuck, even on a slow machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

async fn sleep_ms(ms: i64) {
    tokio::time::sleep(Duration::from_millis(ms.try_into().unwrap_or(0))).await;
}

/// Retries `step` until it succeeds. After [`WAIT_TIMEOUT`], returns an error that includes `what` and the last
/// failure.
async fn wait_for<T>(what: &str, mut step: impl AsyncFnMut() -> ChaosResult<T>) -> ChaosResult<T> {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        match step().await {
            Ok(value) => return Ok(value),
            Err(last) if Instant::now() > end => {
                return Err(format!("not within {WAIT_TIMEOUT:?}: {what}: {last}").into());
            }
            Err(_) => sleep_ms(300).await,
        }
    }
}

fn require(holds: bool, otherwise: &str) -> ChaosResult {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Runs a program that must succeed, and returns its standard output.
async fn execute(command: &mut Command) -> ChaosResult<String> {
    let name = command.as_std().get_program().display().to_string();
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(WAIT_TIMEOUT, running).await?;
    let ended = ended.map_err(|e| format!("{name}: {e}"))?;
    let out = String::from_utf8_lossy(&ended.stdout).into_owned();
    let errors = String::from_utf8_lossy(&ended.stderr);
    let why = format!("{name}: {}: {out}{errors}", ended.status);
    require(ended.status.success(), why.trim())?;
    Ok(out)
}

async fn shell(script: &str) -> ChaosResult<String> {
    execute(Command::new("sh").args(["-ec", script])).await
}

/// Compiles a C helper. Some faults need system calls that are not available in safe Rust.
async fn compile(source: &str, to: &Path, flags: &[&str]) -> ChaosResult {
    let file = to.with_extension("c");
    fs::write(&file, source)?;
    execute(Command::new("cc").arg(file).args(flags).arg("-o").arg(to)).await?;
    Ok(())
}

/// Reads fields of a JSON object. A missing field reads as zero or empty.
trait JsonFields {
    fn int(&self, name: &str) -> i64;
    fn text(&self, name: &str) -> &str;
    fn list(&self, name: &str) -> &[Value];
}

impl JsonFields for Value {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_of_the_extension_guide_is_in_the_file_linked_before_it() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals");
        let page = fs::read_to_string(folder.join("extending-chaos.md")).unwrap();
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let parts: Vec<_> = page.split("```").collect();
        let mut examples = 0;
        for [prose, block] in parts.as_chunks().0 {
            let (language, code) = block.split_once('\n').unwrap();
            if language != "sh" {
                let link = prose.rsplit("](").next().unwrap();
                let file = link.split_once(')').unwrap().0;
                let source = fs::read_to_string(folder.join(file)).unwrap();
                assert!(words(&source).contains(&words(code)), "{file}: {code}");
                examples += 1;
            }
        }
        assert!(examples >= 3);
    }
}
