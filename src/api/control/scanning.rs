//! From a provider's list of jobs to commands. Invariant: only what is new goes into the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::reporting::{cut, observed, reporter};
use crate::Api;
use crate::actions::Purpose;
use crate::call::Call;
use crate::issues::{At, Issues};
use crate::problem::Error;
use punctual_base::time::Timestamp;
use punctual_model::command::provider::{RecordScan, ScanEnd};
use punctual_model::control::PART_CHANGES;
use punctual_model::provider::{ObservedJob, StepStatus};
use punctual_state::desired::drift;
use punctual_state::reader::Reader;
use punctual_wire::{self as wire, limits, system};

/// So many of the largest jobs fit into a command.
const JOBS_AT_ONCE: usize = 12;
/// Of fewer jobs than this, half may well be deleted at once: those that a short scan lacks are observed all the same.
const FEW: usize = 4;

impl Api {
    pub(crate) async fn report_scan(
        self: &Arc<Self>,
        call: &Call,
    ) -> Result<wire::ScanAnswer, Error> {
        let own = call.clone();
        let whole = self.long_read(move |api| api.read_scan(&own)).await?;
        let blank = || RecordScan {
            by: whole.by.clone(),
            suspects: Vec::new(),
            unmanaged: Vec::new(),
            end: None,
        };
        let mut parts: Vec<_> = whole
            .suspects
            .chunks(PART_CHANGES)
            .map(|names| RecordScan {
                suspects: names.to_vec(),
                ..blank()
            })
            .collect();
        parts.extend(whole.unmanaged.chunks(JOBS_AT_ONCE).map(|jobs| RecordScan {
            unmanaged: jobs.to_vec(),
            ..blank()
        }));
        parts.push(RecordScan {
            end: whole.end.clone(),
            ..blank()
        });
        for part in parts {
            if self
                .carry(call, &Purpose::unkeyed(None), part.into())
                .await?
                .is_err()
            {
                return Ok(wire::ScanAnswer::default());
            }
        }
        Ok(wire::ScanAnswer {
            complete: matches!(whole.end, Some(ScanEnd::Complete(_))),
            suspects: whole.suspects.len() as u64,
        })
    }

    fn read_scan(&self, call: &Call) -> Result<RecordScan, Error> {
        let (body, mut issues, at): (wire::ScanReport, _, _) =
            (call.body()?, Issues::default(), At::Root.key("jobs"));
        if body.jobs.is_some() == body.error.is_some() {
            issues.add(&at, "invalid", "give either jobs or error");
        }
        let (listed, mut jobs) = (body.jobs.unwrap_or_default(), BTreeMap::new());
        for (index, job) in listed.into_iter().enumerate() {
            // No manifest could name the others.
            if (1..=limits::JOB_NAME_BYTES.longest()).contains(&job.name.len()) {
                jobs.insert(
                    job.name.clone(),
                    ObservedJob {
                        changed_at: None,
                        last_run_at: None,
                        ..observed(&mut issues, &at.index(index), job)
                    },
                );
            }
        }
        let by = reporter(issues, call, &body.worker_id, &body.lease)?;
        let mut scan = RecordScan {
            by,
            suspects: Vec::new(),
            unmanaged: Vec::new(),
            end: cut(body.error).map(ScanEnd::Failed),
        };
        if scan.end.is_none() {
            compare(&self.replica.rehearsal()?.read(), jobs, &mut scan)?;
        }
        Ok(scan)
    }
}

/// Notes in `scan` how `jobs` differ from what is known.
fn compare(
    reader: &Reader<'_>,
    mut jobs: BTreeMap<String, ObservedJob>,
    scan: &mut RecordScan,
) -> Result<(), Error> {
    let (registry, provider) = (reader.registry(), scan.by.provider.as_str());
    let lease = reader
        .tenant_numbers
        .get(system::TENANT)
        .and_then(|no| reader.lease(*no, &scan.by.lease.execution));
    let settle = registry
        .provider(provider)?
        .unwrap_or_default()
        .settings
        .settle;
    let shows_all_until = lease.map_or(Timestamp::MIN, |lease| lease.granted_at.minus(settle));
    let (mut known, mut found, mut unmanaged, mut lacking) = (0, 0, 0, Vec::new());
    for entry in registry.externals(provider)? {
        let job = jobs.remove(&entry.name);
        let Some(name) = entry.resource else {
            unmanaged += u64::from(job.is_some());
            scan.unmanaged
                .extend((job != entry.unmanaged).then_some((entry.name, job)));
            continue;
        };
        let row = registry.reconciliation(&name)?.unwrap_or_default();
        let (last, is_at_rest) = (
            row.checkpoint.observed.as_ref(),
            row.operation.ended == Some(StepStatus::Succeeded),
        );
        if is_at_rest && last.is_some() && row.checkpoint.verified_at <= shows_all_until {
            known += 1;
            found += usize::from(job.is_some());
        }
        let is_suspect = match is_at_rest {
            true => last.map(drift::observed_hash) != job.as_ref().map(drift::observed_hash),
            false => row.step().is_some() && row.quarantine.is_none(),
        };
        if is_suspect && registry.step_execution(reader, &row)?.is_none() {
            if is_at_rest && job.is_none() {
                &mut lacking
            } else {
                &mut scan.suspects
            }
            .push(name);
        }
    }
    let is_short = found * 2 < known;
    if !is_short || known < FEW {
        scan.suspects.append(&mut lacking);
    }
    if is_short {
        scan.unmanaged.clear();
        scan.end = Some(ScanEnd::Short(format!(
            "the scan listed {found} of {known} managed jobs; if the others are really gone, reconcile or repair them"
        )));
    } else {
        scan.end = Some(ScanEnd::Complete(unmanaged + jobs.len() as u64));
        scan.unmanaged
            .extend(jobs.into_iter().map(|(name, job)| (name, Some(job))));
    }
    Ok(())
}
