//! Lists schedule groups, and the schedules inside or outside them, without reading the tenant's other schedules.

use std::ops::ControlFlow;

use super::page::{PageBuilder, SizedItem};
use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader, NAMED_CHUNK, PageLimits, named_prefix};
use punctual_base::fault::Fault;
use punctual_base::ids::{Kind, QueueNo, ScheduleId, TenantNo};
use punctual_model::schedule::{GroupCount, Schedule, ScheduleStatus};
use punctual_store::{Direction, Family, KeyRange, keys, value};

type ScheduleRows = (Schedule, ScheduleStatus);

/// The part of a tenant's schedules that a list reads.
#[derive(Clone, Copy, Debug)]
pub enum ScheduleScope<'a> {
    All,
    Group(&'a Kind),
    Ungrouped,
    /// The schedule with this key in the given group. If the group is `None`, the schedules with this key in all
    /// groups.
    Key(Option<&'a Kind>, &'a str),
}

/// A schedule group, with the number of its schedules in each queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub name: Kind,
    pub counts: Vec<(QueueNo, u64)>,
}

impl ListReader {
    /// Like [`Self::schedules`], but lists only the schedules in `scope`. A search by key returns them ordered by
    /// group.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn schedules_in(
        &self,
        (tenant, scope): (TenantNo, ScheduleScope<'_>),
        beginning: &str,
        after: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&Schedule, &ScheduleStatus) -> bool,
    ) -> Result<ListPage<ScheduleRows>, Fault> {
        let prefix = match scope {
            ScheduleScope::All => return self.schedules(tenant, beginning, after, size, keep),
            ScheduleScope::Group(group) => keys::group_member(tenant, group, beginning),
            // Scan the status rows instead of the definitions. They are smaller, because they have
            // no payloads.
            ScheduleScope::Ungrouped => {
                [&named_prefix(keys::STATUS, tenant), beginning.as_bytes()].concat()
            }
            ScheduleScope::Key(Some(group), _) => keys::of_group(keys::GROUP_COUNT, tenant, group),
            ScheduleScope::Key(None, _) => named_prefix(keys::GROUP_COUNT, tenant),
        };
        let (mut page, mut examined) = (PageBuilder::new(size), 0);
        let mut at = after.map(<[u8]>::to_vec);
        'chunks: loop {
            let from = ScanStart::after(at.as_deref());
            let (rows, is_last) =
                self.chunk(Family::Live, &prefix, from, NAMED_CHUNK, <[u8]>::len)?;
            for (suffix, _) in rows {
                if page.is_full() || examined >= size.examined.max(1) {
                    return Ok(page.ends_at(at));
                }
                examined += 1;
                let found = match scope {
                    ScheduleScope::Key(_, key) => {
                        let counter = [prefix.as_slice(), &suffix].concat();
                        self.with_key(&counter, key)?
                            .filter(|(_, (row, _))| row.id.as_str().starts_with(beginning))
                    }
                    _ => self.named(tenant, &[beginning.as_bytes(), &suffix].concat())?,
                };
                if let Some((stored, (mut row, status))) = found {
                    let hidden = row
                        .spec
                        .group
                        .as_ref()
                        .filter(|_| matches!(scope, ScheduleScope::Ungrouped));
                    if let Some(group) = hidden.filter(|_| row.spec.key.is_some()) {
                        // Skip all other schedules of this group that have a `schedule_key`. Their ids are the group's
                        // prefix followed by hex digits, so they all sort before the prefix followed by `g`.
                        let end = ScheduleId::group_prefix(group) + "g";
                        let Some(end) = end.strip_prefix(beginning) else {
                            return Ok(page.ends_at(None));
                        };
                        at = Some(suffix.max(end.as_bytes().to_vec()));
                        continue 'chunks;
                    }
                    if hidden.is_none() && keep(&row, &status) {
                        let weight = size.weigh(&mut row.spec.template, stored);
                        if !page.try_push((weight, (row, status))) {
                            return Ok(page.ends_at(at));
                        }
                    }
                }
                at = Some(suffix);
            }
            if is_last {
                return Ok(page.ends_at(None));
            }
        }
    }

    /// Reads the schedule that has `key` in one group, but only if the schedule is in one particular queue. Both the
    /// group and the queue come from `counter`, the key of a row that counts a group's schedules in a queue. A group
    /// has one such row for each queue, so without the queue check, a scan of these rows would find a schedule several
    /// times.
    fn with_key(
        &self,
        counter: &[u8],
        key: &str,
    ) -> Result<Option<SizedItem<ScheduleRows>>, Fault> {
        let (tenant, group, queue) = split_counter(counter)?;
        let id = ScheduleId::of_key(&group, key);
        let found = self.named(tenant, id.as_str().as_bytes())?;
        Ok(
            found
                .filter(|(_, (row, _))| row.queue == queue && row.spec.key.as_deref() == Some(key)),
        )
    }

    fn named(
        &self,
        tenant: TenantNo,
        name: &[u8],
    ) -> Result<Option<SizedItem<ScheduleRows>>, Fault> {
        let read = |tag| {
            self.view
                .get(Family::Live, &[&named_prefix(tag, tenant), name].concat())
        };
        let Some((row, status)) = read(keys::SCHEDULE)?.zip(read(keys::STATUS)?) else {
            return Ok(None);
        };
        Ok(Some((
            row.len() + status.len(),
            (value::decode(&row)?, value::decode(&status)?),
        )))
    }

    /// Lists a tenant's schedule groups whose names start with `beginning`, in name order. It counts only the schedules
    /// in the queues that `is_reached` accepts. The position `after` is a group's name.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn schedule_groups(
        &self,
        tenant: TenantNo,
        beginning: &str,
        after: Option<&[u8]>,
        size: PageLimits,
        is_reached: impl Fn(QueueNo) -> bool,
    ) -> Result<ListPage<GroupSummary>, Fault> {
        let all = named_prefix(keys::GROUP_COUNT, tenant);
        let mut range = KeyRange::prefix(&[&all, beginning.as_bytes()].concat());
        if let Some(name) = after {
            range.from = range.from.max([&all, name, &[1]].concat());
        }
        let mut page = ListPage::<GroupSummary>::empty();
        let (mut examined, mut last) = (0, None::<Kind>);
        let mut add = |key: &[u8], bytes: &[u8]| -> Result<ControlFlow<()>, Fault> {
            let (_, name, queue) = split_counter(key)?;
            // A page ends only between groups, so that each count is complete.
            if let Some(previous) = last.replace(name.clone()).filter(|it| *it != name)
                && (page.items.len() >= size.items || examined >= size.examined)
            {
                page.next = Some(previous.as_str().as_bytes().to_vec());
                return Ok(ControlFlow::Break(()));
            }
            examined += 1;
            if is_reached(queue) {
                let count = (queue, value::decode::<GroupCount>(bytes)?.schedules);
                match page.items.last_mut().filter(|it| it.name == name) {
                    Some(group) => group.counts.push(count),
                    None => page.items.push(GroupSummary {
                        name,
                        counts: vec![count],
                    }),
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        let mut result = Ok(());
        self.view.scan(
            Family::Live,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                add(key, bytes).unwrap_or_else(|fault| {
                    result = Err(fault);
                    ControlFlow::Break(())
                })
            },
        )?;
        result.map(|()| page)
    }
}

fn split_counter(key: &[u8]) -> Result<(TenantNo, Kind, QueueNo), Fault> {
    let parts = keys::split_group_key(key).and_then(|(tenant, group, queue)| {
        Some((
            tenant,
            group,
            QueueNo(u32::from_be_bytes(queue.try_into().ok()?)),
        ))
    });
    parts.ok_or_else(|| {
        Fault::corrupt("the key of a schedule group's count cannot be decoded".to_owned())
    })
}
