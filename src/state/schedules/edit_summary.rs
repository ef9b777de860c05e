//! Describes an edit of a schedule for the audit log.

use punctual_model::schedule::Schedule;

/// Describes a schedule edit by its new generation number and the names of the changed fields. It omits the fields'
/// values, because the schedule's stored generations have them.
pub(crate) fn edit_summary(before: &Schedule, after: &Schedule) -> String {
    let (old, new) = (&before.spec, &after.spec);
    let (old_job, new_job) = (&old.template, &new.template);
    let fields = [
        ("description", old.description != new.description),
        ("rule", old.rule != new.rule),
        ("queue", before.queue != after.queue),
        ("kind", old_job.kind != new_job.kind),
        ("payload", old_job.payload != new_job.payload),
        ("priority", old_job.priority != new_job.priority),
        (
            "concurrency_key",
            old_job.concurrency_key != new_job.concurrency_key,
        ),
        ("key_slots", old_job.key_slots != new_job.key_slots),
        ("labels", old_job.labels != new_job.labels),
        ("requires", old_job.requires != new_job.requires),
        ("prefers", old_job.prefers != new_job.prefers),
        ("retry", old_job.retry != new_job.retry),
        ("timeouts", old_job.timeouts != new_job.timeouts),
        ("notify", old_job.notify != new_job.notify),
        ("misfire", old.misfire != new.misfire),
        ("overlap", old.overlap != new.overlap),
        ("past", old.past != new.past),
        ("keep_for", old.keep_for != new.keep_for),
        (
            "pause_after_failures",
            old.pause_after_failures != new.pause_after_failures,
        ),
        ("each", old.each != new.each),
        ("long_history", old.long_history != new.long_history),
        ("schedule_group", old.group != new.group),
        ("schedule_key", old.key != new.key),
    ];
    let changed = fields.into_iter().filter(|(_, differs)| *differs);
    let names: Vec<_> = changed.map(|(name, _)| name).collect();
    match names.is_empty() {
        true => format!("generation {}", after.generation),
        false => format!(
            "generation {}: changed {}",
            after.generation,
            names.join(", ")
        ),
    }
}
