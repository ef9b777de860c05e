//! Finds the schedules whose calendars or time zone data changed, and recomputes their next occurrences.
//!
//! Invariants:
//! 1. The progress of a scan is not replicated. Each schedule's `basis` revision shows whether it is up to date, so a
//!    new leader scans again but writes only the remaining schedules.
//! 2. A change is marked as complete only after a full scan that skipped no schedule.

use std::sync::Arc;

use crate::rule_compiler::RuleCompiler;
use punctual_base::fault::Fault;
use punctual_base::ids::{Revision, TenantId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_calendar::planner;
use punctual_model::calendars::CalendarData;
use punctual_model::command::schedules::Replan;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_state::memory::MemoryState;
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_state::replica::Replica;

/// Number of schedules read per page. A step also ends once it has recomputed this many. Small, because applying a step
/// delays other work.
const PAGE: usize = 40;
/// Maximum number of pages read in one step.
const PAGES: usize = 25;

/// One scan of the schedules that a calendar or time zone change may affect.
#[derive(Debug)]
pub struct ReplanPass {
    /// Revision of the latest calendar or time zone change when this scan began.
    pub(crate) upto: Revision,
    /// Tenants still to scan. The last one is being scanned now.
    pub(crate) tenants: Vec<(TenantNo, TenantId)>,
    after: Option<Vec<u8>>,
    /// Whether the scan has updated every affected schedule so far, without skipping any.
    pub(crate) is_whole: bool,
}

impl ReplanPass {
    /// Starts a scan for schedules that a calendar or time zone change affects. Returns `None` if all schedules are up
    /// to date, or if a clock correction must be processed first.
    pub(crate) fn begin(memory: &MemoryState) -> Option<Self> {
        let (upto, done) = (memory.cluster.replan_to, memory.cluster.replanned);
        if upto <= done || memory.cluster.retiming {
            return None;
        }
        let calendars = &memory.calendar_data;
        let is_concerned = |tenant| {
            let mut latest = calendars
                .of_tenant(tenant)
                .filter_map(|row| row.versions.first());
            latest.any(|v| v.revision > done)
                || calendars.zones.active.iter().any(|v| v.revision > done)
        };
        let tenants = memory.tenants.iter().filter(|(no, _)| is_concerned(**no));
        let tenants = tenants.map(|(no, row)| (*no, row.id.clone())).collect();
        Some(Self {
            upto,
            tenants,
            after: None,
            is_whole: true,
        })
    }

    /// Recomputes the next occurrences of the next few affected schedules. Blocks on the disk.
    pub(crate) fn step(
        &mut self,
        replica: &Replica,
        compiler: &RuleCompiler,
        now: Timestamp,
    ) -> Result<Vec<Replan>, Fault> {
        let listing = ListReader::of(replica);
        let calendars = Arc::clone(&replica.memory().calendar_data);
        let size = PageLimits {
            examined: PAGE,
            ..PageLimits::of(PAGE)
        };
        let is_outdated = |row: &Schedule, status: &ScheduleStatus| {
            calendars.basis(row.tenant, &row.spec.rule) > status.basis
        };
        let mut items = Vec::new();
        for _ in 0..PAGES {
            let Some((no, tenant)) = self.tenants.last().filter(|_| items.len() < PAGE) else {
                break;
            };
            let page = listing.schedules(*no, "", self.after.as_deref(), size, is_outdated)?;
            for (row, status) in &page.items {
                match replan(compiler, &calendars, tenant, row, status, now) {
                    Ok(Some(item)) => items.push(item),
                    Ok(None) => self.is_whole = false,
                    Err(why) => {
                        tracing::error!(%tenant, schedule = %row.id, "cannot compute the schedule's next times: {why}")
                    }
                }
            }
            self.after = page.next;
            if self.after.is_none() {
                self.tenants.pop();
            }
        }
        Ok(items)
    }
}

/// Recomputes a schedule's next occurrence after a calendar or time zone change. Returns `None` if that is not needed,
/// or if an occurrence from before the change must fire first.
pub(crate) fn replan(
    compiler: &RuleCompiler,
    calendars: &CalendarData,
    tenant: &TenantId,
    row: &Schedule,
    status: &ScheduleStatus,
    now: Timestamp,
) -> Result<Option<Replan>, String> {
    let changed = calendars.outdated_at(row.tenant, &row.spec.rule, status.basis);
    // Subtract the clock correction offset, to convert log timestamps to the time that rules use.
    let changed = changed
        .filter(|at| *at <= now)
        .map(|at| at.shifted(-status.offset));
    let now = now.shifted(-status.offset);
    let Some(changed) = changed.filter(|at| status.next.is_none_or(|next| next.due_at > *at))
    else {
        return Ok(None);
    };
    let basis = calendars.basis(row.tenant, &row.spec.rule);
    let former = compiler.stored(calendars, tenant, row, status.basis)?;
    let new = compiler.stored(calendars, tenant, row, basis)?;
    // A paused schedule is planned when it resumes. An `after_end` rule checks for excluded dates when it is due.
    let keeps_plan = matches!(status.state, ScheduleState::Paused(_)) || new.after_end().is_some();
    let decision = (!keeps_plan).then(|| planner::plan_change(status, &former, &new, changed, now));
    Ok(Some(Replan {
        tenant: row.tenant,
        id: row.id.clone(),
        seen: planner::seen(row, status),
        revision: row.revision,
        basis,
        plan: decision.as_ref().map(|decision| decision.plan),
        steps: decision.map(|decision| decision.steps).unwrap_or_default(),
    }))
}
