//! Implements `punctual store`, which verifies the data directory of a stopped node.

mod verify_peer;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;

use crate::args::Connection;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_base::fault::Fault;
use punctual_node::DataDir;
use punctual_rocks::log::{RocksLog, read_status};
use punctual_rocks::{RocksResourceLimits, RocksStore};
use punctual_state::digest::compare::{REPLAY_BYTES_MAX, StateAndLog, compare};
use punctual_state::verify::{Inconsistency, VerifyReport, verify};
use punctual_store::StateStore;
use punctual_store::log::{LogStatus, LogStore};

/// Block cache size for verification. Everything is read only once, so a large cache would not help.
const CACHE_BYTES: usize = 64 << 20;
/// Memtable size. It is small, because verification writes nothing.
const MEMTABLE_BYTES: usize = 8 << 20;
/// Maximum number of differing rows to list. Further rows are only counted.
const DIFFERENCES_MAX: usize = 100;
const TOO_FAR_APART: &str = "cannot compare the two data directories: the log entries between their states were purged, or exceed 256 MiB. Compare them \
    sooner after the first node has stopped";

/// The subcommands of `punctual store`.
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Check a stopped node's data for corruption: no schedule or execution is stuck, counters match a recount, and the log continues where the state ends.
    Verify {
        /// The node's data directory.
        #[arg(long, value_name = "DIR", default_value = "./punctual-data")]
        data_dir: PathBuf,
        /// Also compare every row with another node, given as a stopped node's data directory or a running node's URL.
        #[arg(long, value_name = "DIR|URL")]
        peer: Option<PathBuf>,
    },
}

pub(crate) fn run(
    verb: &StoreCommand,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    let StoreCommand::Verify { data_dir, peer } = verb;
    let own = lock(data_dir, "--data-dir")?;
    let (mut report, log) = check(own.path()).map_err(failed)?;
    if let Some(peer) = peer {
        let index = match peer.to_str().filter(|text| text.contains("://")) {
            Some(url) => verify_peer::compare(own.path(), url, connection, &mut report)?,
            None => compare_stopped(own.path(), lock(peer, "--peer")?.path(), &mut report)
                .map_err(failed)?,
        };
        let index = index.ok_or_else(|| Failure::other(TOO_FAR_APART))?;
        output.note(&format!("compared with the peer at log index {index}"));
    }
    let replay = UnappliedEntries::of(log.as_ref(), report.applied);
    show(&report, &replay, output);
    Ok(match report.is_sound() && !replay.has_gap {
        true => Code::Ok,
        false => Code::Failed,
    })
}

fn lock(data_dir: &Path, flag: &str) -> Result<DataDir, Failure> {
    if !data_dir.join("state").is_dir() {
        return Err(Failure::usage(format!(
            "{}: not a Punctual data directory; pass a node's data_dir to {flag}",
            data_dir.display()
        )));
    }
    DataDir::lock(data_dir).map_err(|e| Failure::other(e.to_string()))
}

fn open(data_dir: &Path) -> Result<RocksStore, Fault> {
    RocksStore::open(
        data_dir,
        &RocksResourceLimits::new(CACHE_BYTES, MEMTABLE_BYTES),
    )
}

#[allow(clippy::needless_pass_by_value, reason = "the form that map_err takes")]
fn failed(fault: Fault) -> Failure {
    Failure::other(fault.to_string())
}

fn compare_stopped(
    own: &Path,
    peer: &Path,
    report: &mut VerifyReport,
) -> Result<Option<u64>, Fault> {
    let (store, log) = (open(peer)?, RocksLog::open(peer)?);
    compare_with(
        own,
        (store.snapshot(), &|from, end| {
            log.read(from, end, REPLAY_BYTES_MAX)
        }),
        report,
    )
}

/// Compares this node's state with a peer's, and reports each differing row as a problem.
fn compare_with(
    own: &Path,
    peer: StateAndLog<'_>,
    report: &mut VerifyReport,
) -> Result<Option<u64>, Fault> {
    let (store, log) = (open(own)?, RocksLog::open(own)?);
    compare(
        (store.snapshot(), &|from, end| {
            log.read(from, end, REPLAY_BYTES_MAX)
        }),
        peer,
        |family, key, how| {
            report.problem_count += 1;
            if report.problems.len() < DIFFERENCES_MAX {
                report.problems.push(Inconsistency {
                    object: format!("{} {}", family.name(), key.escape_ascii()),
                    what: how.to_owned(),
                });
            }
        },
    )
}

fn check(data_dir: &Path) -> Result<(VerifyReport, Option<LogStatus>), Fault> {
    let store = open(data_dir)?;
    let mut report = verify(store.snapshot().as_ref())?;
    // Report a damaged Raft log as one problem and continue, because the stored state may still be valid.
    let log = read_status(data_dir).unwrap_or_else(|fault| {
        report.problem_count += 1;
        report.problems.push(Inconsistency {
            object: "log".to_owned(),
            what: fault.to_string(),
        });
        None
    });
    Ok((report, log))
}

/// The Raft log entries that the stored state does not include yet. The state has no write-ahead log, so it can lag
/// behind after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnappliedEntries {
    /// The indexes of the first and last unapplied entries.
    entries: Option<(u64, u64)>,
    /// Whether some entries were purged from the log although the state does not include them.
    has_gap: bool,
}

impl UnappliedEntries {
    fn of(log: Option<&LogStatus>, applied: Option<u64>) -> Self {
        let next = applied.map_or(0, |applied| applied.saturating_add(1));
        let Some(log) = log else {
            return Self::default();
        };
        let purged = log.purged.map(|p| p.index);
        let last = log
            .last
            .map(|p| p.index)
            .filter(|last| Some(*last) > purged);
        Self {
            entries: last.filter(|last| *last >= next).map(|last| (next, last)),
            has_gap: purged.is_some_and(|purged| purged >= next),
        }
    }

    fn count(&self) -> u64 {
        self.entries.map_or(0, |(first, last)| last - first + 1)
    }
}

pub(crate) fn show(report: &VerifyReport, replay: &UnappliedEntries, output: &Output) {
    if output.is_json() {
        let problems: Vec<_> = report
            .problems
            .iter()
            .map(|p| json!({"object": p.object, "what": p.what}))
            .collect();
        output.json(&json!({
            "sound": report.is_sound() && !replay.has_gap,
            "applied_index": report.applied_index,
            "entries_to_replay": replay.count(),
            "log_begins_after_gap": replay.has_gap,
            "checked": report.checked,
            "problem_count": report.problem_count,
            "problems": problems,
        }));
        return;
    }
    let rows: Vec<Vec<String>> = report
        .checked
        .iter()
        .map(|(what, n)| vec![(*what).to_owned(), n.to_string()])
        .collect();
    output.table(&["ROWS", "CHECKED"], &rows);
    for problem in &report.problems {
        output.line(&format!("{}: {}", problem.object, problem.what));
    }
    let listed = report.problems.len() as u64;
    if report.problem_count > listed {
        output.line(&format!("and {} more", report.problem_count - listed));
    }
    if replay.has_gap {
        output.line(&format!(
            "the Raft log has a gap: the stored state ends at entry {}, but the log starts later; the node needs a snapshot from another node",
            report.applied_index
        ));
    }
    let is_ok = report.is_sound() && !replay.has_gap;
    let verdict = if is_ok { "ok" } else { "failed" };
    output.line(&format!(
        "{verdict} at index {}: {} problems",
        report.applied_index, report.problem_count
    ));
    if let Some((first, last)) = replay.entries {
        output.line(&format!(
            "the last {} Raft log entries ({first} to {last}) were not checked, because they have not been applied yet; the node applies the committed ones when it starts",
            replay.count()
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_store::log::Position;

    fn log(purged: Option<u64>, last: Option<u64>) -> LogStatus {
        let at = |index| Position {
            term: 1,
            leader: 1,
            index,
        };
        LogStatus {
            vote: None,
            purged: purged.map(at),
            last: last.map(at),
        }
    }

    #[test]
    fn unapplied_log_entries_are_counted() {
        let of = |purged, last, applied| {
            let replay = UnappliedEntries::of(Some(&log(purged, last)), applied);
            (replay.count(), replay.has_gap)
        };
        assert_eq!(of(None, None, None), (0, false));
        assert_eq!(of(None, Some(36), None), (37, false));
        assert_eq!(of(None, Some(36), Some(36)), (0, false));
        assert_eq!(of(Some(10), Some(36), Some(30)), (6, false));
        // The stored state may include entries beyond the end of the Raft log.
        assert_eq!(of(Some(10), Some(36), Some(40)), (0, false));
        // After a snapshot is installed, all earlier entries are purged, and no later ones exist.
        assert_eq!(of(Some(36), Some(36), Some(36)), (0, false));
        assert_eq!(of(Some(20), Some(36), Some(10)), (26, true));
        assert_eq!(
            UnappliedEntries::of(None, None),
            UnappliedEntries::default()
        );
    }
}
