//! Records the scheduled times that were skipped. Consecutive skips with the same cause are merged into one record.

use crate::context::Context;
use crate::history::KEEP_OTHER;
use crate::{chains, notifications};
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Effect;
use punctual_model::history::LedgerRow;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::{LastSkip, Schedule, ScheduleStatus, SkipRecord};
use punctual_store::{Family, keys};

/// Writes a skip to the occurrence history and counts it. It is merged into the previous record if both have the same
/// reason, blocker, local time and history bucket, and no run came in between. So endless skips produce one row a day,
/// and each row is kept for the full retention period.
///
/// # Errors
/// [`Fault::Invariant`] if the encoded value exceeds the size limit.
pub(crate) fn record(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    record: &SkipRecord,
) -> Result<(), Fault> {
    let total = status.skipped.entry(record.reason).or_default();
    *total = total.saturating_add(record.count);
    crate::activity::count_skip(context, schedule.tenant, status, record);
    context.feed_schedule("skipped", schedule, Some(record.reason.as_str()));
    context.effects.push(Effect::NoteSkipped {
        queue: schedule.queue,
        reason: record.reason,
        count: record.count,
    });
    let (whole, key) = match status.last_skip.take() {
        Some(last)
            if key_of(context.now, schedule, &last.record) == last.key
                && are_neighbours(&last.record, record) =>
        {
            (joined(last.record, record), last.key)
        }
        _ => (record.clone(), key_of(context.now, schedule, record)),
    };
    let row = LedgerRow::Skipped {
        incarnation: schedule.incarnation,
        record: whole.clone(),
    };
    context.put(Family::History, key.clone(), &row)?;
    status.last_skip = Some(LastSkip { key, record: whole });
    crate::problems::note_skip(context, schedule, status, record)?;
    chains::note_skip(context, schedule, record)?;
    notifications::on_skip(context, schedule, status, record)
}

/// Returns the history key for a skip record that is first written at `now`.
pub(crate) fn key_of(now: Timestamp, schedule: &Schedule, record: &SkipRecord) -> Vec<u8> {
    let class = RetentionClass::for_span(KEEP_OTHER);
    keys::skipped_occurrence(
        class,
        class.bucket(now),
        schedule.tenant,
        &schedule.id,
        keys::OccurrenceTime {
            at: record.from,
            incarnation: schedule.incarnation,
        },
        record.reason,
    )
}

fn are_neighbours(last: &SkipRecord, next: &SkipRecord) -> bool {
    last.reason == next.reason
        && last.blocker == next.blocker
        && last.local == next.local
        && last.to < next.from
}

fn joined(last: SkipRecord, next: &SkipRecord) -> SkipRecord {
    SkipRecord {
        to: next.to,
        count: last.count.saturating_add(next.count),
        at_least: last.at_least || next.at_least,
        ..last
    }
}
