//! Checks the consistency of a whole stored state, for `store verify` and for tests. It reads only through a [`View`],
//! in pages. It keeps a [`MemoryState`], a recount of similar size, and the first [`PROBLEMS_MAX`] problems in memory.
//!
//! Invariants checked:
//! 1. Each active schedule with a future occurrence has exactly one timer for it. Timed pauses and completed schedules
//!    have timers too, and every timer has an owner.
//! 2. Each open execution has a live lease, one entry in a ready queue or a concurrency key's waiting list, or one
//!    timer. Start deadlines match their timers.
//! 3. Every lease, queue entry, payload, unique key, id pointer and earlier definition has an owner.
//! 4. Counters equal a recount. Schedules and their open executions refer to each other.
//! 5. No live entry is below its deletion cutoff (watermark), and no cutoff is in the future.
//! 6. The audit log matches its hash chain.
//! 7. Only the first member of a sequence can run. The others have no timer, and wait in the order of their positions.

mod batches_and_chains;
mod channels;
mod control;
mod executions;
mod index;
mod labels;
mod logs;
mod problems;
mod records;
mod schedules;
mod sequences;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::memory::{MemoryState, read};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::due::{DueEntry, Level};
use punctual_model::queue::LineCounts;
use punctual_model::retention::RetentionClass;
use punctual_model::tenant::TenantUsage;
use punctual_store::value::{self, StoredRow};
use punctual_store::{Direction, Family, KeyRange, View, due_keys, keys};

/// Maximum number of problems that a report lists. Further problems are only counted.
pub const PROBLEMS_MAX: usize = 200;
/// Rows read at a time.
const PAGE_ROWS: usize = 500;
/// Bytes after which a page ends early.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// One violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inconsistency {
    /// The affected object's kind and name, such as `schedule 1/daily`.
    pub object: String,
    /// A description of the problem.
    pub what: String,
}

/// The result of verifying a state: the rows checked and the problems found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// Index of the last applied entry; 0 for an empty state.
    pub applied_index: u64,
    /// The same as `applied_index`, but `None` instead of 0 for an empty state.
    pub applied: Option<u64>,
    /// Number of rows checked, by kind.
    pub checked: BTreeMap<&'static str, u64>,
    /// The first [`PROBLEMS_MAX`] problems, in the order in which they were found.
    pub problems: Vec<Inconsistency>,
    /// Total number of problems, including those not listed.
    pub problem_count: u64,
}

impl VerifyReport {
    /// Whether no problem was found.
    #[must_use]
    pub const fn is_sound(&self) -> bool {
        self.problem_count == 0
    }
}

/// Checks everything in `view`. It may take minutes on a large store and blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] when the store cannot be read; [`Fault::UnknownFormat`] for data of a newer build. Rows that do
/// not decode are problems, except for those that every node must load at start.
pub fn verify(view: &dyn View) -> Result<VerifyReport, Fault> {
    let memory = MemoryState::load(view)?;
    let mut check = StateVerifier {
        view,
        memory: &memory,
        report: VerifyReport::default(),
        counts: BTreeMap::new(),
        usage: BTreeMap::new(),
        calendar_use: BTreeMap::new(),
        parked: BTreeMap::new(),
        dead_groups: BTreeMap::new(),
        group_counts: BTreeMap::new(),
    };
    check.report.applied = memory.applied.position.map(|p| p.index);
    check.report.applied_index = check.report.applied.unwrap_or(0);
    check.watermarks();
    check.live()?;
    check.recount_groups();
    check.calendars()?;
    check.channels()?;
    check.followers()?;
    check.queue_entries()?;
    check.due_index()?;
    check.bodies()?;
    check.logs()?;
    check.keys()?;
    check.history()?;
    check.audit_chain();
    check.recount();
    Ok(check.report)
}

/// A key with its value.
type Row = (Vec<u8>, Vec<u8>);

/// The state of a verification in progress: the report and the recounts so far.
struct StateVerifier<'a> {
    view: &'a dyn View,
    memory: &'a MemoryState,
    report: VerifyReport,
    counts: BTreeMap<(QueueNo, TenantNo), LineCounts>,
    usage: BTreeMap<TenantNo, TenantUsage>,
    calendar_use: BTreeMap<(TenantNo, String), u64>,
    parked: BTreeMap<(TenantNo, String), u64>,
    /// For each dead letter group's key, the number of dead letters found minus the stored count.
    dead_groups: BTreeMap<Vec<u8>, i64>,
    /// For each schedule group and queue, the number of schedules found minus the stored count. The map's key is the
    /// key of the row that stores the count.
    group_counts: BTreeMap<Vec<u8>, i128>,
}

impl StateVerifier<'_> {
    fn problem(&mut self, object: impl FnOnce() -> String, what: impl Into<String>) {
        self.report.problem_count += 1;
        if self.report.problems.len() < PROBLEMS_MAX {
            self.report.problems.push(Inconsistency {
                object: object(),
                what: what.into(),
            });
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.report.checked.entry(what).or_default() += 1;
    }

    fn read<T: StoredRow>(&mut self, family: Family, key: &[u8]) -> Result<Option<T>, Fault> {
        match read(self.view, family, key) {
            Err(Fault::Corrupt(why)) => {
                self.problem(|| row_name(family, key), why);
                Ok(None)
            }
            other => other,
        }
    }

    fn decode<T: StoredRow>(
        &mut self,
        family: Family,
        key: &[u8],
        bytes: &[u8],
    ) -> Result<Option<T>, Fault> {
        match value::decode(bytes) {
            Ok(row) => Ok(Some(row)),
            Err(Fault::Corrupt(why)) => {
                self.problem(|| row_name(family, key), why);
                Ok(None)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Calls `visit` for every row of a column family. Rows are fetched in pages, so that `visit` can read the store
    /// too.
    fn each(
        &mut self,
        family: Family,
        visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.each_with(family, &[], visit)
    }

    /// As [`Self::each`], for the keys that begin with `prefix`.
    fn each_with(
        &mut self,
        family: Family,
        prefix: &[u8],
        mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut range = KeyRange::prefix(prefix);
        loop {
            let page = self.page(family, &range)?;
            let Some((last, _)) = page.last() else {
                return Ok(());
            };
            range.from = [last.as_slice(), &[0]].concat();
            for (key, bytes) in &page {
                visit(self, key, bytes)?;
            }
        }
    }

    fn page(&self, family: Family, range: &KeyRange) -> Result<Vec<Row>, Fault> {
        let mut page = Vec::new();
        let mut bytes = 0;
        let view = self.view;
        view.scan(family, range, Direction::Forward, &mut |key, row| {
            bytes += key.len() + row.len();
            page.push((key.to_vec(), row.to_vec()));
            if page.len() >= PAGE_ROWS || bytes >= PAGE_BYTES {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    /// Whether the timer `entry` is stored, and is not before the cutoff below which timers count as deleted.
    fn has_due(&self, entry: &DueEntry) -> Result<bool, Fault> {
        let from = self.memory.cluster.due_from.get(entry.key.level.index());
        let above = from.is_none_or(|from| entry.key.at >= *from);
        let there = self
            .view
            .get(due_keys::family(entry.key.level), &due_keys::encode(entry))?;
        Ok(above && there.is_some())
    }

    fn watermarks(&mut self) {
        let now = self.memory.applied.now;
        let cluster = &self.memory.cluster;
        for (level, from) in Level::ALL.into_iter().zip(cluster.due_from) {
            if from > now {
                let name = || format!("start position of the {level:?} timer index");
                self.problem(
                    name,
                    format!("timers are marked as handled up to {from}, which is later than the cluster's current time, {now}"),
                );
            }
        }
        for class in RetentionClass::all() {
            let from = cluster.history_from.get(usize::from(class.0)).copied();
            if from.is_some_and(|from| from > class.first_kept(now)) {
                let name = || format!("pruning position of retention class {}", class.0);
                self.problem(
                    name,
                    "history is marked as expired although it is still within its retention period",
                );
            }
        }
        if cluster.idempotency_from > keys::idempotency_bucket(now) {
            let name = || "pruning position of the idempotency keys".to_owned();
            self.problem(
                name,
                "keys are marked as expired up to a time that is later than the cluster's current time",
            );
        }
    }

    /// Compares the stored counters with the recount.
    fn recount(&mut self) {
        for (key, more) in std::mem::take(&mut self.dead_groups) {
            if more != 0 {
                let what = format!("the group has {more} more dead letters than its counter says");
                self.problem(|| row_name(Family::History, &key), what);
            }
        }
        let memory = self.memory;
        let none = LineCounts::default();
        let pairs: Vec<_> = memory
            .counts
            .keys()
            .chain(self.counts.keys())
            .copied()
            .collect();
        for pair in pairs {
            let kept = memory.counts.get(&pair).unwrap_or(&none);
            let found = *self.counts.entry(pair).or_default();
            if *kept != found {
                let name = || format!("counts of queue {} tenant {}", pair.0.0, pair.1.0);
                self.problem(
                    name,
                    format!("the stored counters are {kept:?}, but a recount gives {found:?}"),
                );
                self.counts.insert(pair, *kept);
            }
        }
        let tenants: Vec<_> = memory
            .usage
            .keys()
            .chain(self.usage.keys())
            .copied()
            .collect();
        for tenant in tenants {
            let kept = memory
                .usage
                .get(&tenant)
                .map(TenantUsage::without_hours)
                .unwrap_or_default();
            let found = self.usage.entry(tenant).or_default().clone();
            if kept != found {
                let name = || format!("usage of tenant {}", tenant.0);
                self.problem(
                    name,
                    format!("the stored counters are {kept:?}, but a recount gives {found:?}"),
                );
                self.usage.insert(tenant, kept);
            }
        }
        let names: Vec<_> = memory
            .keys
            .keys()
            .chain(self.parked.keys())
            .cloned()
            .collect();
        for name in names {
            let kept = memory.keys.get(&name).map_or(0, |row| row.parked);
            let found = self.parked.get(&name).copied().unwrap_or(0);
            if kept != found {
                let object = || format!("concurrency key {}/{}", name.0.0, name.1);
                self.problem(object, format!("the stored counter says that {kept} executions wait for the key, but a recount gives {found}"));
                self.parked.insert(name, kept);
            }
        }
    }
}

/// Names a row by its hexadecimal key and column family.
fn row_name(family: Family, key: &[u8]) -> String {
    let text: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("row {text} of {}", family.name())
}

#[cfg(test)]
mod tests;
