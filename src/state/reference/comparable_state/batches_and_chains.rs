//! Converts the batches, chains and hosts of the model and of a store to a comparable form.

use std::collections::BTreeSet;

use super::{differ_in, named};
use crate::reference::chains::parents;
use crate::reference::{ByTenantAndName, Model};
use crate::testkit::rows;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::batch::{FollowUp, FollowUps, JobBatch, Member};
use punctual_model::chain::{Followers, Join};
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::host::Host;
use punctual_store::value::{self, StoredRow};
use punctual_store::{Family, View};

#[derive(Debug, Default, PartialEq)]
pub(super) struct BatchAndChainRows {
    batches: ByTenantAndName<JobBatch>,
    /// Batch members, keyed by the batch's id, a zero byte, and the member's name.
    members: ByTenantAndName<Member>,
    follow_ups: ByTenantAndName<Vec<FollowUp>>,
    followers: ByTenantAndName<BTreeSet<ScheduleId>>,
    joins: ByTenantAndName<Join>,
    hosts: ByTenantAndName<Host>,
}

fn stored<T: StoredRow, V>(
    view: &dyn View,
    family: Family,
    tag: u8,
    part: fn(T) -> V,
) -> ByTenantAndName<V> {
    let all = rows(view, family, &[tag]).into_iter();
    all.map(|(key, bytes)| (named(&key), part(value::decode(&bytes).expect("a row"))))
        .collect()
}

impl BatchAndChainRows {
    pub(super) fn of_store(view: &dyn View) -> Self {
        Self {
            batches: stored(view, Family::Live, b'B', |row| row),
            members: stored(view, Family::Live, b'b', |row| row),
            follow_ups: stored(view, Family::Live, b'F', |row: FollowUps| row.items),
            followers: stored(view, Family::Meta, b'f', |row: Followers| row.schedules),
            joins: stored(view, Family::Live, b'W', |row| row),
            hosts: stored(view, Family::Live, b'H', |row| row),
        }
    }

    pub(super) fn of_model(model: &Model) -> Self {
        let mut seen = Self {
            joins: model.joins.clone(),
            hosts: model.hosts.clone(),
            ..Self::default()
        };
        for (name, group) in &model.batches {
            seen.batches.insert(name.clone(), group.row.clone());
            for (own, member) in &group.members {
                let own = (name.0, format!("{}\0{own}", name.1));
                seen.members.insert(own, member.clone());
            }
            seen.follow_ups
                .insert(name.clone(), group.follow_ups.clone());
        }
        seen.follow_ups.retain(|_, items| !items.is_empty());
        for (name, planned) in &model.schedules {
            for parent in parents(&planned.row.spec) {
                let children = seen.followers.entry((name.0, parent.to_string()));
                children.or_default().insert(planned.row.id.clone());
            }
        }
        seen
    }

    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let parts = [
            differ_in("members", &self.members, &other.members),
            differ_in("batches", &self.batches, &other.batches),
            differ_in("follow-ups", &self.follow_ups, &other.follow_ups),
            differ_in("followers", &self.followers, &other.followers),
            differ_in("joins", &self.joins, &other.joins),
            differ_in("hosts", &self.hosts, &other.hosts),
        ];
        parts.into_iter().flatten().next()
    }
}

/// Returns the timer of every batch, and of every row that tracks a chained run's parents.
pub(super) fn due(model: &Model) -> impl Iterator<Item = DueEntry> {
    let batches = model.batches.iter();
    let batches = batches.map(|(name, group)| (name, group.row.due_key, DueKind::Batch));
    let joins = model.joins.iter();
    let joins = joins.map(|(name, join)| (name, join.due_key, DueKind::Join));
    batches.chain(joins).filter_map(|(name, key, kind)| {
        Some(DueEntry {
            key: key?,
            tenant: TenantNo(name.0),
            kind,
            id: name.1.clone(),
        })
    })
}
