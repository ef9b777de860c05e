//! Verifies batches and their members, chained schedules, and hosts.

use super::{StateVerifier, row_name};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::batch::{BatchTask, Counts, FollowUps, JobBatch, Member};
use punctual_model::chain::Join;
use punctual_model::due::{DueEntry, DueKey, DueKind};
use punctual_model::execution::Execution;
use punctual_model::host::Host;
use punctual_model::schedule::Schedule;
use punctual_store::{Family, keys};

/// The first key byte of each kind of row for batches, chained runs and hosts in the `live` column family.
pub(super) const TAGS: [u8; 6] = [
    keys::BATCH,
    keys::BLOCKED_BATCH,
    keys::MEMBER,
    keys::FOLLOW_UPS,
    keys::JOIN,
    keys::HOST,
];

impl StateVerifier<'_> {
    /// Verifies a row whose key begins with one of [`TAGS`].
    pub(super) fn group_row(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        let name = || row_name(Family::Live, key);
        let Some((&tag, rest)) = key.split_first() else {
            return Ok(());
        };
        match tag {
            keys::BATCH => match self.decode(Family::Live, key, bytes)? {
                Some(batch) => self.batch(&batch),
                None => Ok(()),
            },
            keys::JOIN => {
                self.count("joins");
                let Some(join) = self.decode::<Join>(Family::Live, key, bytes)? else {
                    return Ok(());
                };
                let id = join.run.join_name(&join.schedule);
                if !self.is_armed(join.tenant, DueKind::Join, &id, join.due_key)? {
                    self.problem(
                        name,
                        "the chained run has no timer, so it would wait for ever",
                    );
                }
                Ok(())
            }
            keys::HOST => {
                self.count("hosts");
                let host: Option<Host> = self.decode(Family::Live, key, bytes)?;
                if host
                    .and_then(|host| host.tenant)
                    .is_some_and(|no| !self.memory.tenants.contains_key(&no))
                {
                    self.problem(name, "the host's tenant does not exist");
                }
                Ok(())
            }
            _ => {
                // The batch's id follows the tenant. In a member's key, a zero byte ends the id.
                let end = rest.iter().skip(4).position(|byte| *byte == 0);
                let owner = end.and_then(|end| rest.get(..4 + end)).unwrap_or(rest);
                if self
                    .view
                    .get(Family::Live, &[&[keys::BATCH], owner].concat())?
                    .is_none()
                {
                    self.problem(name, "the row belongs to no batch");
                }
                Ok(())
            }
        }
    }

    fn is_armed(
        &self,
        tenant: TenantNo,
        kind: DueKind,
        id: &str,
        key: Option<DueKey>,
    ) -> Result<bool, Fault> {
        let id = id.to_owned();
        key.map_or(Ok(false), |key| {
            self.has_due(&DueEntry {
                key,
                tenant,
                kind,
                id,
            })
        })
    }

    fn batch(&mut self, batch: &JobBatch) -> Result<(), Fault> {
        self.count("batches");
        let (tenant, id) = (batch.tenant, &batch.id);
        let name = || format!("batch {}/{id}", tenant.0);
        self.usage.entry(tenant).or_default().batches += u64::from(batch.ended_at.is_none());
        if self.is_armed(tenant, DueKind::Batch, id.as_str(), batch.due_key)?
            != batch.next_step().is_some()
        {
            self.problem(name, "the batch's due index entry does not match its state");
        }
        let index = self
            .view
            .get(Family::Live, &keys::blocked_batch(tenant, id))?;
        if index.is_some() != batch.blocked_since.is_some() {
            self.problem(
                name,
                "the index of blocked batches does not match the batch's state",
            );
        }
        let follow_ups: Option<FollowUps> =
            self.read(Family::Live, &keys::follow_ups(tenant, id))?;
        if follow_ups.map_or(0, |row| row.items.len()) != batch.follow_ups.len() {
            self.problem(name, "the batch's follow-ups are missing");
        }
        if batch.has_task(BatchTask::Remove) {
            return Ok(());
        }
        let mut found = Counts::default();
        self.each_with(
            Family::Live,
            &keys::member(tenant, id, ""),
            |check, key, bytes| {
                let Some(member) = check.decode::<Member>(Family::Live, key, bytes)? else {
                    return Ok(());
                };
                *found.of(&member) += 1;
                if let Some(open) = member.execution.filter(|_| member.end.is_none())
                    && check
                        .view
                        .get(Family::Live, &keys::execution(tenant, &open))?
                        .is_none()
                {
                    check.problem(
                        name,
                        format!("the batch waits for {open}, which is not open"),
                    );
                }
                Ok(())
            },
        )?;
        if found != batch.counts {
            self.problem(name, format!("stored {:?}, found {found:?}", batch.counts));
        }
        Ok(())
    }

    /// Checks that a run on every host has a batch that will end it.
    pub(super) fn has_batch(&mut self, run: &Execution) -> Result<(), Fault> {
        let batch: Option<JobBatch> = self.read(Family::Live, &keys::batch(run.tenant, &run.id))?;
        if batch.is_none_or(|batch| batch.ended_at.is_some()) {
            let name = || format!("execution {}/{}", run.tenant.0, run.id);
            self.problem(
                name,
                "the execution should run on each host, but has no open batch",
            );
        }
        Ok(())
    }

    /// Whether `entry` is the current timer of the batch or chained run that it names.
    pub(super) fn group_wants(&mut self, entry: &DueEntry) -> Result<bool, Fault> {
        let key = |tag| [&keys::of_tenant(tag, entry.tenant), entry.id.as_bytes()].concat();
        let own = match entry.kind {
            DueKind::Batch => self
                .read::<JobBatch>(Family::Live, &key(keys::BATCH))?
                .and_then(|row| row.due_key),
            _ => self
                .read::<Join>(Family::Live, &key(keys::JOIN))?
                .and_then(|row| row.due_key),
        };
        Ok(own == Some(entry.key))
    }

    /// Checks that a chained schedule appears in each parent's list of the schedules that run after it.
    pub(super) fn is_listed_as_follower(&mut self, schedule: &Schedule) {
        let (tenant, id) = (schedule.tenant, &schedule.id);
        for parent in schedule
            .spec
            .rule
            .parents()
            .into_iter()
            .flat_map(|(all, _)| all)
        {
            if !self.memory.followers_of(tenant, parent).contains(id) {
                let name = || format!("schedule {}/{id}", tenant.0);
                self.problem(
                    name,
                    format!("the schedule runs after {parent}, but is missing from that schedule's list of children"),
                );
            }
        }
    }

    /// Checks that each schedule listed as running after a parent has that parent in its rule.
    pub(super) fn followers(&mut self) -> Result<(), Fault> {
        let memory = self.memory;
        for row in memory.followers.values() {
            for id in &row.schedules {
                let found: Option<Schedule> =
                    self.read(Family::Live, &keys::schedule(row.tenant, id))?;
                let parents = found.as_ref().and_then(|found| found.spec.rule.parents());
                if parents.is_none_or(|(all, _)| !all.contains(&row.parent)) {
                    let name = || format!("followers of {}/{}", row.tenant.0, row.parent);
                    self.problem(name, format!("{id} is recorded as a child of this schedule, but does not name it as a parent"));
                }
            }
        }
        Ok(())
    }
}
