//! Prints batches and their members, and shows the progress bar for `--watch`.

use super::ListBatchesArgs;
use crate::display::paging::{self, PageArgs};
use crate::display::progress::{Progress, STEP};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::{age, format_time};
use crate::output::Output;
use crate::suggestion;
use punctual_client::{Answer, BatchFilter, Client};
use punctual_wire::{Batch, BatchCounts, BatchFollowUp, BatchMember, RunIf};

const fn finished(counts: &BatchCounts) -> u64 {
    counts.total.saturating_sub(counts.open + counts.pending)
}

/// Summarises a batch's progress, such as "7 of 10 finished: 6 succeeded, 1 failed".
pub(super) fn progress(counts: &BatchCounts) -> String {
    let outcomes = [
        (counts.succeeded, "succeeded"),
        (counts.failed, "failed"),
        (counts.missed, "missed"),
        (counts.cancelled, "cancelled"),
    ];
    let outcomes = outcomes.iter().filter(|(count, _)| *count > 0);
    let outcomes: Vec<_> = outcomes.map(|(n, word)| format!("{n} {word}")).collect();
    let text = format!("{} of {} finished", finished(counts), counts.total);
    match outcomes.is_empty() {
        true => text,
        false => format!("{text}: {}", outcomes.join(", ")),
    }
}

pub(super) fn one(batch: &Batch, tenant: &str, output: &Output) {
    let id = &batch.batch_id;
    let labels = batch.labels.iter().map(|(k, v)| format!("{k}={v}"));
    let mut facts = vec![
        ("batch", id.clone()),
        ("description", batch.description.clone()),
        ("state", batch.state.clone()),
        ("progress", progress(&batch.counts)),
        ("blocked", batch.blocked.clone().unwrap_or_default()),
        ("schedule", batch.schedule_id.clone().unwrap_or_default()),
        ("nominal", format_time(batch.nominal_at)),
        ("queue", batch.queue.clone()),
        ("labels", labels.collect::<Vec<_>>().join(", ")),
        ("created", format_time(batch.created_at)),
        ("expires", format_time(batch.expires_at)),
        ("ended", format_time(batch.ended_at)),
    ];
    facts.extend(batch.follow_ups.iter().map(follow_up));
    output.record(&facts);
    if batch.state == "open" {
        let seal = suggestion::in_tenant(&format!("batch seal {id}"), tenant);
        output.note(&format!(
            "the batch cannot succeed until it is sealed: {seal}"
        ));
    }
    if batch.counts.failed + batch.counts.missed > 0 {
        let list =
            suggestion::in_tenant(&format!("batch members {id} --state failed,missed"), tenant);
        output.note(&format!("to list the failures: {list}"));
    }
}

fn follow_up(follow_up: &BatchFollowUp) -> (&'static str, String) {
    let name = match follow_up.run_if {
        RunIf::Succeeded => "on success",
        RunIf::Failed => "on failure",
        RunIf::Ended => "on end",
    };
    match &follow_up.execution_id {
        Some(id) => (name, format!("submitted as execution {id}")),
        None => (name, "not submitted".to_owned()),
    }
}

/// Shows a progress bar until the batch ends. Like other uses of `--watch`, it keeps trying while the cluster is
/// unavailable.
pub(super) async fn watch(
    mut answer: Answer<Batch>,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let mut bar = Progress::at_once(output);
    let mut outage = None;
    while answer.value.ended_at.is_none() {
        let (batch, counts) = (&answer.value, &answer.value.counts);
        let unsealed = (batch.state == "open").then_some("not sealed yet");
        let remark = outage.or(batch.blocked.as_deref()).or(unsealed);
        let remark = remark.map(|text| format!("; {text}")).unwrap_or_default();
        let share = (finished(counts), counts.total);
        bar.show(Some(share), &(progress(counts) + &remark));
        tokio::time::sleep(STEP).await;
        match client.get_batch(&batch.batch_id).await {
            Ok(newer) => (answer, outage) = (newer, None),
            Err(error) if error.is_transient() => outage = Some("no server is available"),
            Err(error) => return Err(error.into()),
        }
    }
    drop(bar);
    output.response(&answer, |batch| one(batch, client.tenant(), output));
    Ok(match answer.value.state.as_str() {
        "succeeded" => Code::Ok,
        _ => Code::Unsuccessful,
    })
}

pub(super) async fn list(
    list: &ListBatchesArgs,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let fetch = |size, cursor| {
        let mut filter = BatchFilter::default();
        filter.state.clone_from(&list.state);
        filter.schedule.clone_from(&list.schedule);
        filter.label.clone_from(&list.label);
        (filter.page_size, filter.cursor) = (Some(size), cursor);
        async move { client.list_batches(&filter).await }
    };
    let headings = [
        "BATCH",
        "STATE",
        "AGE",
        "FINISHED",
        "FAILED",
        "QUEUE",
        "SCHEDULE",
        "DESCRIPTION",
    ];
    paging::list(&list.page, output, &headings, fetch, |it: &Batch| {
        vec![
            it.batch_id.clone(),
            it.state.clone(),
            age(it.created_at),
            format!("{}/{}", finished(&it.counts), it.counts.total),
            (it.counts.failed + it.counts.missed).to_string(),
            it.queue.clone(),
            it.schedule_id.clone().unwrap_or_default(),
            it.description.clone(),
        ]
    })
    .await
}

pub(super) async fn members(
    batch: &str,
    state: Option<&str>,
    page: &PageArgs,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let fetch = |size, cursor: Option<String>| async move {
        let cursor = cursor.as_deref();
        client
            .list_batch_members(batch, state, Some(size), cursor)
            .await
    };
    let headings = ["EXECUTION", "STATE", "HOST"];
    paging::list(page, output, &headings, fetch, |it: &BatchMember| {
        vec![
            it.execution_id.clone().unwrap_or_else(|| "-".to_owned()),
            it.state.clone(),
            it.host.clone().unwrap_or_default(),
        ]
    })
    .await
}
