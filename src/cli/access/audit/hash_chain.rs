//! Implements `punctual audit verify` and `punctual audit export`.
//!
//! Invariant: verification recomputes every hash locally, so it trusts neither a node nor an exported file.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use crate::args::Connection;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_client::Client;
use punctual_model::history::{Actor, AuditRecord, ChainPoint};
use punctual_state::audit::{extend_chain, hex};
use punctual_state::verify::PROBLEMS_MAX;
use punctual_wire::{AuditLink, LinkedRecord};

/// The arguments of `punctual audit verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Check a file written by `audit export` instead of a server.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The head hash printed by an earlier `audit verify`. The check fails if the hash chain no longer contains it.
    #[arg(long, value_name = "HASH")]
    expect: Option<String>,
}

/// The result of verifying one copy of the audit log.
#[derive(Default, Serialize)]
struct Report {
    source: String,
    links: u64,
    records: usize,
    /// Number of audit records that were written before the hash chain began.
    unchained: usize,
    head: Option<String>,
    /// The problems found, up to [`PROBLEMS_MAX`].
    problems: Vec<String>,
    /// The hash from `--expect`, until it is found in the chain.
    #[serde(skip)]
    expected: Option<String>,
    /// The Raft log index from which every audit record must be in the hash chain. `last_unchained` is the highest
    /// index of a record that is not in the chain.
    #[serde(skip)]
    chained_from: Option<u64>,
    #[serde(skip)]
    last_unchained: Option<u64>,
}

impl Report {
    fn problem(&mut self, what: String) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(what);
        }
    }

    fn take(&mut self, item: &AuditLink) {
        let mut problem = item.problem.clone();
        self.records += item.records.len();
        if let Some(number) = item.link {
            if self.head.is_some() && self.head != item.previous {
                problem.get_or_insert(format!(
                    "hash chain entry {number} does not refer to the entry before it"
                ));
            } else if item.hash.is_none() || hash_of(item) != item.hash {
                problem.get_or_insert(format!(
                    "the contents of hash chain entry {number} do not match its hash"
                ));
            }
            self.links += 1;
            self.head.clone_from(&item.hash);
            self.chained_from
                .get_or_insert(if number == 1 { item.log_index } else { 0 });
            if self.expected == item.hash || self.expected == item.previous {
                self.expected = None;
            }
        } else if problem.is_none() {
            self.unchained += item.records.len();
            self.last_unchained = self.last_unchained.max(Some(item.log_index));
        }
        if let Some(what) = problem {
            let about = item
                .records
                .first()
                .map(|r| format!(" ({} {}, {})", r.action, r.target, r.at));
            self.problem(format!(
                "log index {}{}: {what}",
                item.log_index,
                about.unwrap_or_default()
            ));
        }
    }

    fn read(&mut self, path: &Path) -> std::io::Result<()> {
        for line in punctual_base::text::lines(File::open(path)?)? {
            let (number, line) = line?;
            match serde_json::from_str(&line) {
                Ok(item) => self.take(&item),
                Err(_) => self.problem(format!(
                    "line {number} is not a valid line of an audit export"
                )),
            }
        }
        Ok(())
    }

    /// Prints the report, and returns whether this copy of the audit log is intact.
    fn finish(mut self, output: &Output) -> bool {
        if let Some((index, _)) = self
            .last_unchained
            .zip(self.chained_from)
            .filter(|(last, from)| last >= from)
        {
            self.problem(format!(
                "log index {index}: a record is missing from the hash chain"
            ));
        }
        if let Some(hash) = self.expected.take() {
            self.problem(format!(
                "no entry has the hash {hash}: the audit log's hash chain has been rewritten, truncated or pruned"
            ));
        }
        let is_intact = self.problems.is_empty();
        if output.is_json() {
            output.json(&self);
            return is_intact;
        }
        let verdict = if is_intact { "intact" } else { "BROKEN" };
        let head = self.head.as_deref().unwrap_or("none");
        output.line(&format!(
            "{}: {verdict}; {} records, {} links, head {head}",
            self.source, self.records, self.links
        ));
        if self.unchained > 0 {
            output.line(&format!(
                "  {} records are older than the hash chain and are not protected by it",
                self.unchained
            ));
        }
        for problem in &self.problems {
            output.line(&format!("  {problem}"));
        }
        is_intact
    }
}

fn hash_of(item: &AuditLink) -> Option<String> {
    let mut before = ChainPoint {
        number: item.link?.checked_sub(1)?,
        ..ChainPoint::default()
    };
    for (place, byte) in before.hash.iter_mut().enumerate() {
        let digits = item.previous.as_ref()?.get(2 * place..2 * place + 2)?;
        *byte = u8::from_str_radix(digits, 16).ok()?;
    }
    let record = |said: LinkedRecord| AuditRecord {
        detail: None,
        at: said.at.0,
        actor: Actor::Named(said.actor),
        reason: said.reason,
        request_id: said.request_id,
        action: said.action,
        target: said.target,
    };
    let records: Vec<_> = item.records.iter().cloned().map(record).collect();
    Some(hex(&extend_chain(before, item.log_index, &records).hash))
}

async fn walk(client: &Client, mut take: impl FnMut(&AuditLink)) -> Result<(), Failure> {
    let mut cursor = None::<String>;
    loop {
        let page = client
            .list_audit_chain(Some(1_000), cursor.as_deref())
            .await?
            .value;
        page.items.iter().for_each(&mut take);
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

pub(super) async fn verify(
    verify: &VerifyArgs,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    let report = |source| Report {
        source,
        expected: verify.expect.clone(),
        ..Report::default()
    };
    let mut is_intact = true;
    if let Some(path) = &verify.file {
        let mut report = report(path.display().to_string());
        let unreadable = |why| Failure::usage(format!("{} cannot be read: {why}", path.display()));
        report.read(path).map_err(unreadable)?;
        is_intact = report.finish(output);
    } else {
        let mut failure = None;
        for server in connection.server.split(',').map(str::trim) {
            let node = Connection {
                server: server.to_owned(),
                ..connection.clone()
            };
            let mut report = report(server.to_owned());
            let walked = walk(&node.client()?, |item| report.take(item)).await;
            match walked {
                Ok(()) => is_intact &= report.finish(output),
                Err(why) => {
                    let cause = why.lines().into_iter().next().unwrap_or_default();
                    output.note(&format!("{server}: not checked; {cause}"));
                    failure.get_or_insert(why);
                }
            }
        }
        // A broken chain matters more than a node that could not be checked.
        if let Some(failure) = failure.filter(|_| is_intact) {
            return Err(failure);
        }
    }
    Ok(if is_intact { Code::Ok } else { Code::Failed })
}

pub(super) async fn export(client: &Client, output: &Output) -> Result<Code, Failure> {
    let mut is_broken = false;
    let print = |item: &AuditLink| {
        is_broken |= item.problem.is_some();
        output.json(item);
    };
    walk(client, print).await?;
    match (is_broken, output.is_closed()) {
        (true, _) => Err(Failure::other(
            "the audit log's hash chain is broken; for details, run `punctual audit verify`",
        )),
        (_, true) => Err(Failure::other(
            "the audit log export is incomplete, because writing the output failed",
        )),
        _ => Ok(Code::Ok),
    }
}
