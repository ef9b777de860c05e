//! Converts the reference model and a real store to a common form, so that tests can compare them.
//!
//! Keys are parsed from their bytes as `STORAGE.md` documents them, independently of the functions that write them.

mod batches_and_chains;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use super::logs::JobLogs;
use super::notifications::alarm_entry;
use super::sequences::{ModelSequence, Sequences};
use super::{ByTenantAndName, ClientChosenIdRecord, HistoryRow, Model, OpenExecution};
use crate::memory::MemoryState;
use crate::testkit::rows;
use punctual_base::ids::{OperationId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::access::Token;
use punctual_model::calendars::{Calendar, Zones};
use punctual_model::channel::Channel;
use punctual_model::circuit_breaker::{Brake, BrakeScope};
use punctual_model::cluster::ClusterState;
use punctual_model::command::outcome::{GrantResult, IdempotencyRecord, LineValue, Outcome};
use punctual_model::due::{DueEntry, DueKey, DueKind, Level};
use punctual_model::execution::{Execution, ExecutionState, StoredPayload};
use punctual_model::feed::FeedRow;
use punctual_model::history::{AuditLink, ChosenId, DeadGroup, DeletedTenant, UniqueHolder};
use punctual_model::lease::Lease;
use punctual_model::operation::Operation;
use punctual_model::queue::{DeletedQueue, KeyState, LineCounts, Queue};
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_model::sequence::{Sequence, WaitingMember};
use punctual_model::tenant::{Tenant, TenantUsage};
use punctual_model::throttle::Throttle;
use punctual_store::{Family, View, due_keys, value};

/// The key of a queued execution: queue (`Ok`, if ready) or concurrency key (`Err`, if waiting for that key), tenant, 9
/// − priority, time and id.
type QueueEntryKey = (Result<u32, String>, u32, u8, Timestamp, String);

#[derive(Debug, Default, PartialEq)]
pub(super) struct ComparableState {
    now: Timestamp,
    cluster: ClusterState,
    tenants: BTreeMap<u32, Tenant>,
    queues: BTreeMap<u32, Queue>,
    deleted_queues: BTreeMap<u32, DeletedQueue>,
    tokens: BTreeMap<String, Token>,
    operations: BTreeMap<OperationId, Operation>,
    counts: BTreeMap<(u32, u32), LineCounts>,
    usage: BTreeMap<u32, TenantUsage>,
    keys: ByTenantAndName<KeyState>,
    throttles: Vec<Throttle>,
    breakers: BTreeMap<BrakeScope, Brake>,
    channels: BTreeMap<crate::channels::ChannelKey, Channel>,
    schedules: ByTenantAndName<(Schedule, ScheduleStatus)>,
    former: BTreeMap<(u32, String, u64, u64), Schedule>,
    calendars: ByTenantAndName<Calendar>,
    zones: Zones,
    executions: ByTenantAndName<Execution>,
    leases: ByTenantAndName<Lease>,
    bodies: ByTenantAndName<Vec<u8>>,
    logs: JobLogs,
    groups: batches_and_chains::BatchAndChainRows,
    queued: BTreeMap<QueueEntryKey, Option<LineValue>>,
    due: BTreeSet<DueEntry>,
    chosen: ByTenantAndName<ClientChosenIdRecord>,
    /// For each unique key, the ids of the executions that have it (at most two), and the time from which the newer
    /// execution's `max_wait` counts.
    unique: ByTenantAndName<(Vec<String>, Option<Timestamp>)>,
    sequences: Sequences,
    control: BTreeMap<Vec<u8>, Vec<u8>>,
    history: BTreeMap<Vec<u8>, HistoryRow>,
    stored_outcomes: BTreeMap<(u32, u32, [u8; 16]), IdempotencyRecord>,
}

impl ComparableState {
    /// Describes the first difference between two states.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let parts = [
            differ("log time", &self.now, &other.now),
            differ("cluster", &self.cluster, &other.cluster),
            differ_in("tenants", &self.tenants, &other.tenants),
            differ_in("queues", &self.queues, &other.queues),
            differ_in(
                "deleted queues",
                &self.deleted_queues,
                &other.deleted_queues,
            ),
            differ_in("tokens", &self.tokens, &other.tokens),
            differ_in("brakes", &self.breakers, &other.breakers),
            differ_in("channels", &self.channels, &other.channels),
            differ_in("operations", &self.operations, &other.operations),
            differ_in("schedules", &self.schedules, &other.schedules),
            differ_in("earlier definitions", &self.former, &other.former),
            differ_in("calendars", &self.calendars, &other.calendars),
            differ("zone data", &self.zones, &other.zones),
            differ_in("sequences", &self.sequences, &other.sequences),
            differ_in("executions", &self.executions, &other.executions),
            self.groups.difference(&other.groups),
            differ_in("leases", &self.leases, &other.leases),
            differ_in("bodies", &self.bodies, &other.bodies),
            differ_in("log chunks", &self.logs.chunks, &other.logs.chunks),
            differ_in("log expiries", &self.logs.expiries, &other.logs.expiries),
            differ_in("lines", &self.queued, &other.queued),
            differ("due index", &self.due, &other.due),
            differ_in("counts", &self.counts, &other.counts),
            differ_in("usage", &self.usage, &other.usage),
            differ_in("keys", &self.keys, &other.keys),
            differ_in("control plane", &self.control, &other.control),
            differ("throttles", &self.throttles, &other.throttles),
            differ_in("chosen ids", &self.chosen, &other.chosen),
            differ_in("unique keys", &self.unique, &other.unique),
            differ_in("history", &self.history, &other.history),
            differ_in("answers", &self.stored_outcomes, &other.stored_outcomes),
        ];
        parts.into_iter().flatten().next()
    }
}

fn differ<T: Debug + PartialEq>(what: &str, a: &T, b: &T) -> Option<String> {
    (a != b).then(|| format!("{what}:\n  {a:?}\n  {b:?}"))
}

fn differ_in<K: Debug + Ord, V: Debug + PartialEq>(
    what: &str,
    a: &BTreeMap<K, V>,
    b: &BTreeMap<K, V>,
) -> Option<String> {
    let keys: BTreeSet<&K> = a.keys().chain(b.keys()).collect();
    let key = keys.into_iter().find(|key| a.get(key) != b.get(key))?;
    Some(format!(
        "{what} {key:?}:\n  {:?}\n  {:?}",
        a.get(key),
        b.get(key)
    ))
}

// ---- the model ------------------------------------------------------------------------------------------------

/// Converts the model to the comparable form.
pub(super) fn of_model(model: &Model) -> ComparableState {
    let mut seen = ComparableState {
        now: model.now,
        cluster: model.cluster.clone(),
        tenants: model.tenants.clone(),
        calendars: model.calendars.clone(),
        zones: model.zones.clone(),
        queues: model.queues.clone(),
        deleted_queues: model.deleted_queues.clone(),
        tokens: model.tokens.clone(),
        breakers: model.breakers.clone(),
        channels: model.channels.clone(),
        operations: model.operations.clone(),
        throttles: model.throttles.values().cloned().collect(),
        chosen: model.chosen.clone(),
        sequences: model.sequences.clone(),
        logs: model.logs.clone(),
        groups: batches_and_chains::BatchAndChainRows::of_model(model),
        control: model.control.rows(),
        history: model.history.clone(),
        stored_outcomes: model.stored_outcomes.clone(),
        due: due_of_model(model).into_iter().collect(),
        ..ComparableState::default()
    };
    for (name, limits) in &model.limits {
        let key = seen.keys.entry(name.clone()).or_default();
        key.max_leased = limits.max_leased;
        key.rate = limits.rate;
        key.rate_tat_ns = limits.tat_ns;
        key.paused = limits.paused.clone().map(Box::new);
        key.reserved = limits.reserved;
    }
    seen.keys.retain(|_, key| *key != KeyState::default());
    for (name, planned) in &model.schedules {
        let pair = (planned.row.clone(), planned.status.clone());
        let queue = (planned.row.queue.0, name.0);
        seen.counts.entry(queue).or_default().schedules += 1;
        seen.usage.entry(name.0).or_default().schedules += 1;
        for (generation, row) in &planned.former {
            let key = (name.0, name.1.clone(), row.incarnation, *generation);
            seen.former.insert(key, row.clone());
        }
        seen.schedules.insert(name.clone(), pair);
    }
    for (name, open) in &model.open {
        add_open(&mut seen, name, open);
        if let Some(key) = &open.row.unique_key {
            let holders = model.holders(name.0, key);
            let ids = holders.iter().map(|open| open.row.id.to_string());
            let began = holders.iter().find_map(|open| open.series_began);
            seen.unique
                .insert((name.0, key.clone()), (ids.collect(), began));
        }
    }
    for (name, group) in &model.batches {
        if group.row.ended_at.is_none() {
            seen.usage.entry(name.0).or_default().batches += 1;
        }
    }
    add_dead_letter_groups(&mut seen);
    seen
}

/// Counts dead letters by bucket, tenant and group. Group 0 stores the number of groups.
fn add_dead_letter_groups(seen: &mut ComparableState) {
    let mut groups: BTreeMap<Vec<u8>, (u64, u32)> = BTreeMap::new();
    for (key, record) in &seen.history {
        let HistoryRow::Final(done) = record else {
            continue;
        };
        let Some(group) = done.error_group else {
            continue;
        };
        let place = [&key[..9], b"G"].concat();
        let key = [place.as_slice(), &group.to_be_bytes()].concat();
        let is_new = !groups.contains_key(&key);
        groups.entry(key).or_default().0 += 1;
        let others = [place.as_slice(), &[0; 8]].concat();
        groups.entry(others).or_default().1 += u32::from(is_new);
    }
    let rows = groups.into_iter();
    seen.history
        .extend(rows.map(|(key, (count, groups))| (key, HistoryRow::Group(count, groups))));
}

/// Returns the timers that the model's objects should have.
pub(super) fn due_of_model(model: &Model) -> Vec<DueEntry> {
    let entry = |name: &(u32, String), key: Option<DueKey>, kind| {
        key.map(|key| DueEntry {
            key,
            tenant: TenantNo(name.0),
            kind,
            id: name.1.clone(),
        })
    };
    let schedules = model.schedules.iter().filter_map(|(name, planned)| {
        let kind = match planned.status.state {
            ScheduleState::Active => DueKind::Occurrence,
            ScheduleState::Paused(_) => DueKind::PauseEnd,
            ScheduleState::Completed { .. } => DueKind::Removal,
        };
        entry(name, planned.status.due_key, kind)
    });
    let executions = model.open.iter().filter_map(|(name, open)| {
        let kind = match open.row.state {
            ExecutionState::Ready => DueKind::StartDeadline,
            _ => DueKind::Execution,
        };
        entry(name, open.row.due_key, kind)
    });
    let named = model.schedules.iter();
    let alarms = named.filter_map(|(name, planned)| alarm_entry(name, planned));
    let delayed = model.channels.values().flat_map(Channel::timers);
    let all = schedules.chain(executions).chain(alarms).chain(delayed);
    all.chain(batches_and_chains::due(model)).collect()
}

fn add_open(seen: &mut ComparableState, name: &(u32, String), open: &OpenExecution) {
    let row = &open.row;
    seen.executions.insert(name.clone(), row.clone());
    if let Some(body) = &open.body {
        seen.bodies.insert(name.clone(), body.clone());
    }
    let usage = seen.usage.entry(name.0).or_default();
    usage.open += 1;
    let counts = seen.counts.entry((row.queue.0, name.0)).or_default();
    if let Some(lease) = &open.lease {
        usage.leased += 1;
        counts.leased += 1;
        seen.leases.insert(name.clone(), lease.clone());
        return;
    }
    match row.state {
        ExecutionState::Waiting => counts.waiting += 1,
        ExecutionState::BackingOff => counts.backing_off += 1,
        _ if row.parked => counts.parked += 1,
        _ => counts.ready += 1,
    }
    if row.state != ExecutionState::Ready {
        return;
    }
    let at = row.line_at.expect("a ready one has a place");
    let rank = 9 - row.template.priority;
    let key = row.template.concurrency_key.clone();
    if row.parked {
        let key = key.expect("parked at a key");
        seen.keys.entry((name.0, key.clone())).or_default().parked += 1;
        seen.queued
            .insert((Err(key), name.0, rank, at, name.1.clone()), None);
    } else {
        let len = match row.payload {
            StoredPayload::Inline => row.template.payload.len(),
            StoredPayload::Body { len } => len as usize,
        };
        let hint = LineValue {
            kind: row.template.kind.clone(),
            payload_len: u32::try_from(len).expect("fits"),
            concurrency_key: key,
            requires: row.template.requires.clone(),
            prefers: row.template.prefers.clone(),
            suspicion: super::attempts::suspicion(row),
        };
        let place = (Ok(row.queue.0), name.0, rank, at, name.1.clone());
        seen.queued.insert(place, Some(hint));
    }
}

// ---- a store --------------------------------------------------------------------------------------------------

/// Converts a store to the comparable form.
pub(super) fn of_store(view: &dyn View) -> ComparableState {
    let state = MemoryState::load(view).expect("loads");
    let mut seen = ComparableState {
        now: state.applied.now,
        cluster: state.cluster.clone(),
        breakers: state.breakers.clone(),
        channels: state.channels.clone(),
        logs: JobLogs::of_store(view),
        groups: batches_and_chains::BatchAndChainRows::of_store(view),
        tenants: state
            .tenants
            .iter()
            .map(|(no, row)| (no.0, row.clone()))
            .collect(),
        queues: state
            .queues
            .iter()
            .map(|(no, row)| (no.0, row.clone()))
            .collect(),
        deleted_queues: state
            .deleted_queues
            .iter()
            .map(|(no, row)| (no.0, row.clone()))
            .collect(),
        throttles: state.throttles.values().cloned().collect(),
        usage: state
            .usage
            .iter()
            .map(|(no, row)| (no.0, row.without_hours()))
            .collect(),
        ..ComparableState::default()
    };
    seen.usage.retain(|_, row| *row != TenantUsage::default());
    for ((QueueNo(queue), TenantNo(tenant)), counts) in &state.counts {
        seen.counts.insert((*queue, *tenant), *counts);
    }
    for (key, bytes) in rows(view, Family::Meta, b"a") {
        let row = value::decode(&bytes).expect("a token");
        seen.tokens.insert(text(&key[1..]), row);
    }
    for (key, bytes) in rows(view, Family::Meta, b"o") {
        let row: Operation = value::decode(&bytes).expect("an operation");
        assert_eq!(key[1..], row.id.0.number().to_be_bytes());
        seen.operations.insert(row.id, row);
    }
    for ((tenant, name), row) in &state.keys {
        seen.keys.insert((tenant.0, name.clone()), row.clone());
    }
    read_live(&mut seen, view);
    read_calendars(&mut seen, view);
    read_queued(&mut seen, view);
    read_keys(&mut seen, view);
    for (key, body) in rows(view, Family::Body, b"E") {
        seen.bodies.insert(named(&key), body);
    }
    for level in Level::ALL {
        for key in rows(view, due_keys::family(level), &[]).into_keys() {
            seen.due
                .insert(due_keys::decode(level, &key).expect("a due key"));
        }
    }
    read_history(&mut seen, view);
    for record in seen.stored_outcomes.values_mut() {
        unwatch(&mut record.outcome);
    }
    seen
}

fn read_history(seen: &mut ComparableState, view: &dyn View) {
    for (key, bytes) in rows(view, Family::History, &[]) {
        let record = match key[9] {
            b'G' => {
                let group: DeadGroup = value::decode(&bytes).expect("a group");
                HistoryRow::Group(group.count, group.groups)
            }
            b'E' => HistoryRow::Final(Box::new(value::decode(&bytes).expect("a final one"))),
            b'F' => {
                let row: FeedRow = value::decode(&bytes).expect("events");
                let mut all: Vec<_> = row
                    .events
                    .into_iter()
                    .map(|e| (e.record.action, e.record.target))
                    .collect();
                all.sort();
                HistoryRow::Events(all)
            }
            b'H' => {
                let link: AuditLink = value::decode(&bytes).expect("a link");
                HistoryRow::Link(link.point.number, link.records.len())
            }
            b'T' => HistoryRow::DeletedTenant(
                value::decode::<DeletedTenant>(&bytes).expect("a name").id,
            ),
            b'O' => HistoryRow::Occurrence(value::decode(&bytes).expect("a ledger row")),
            b'A' => HistoryRow::Audit(value::decode(&bytes).expect("an audit record")),
            // `verify` compares the label index with the executions.
            b'I' => continue,
            other => panic!("tag {other}"),
        };
        seen.history.insert(key, record);
    }
}

fn read_calendars(seen: &mut ComparableState, view: &dyn View) {
    for (key, bytes) in rows(view, Family::Meta, b"N") {
        seen.calendars
            .insert(named(&key), value::decode(&bytes).expect("a calendar"));
    }
    for bytes in rows(view, Family::Meta, b"Z").values() {
        seen.zones = value::decode(bytes).expect("zone data");
    }
}

fn u32_at(key: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(key[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(key: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(key[at..at + 8].try_into().expect("eight bytes"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text")
}

/// Parses a key with the layout `tag tenant name`.
fn named(key: &[u8]) -> (u32, String) {
    (u32_at(key, 1), text(&key[5..]))
}

/// Clears the mark of the problem index in granted executions, as [`read_live`] does in stored ones.
pub(super) fn unwatch(outcome: &mut Outcome) {
    let results = match outcome {
        Outcome::Granted(results) => results,
        Outcome::Replayed(first) => return unwatch(first),
        _ => return,
    };
    for result in results {
        if let GrantResult::Granted(granted) = result {
            std::sync::Arc::make_mut(&mut granted.execution).is_watched = false;
        }
    }
}

/// Leaves out the hourly outcomes and the evidence of problems, which the model does not cover. `verify` checks the index
/// of problems.
fn read_live(seen: &mut ComparableState, view: &dyn View) {
    for (key, bytes) in rows(view, Family::Live, &[]) {
        match key[0] {
            b'E' => {
                let mut row: Execution = value::decode(&bytes).expect("an execution");
                row.is_watched = false;
                seen.executions.insert(named(&key), row);
            }
            b'R' | b'r' | b'V' | b'P' | b'p' | b'X' | b'x' => drop(seen.control.insert(key, bytes)),
            b'L' => {
                seen.leases
                    .insert(named(&key), value::decode(&bytes).expect("a lease"));
            }
            b'S' => {
                let name = named(&key);
                let status_key = [b"s", &key[1..]].concat();
                let status = view.get(Family::Live, &status_key).expect("reads");
                let mut status: ScheduleStatus =
                    value::decode(&status.expect("a status")).expect("a status");
                (status.evidence, status.usual_minutes) = (None, 0);
                status.hours = None;
                let row: Schedule = value::decode(&bytes).expect("a schedule");
                assert_eq!(row.id, ScheduleId::new(&name.1).expect("a name"));
                seen.schedules.insert(name, (row, status));
            }
            b'O' => {
                let row: Sequence = value::decode(&bytes).expect("a sequence");
                let sequence = ModelSequence {
                    members: vec![(row.position, row.first)],
                    hold: row.hold,
                    end: row.end,
                };
                seen.sequences.insert(named(&key), sequence);
            }
            // The row of a job that waits in a sequence. The scan has already passed the sequence's own row, and meets
            // the waiting jobs in order. So the links from one waiting job to the next are not needed here; `verify`
            // checks them.
            b'o' => {
                let member: WaitingMember = value::decode(&bytes).expect("a member");
                let (name, position) = key.split_at(key.len() - 8);
                let sequence = seen.sequences.entry(named(&name[..name.len() - 1]));
                let members = &mut sequence.or_default().members;
                members.push((u64_at(position, 0), member.execution));
            }
            b's' | b'I' | b'B' | b'b' | b'F' | b'W' | b'H' | b'Q' | b'k' | b'g' | b'm' => {}
            b'G' => {
                let (name, numbers) = key.split_at(key.len() - 16);
                let (tenant, id) = named(&name[..name.len() - 1]);
                let place = (tenant, id, u64_at(numbers, 0), u64_at(numbers, 8));
                seen.former
                    .insert(place, value::decode(&bytes).expect("a definition"));
            }
            other => panic!("tag {other} in live"),
        }
    }
}

fn read_queued(seen: &mut ComparableState, view: &dyn View) {
    for (key, bytes) in rows(view, Family::Queues, &[]) {
        let (queue, tenant, order) = match key[0] {
            b'R' => (Ok(u32_at(&key, 1)), u32_at(&key, 5), &key[9..]),
            b'P' => {
                let end = key[5..].iter().position(|b| *b == 0).expect("a zero") + 5;
                (Err(text(&key[5..end])), u32_at(&key, 1), &key[end + 1..])
            }
            other => panic!("tag {other} in lines"),
        };
        let at = i64::try_from(u64_at(order, 1)).expect("fits") - super::BEFORE_EPOCH;
        let at = Timestamp::from_millis(at);
        let hint = queue
            .is_ok()
            .then(|| value::decode(&bytes).expect("a hint"));
        seen.queued
            .insert((queue, tenant, order[0], at, text(&order[9..])), hint);
    }
}

fn read_keys(seen: &mut ComparableState, view: &dyn View) {
    for (key, bytes) in rows(view, Family::Keys, &[]) {
        match key[0] {
            b'U' => {
                let holder: UniqueHolder = value::decode(&bytes).expect("a holder");
                let ids = [holder.execution].into_iter().chain(holder.next);
                let ids = ids.map(|id| id.to_string()).collect();
                seen.unique.insert(named(&key), (ids, holder.series_began));
            }
            b'X' => {
                let (id, tenant) = key.split_at(key.len() - 4);
                let row: ChosenId = value::decode(&bytes).expect("a pointer");
                let chosen = ClientChosenIdRecord {
                    fingerprint: row.fingerprint,
                    history: row.history,
                };
                let name = (u32_at(tenant, 0), text(&id[1..id.len() - 1]));
                seen.chosen.insert(name, chosen);
            }
            b'I' => {
                let hash = key[9..25].try_into().expect("16 bytes");
                let place = (u32_at(&key, 1), u32_at(&key, 5), hash);
                seen.stored_outcomes
                    .insert(place, value::decode(&bytes).expect("an answer"));
            }
            other => panic!("tag {other} in keys"),
        }
    }
}
