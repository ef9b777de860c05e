//! Matches crontab lines with the schedules of old imports, which did not record the source file in an `origin` label.
//! Without this, importing the same crontab again would run every job twice.
//!
//! Invariant: such a schedule may come from any file, so it matches only an unchanged line in the same queue. Until it
//! has matched, `--prune` never removes it.

use std::collections::{BTreeMap, BTreeSet};

use super::{ParsedFile, PreviousImports, server};
use punctual_client::{Client, Error};
use punctual_crontab::Known;

pub(super) async fn take_over(
    files: &mut [ParsedFile],
    earlier: &mut PreviousImports,
    queue: &str,
    client: &Client,
) -> Result<(), Error> {
    let known = earlier.values().flatten();
    let known: BTreeSet<String> = known.map(|it| it.schedule_id.clone()).collect();
    let plans = files.iter().filter_map(|file| file.plan.as_ref());
    let mut jobs = plans.flat_map(|plan| &plan.jobs);
    if jobs.all(|job| known.contains(job.schedule_id.as_str())) {
        return Ok(());
    }
    let mut by_command = BTreeMap::<String, Vec<Known>>::new();
    for old in server::without_origin(client).await? {
        by_command.entry(old.loose_command()).or_default().push(old);
    }
    for file in files {
        let Some(plan) = &file.plan else { continue };
        for (job, entry) in plan.jobs.iter().zip(&mut file.reading.entries) {
            let candidates = by_command.get_mut(&job.loose_command());
            let Some(candidates) = candidates.filter(|_| !known.contains(entry.id())) else {
                continue;
            };
            let is_same = |old: &Known| old.is_line_of(job, plan.flavour);
            let mut places = candidates.iter();
            if let Some(at) = places.position(|old| is_same(old) && old.queue == queue) {
                let old = candidates.remove(at);
                if !entry.is_named {
                    entry.schedule["schedule_id"] = old.schedule_id.as_str().into();
                } else if entry.id() != old.schedule_id {
                    entry.renamed_from = Some(old.schedule_id.clone());
                }
                earlier.entry(file.origin.clone()).or_default().push(old);
            } else if let Some(old) = candidates.first() {
                entry.notes.push(format!(
                    "the schedule {} of an earlier import runs the same command ({}, queue {}); delete it if this line replaces it",
                    old.schedule_id, old.cron, old.queue
                ));
            }
        }
    }
    Ok(())
}
