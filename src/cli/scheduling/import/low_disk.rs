//! Decides which schedules an import keeps when a low disk rejects new ones. An edit can change a job's id, so a
//! schedule that looks removed may be the only stored version of a job.

use std::collections::BTreeSet;

use super::{OrphanedSchedule, ParsedFile};
use crate::output::Output;
use punctual_crontab::Known;
use punctual_import::Entry;
use punctual_wire::Rule;

/// Names the jobs that are not `stored`, and takes the schedules that they may replace out of `gone`.
pub(super) fn keep_replaced(
    files: &[ParsedFile],
    stored: &BTreeSet<String>,
    gone: &mut Vec<OrphanedSchedule>,
    output: &Output,
) {
    for file in files {
        for entry in file
            .reading
            .entries
            .iter()
            .filter(|it| !stored.contains(it.id()))
        {
            let line = format!("{} line {}", file.name, entry.line);
            output.note(&format!(
                "not saved: {} ({line}); import again when there is more disk space",
                entry.id()
            ));
            let keep =
                |id: &str| output.note(&format!("kept: {id}, because {line} may replace it"));
            if let Some(old) = &entry.renamed_from {
                keep(old);
                continue;
            }
            let rule = serde_json::from_str::<Rule>(&entry.schedule["rule"].to_string());
            let times = rule.map(|it| it.in_short()).unwrap_or_default();
            gone.retain(|OrphanedSchedule { known, .. }| {
                let is_kept = known.cron == times || has_same_command(entry, known);
                if is_kept {
                    keep(&known.schedule_id);
                }
                !is_kept
            });
        }
    }
}

fn has_same_command(entry: &Entry, known: &Known) -> bool {
    ["/payload/shell", "/payload/argv", "/payload"]
        .into_iter()
        .any(|field| {
            let new = entry.schedule.pointer(field).filter(|it| !it.is_null());
            new.is_some() && new == known.schedule.pointer(field)
        })
}
