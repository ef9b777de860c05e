//! Lists what would run on a host once it has joined. Before the invitation, any producer may have written it.

use crate::Api;
use crate::reads::tenant_no;
use punctual_base::command_job::ALL_HOSTS_QUEUE;
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueId, QueueNo, TenantId, TenantNo};
use punctual_model::batch::{BatchId, BatchState, JobBatch};
use punctual_state::reader::lists::{EXAMINED_MAX, ListPage, ListReader, PageLimits};
use punctual_validate::problem::Error;

/// Maximum number of schedules, and of jobs, that are named. The others are counted.
const NAMED_MAX: usize = 10;
/// Maximum number of pages that are searched in each list.
const PAGES_MAX: usize = 10;

/// Describes each piece of work, such as `schedule backup`. Blocks on the disk.
///
/// # Errors
/// `tenant_not_found`, and any storage fault.
pub fn waiting_work(api: &Api, tenant: &TenantId, queue: &QueueId) -> Result<Vec<String>, Error> {
    let reaches = |name: &QueueId| name == queue || name.as_str() == ALL_HOSTS_QUEUE;
    let memory = api.replica.memory();
    let no = tenant_no(&memory, tenant)?;
    let operations = memory.operations.values().filter(|row| {
        let target = row.spec.changes.as_ref().and_then(|set| set.queue.as_ref());
        let filter = &row.spec.selection;
        let selects = filter
            .queue
            .as_deref()
            .is_none_or(|it| it == queue.as_str() || it == ALL_HOSTS_QUEUE);
        (row.tenant == no || filter.all_tenants)
            && row.ended_at().is_none()
            && (selects || target.is_some_and(reaches))
    });
    let mut found: Vec<String> = operations
        .take(NAMED_MAX)
        .map(|row| format!("bulk operation {}", row.id))
        .collect();
    let used = memory.counts.iter().filter(|((queue, owner), _)| {
        *owner == no && memory.queue_name(*queue).is_some_and(reaches)
    });
    let used: Vec<_> = used
        .map(|((queue, _), counts)| (*queue, counts.schedules, counts.open()))
        .collect();
    // These cannot run on the host, but their owners would lose the right to change them.
    let own = memory.queue_numbers.get(queue).copied();
    let counts = own.into_iter().flat_map(|own| memory.tenant_counts(own));
    let foreign = counts.filter(|(owner, it)| *owner != no && (it.open() > 0 || it.schedules > 0));
    let owners = foreign.filter_map(|(owner, _)| memory.tenants.get(&owner));
    found.extend(
        owners
            .take(NAMED_MAX)
            .map(|it| format!("work of the tenant {} (which would only wait)", it.id)),
    );
    drop(memory);
    let lists = ListReader::of(&api.replica);
    for counts in used {
        found.extend(in_queue(&lists, no, counts)?);
    }
    let groups = lists.dead_groups(no)?.0.into_iter().map(|(_, group)| group);
    let dead: u64 = groups
        .filter(|it| Some(it.queue) == own)
        .map(|it| it.count)
        .sum();
    found.extend((dead > 0).then(|| format!("dead letters, if they are replayed ({dead})")));
    let (batches, is_complete) = followed_batches(api, no, |_| true)?;
    for batch in batches {
        let jobs = api.replica.read().follow_ups(no, &batch)?;
        if jobs.iter().any(|job| reaches(&job.queue)) && found.len() < 5 * NAMED_MAX {
            found.push(format!("the follow-up of batch {batch}"));
        }
    }
    found.extend((!is_complete).then(|| "possibly the follow-ups of older batches".to_owned()));
    Ok(found)
}

/// The newest batches whose follow-ups can still start, if only after a retry. Also returns whether these are all.
pub(super) fn followed_batches(
    api: &Api,
    tenant: TenantNo,
    keep: impl Fn(&JobBatch) -> bool,
) -> Result<(Vec<BatchId>, bool), Fault> {
    let (lists, mut found) = (ListReader::of(&api.replica), Vec::new());
    let (_, is_complete) = search(usize::MAX, |from| {
        lists.batches(tenant, from, PageLimits::of(EXAMINED_MAX), |it| {
            let is_done = it.ended_at.is_some() && it.outcome() == BatchState::Succeeded;
            if !is_done && !it.follow_ups.is_empty() && keep(it) {
                found.push(it.id.clone());
            }
            false
        })
    })?;
    Ok((found, is_complete))
}

fn in_queue(
    lists: &ListReader,
    tenant: TenantNo,
    (queue, schedules, jobs): (QueueNo, u64, u64),
) -> Result<Vec<String>, Fault> {
    let [schedules, jobs] = [schedules, jobs].map(punctual_base::width::to_usize);
    let size = PageLimits::of(NAMED_MAX);
    let (rows, _) = search(schedules.min(NAMED_MAX), |from| {
        lists.schedules(tenant, "", from, size, |row, _| row.queue == queue)
    })?;
    let mut found: Vec<_> = rows
        .iter()
        .map(|(row, _)| format!("schedule {}", row.id))
        .collect();
    let (rows, _) = search(jobs.min(NAMED_MAX), |from| {
        lists.open_executions(tenant, from, size, |it| it.execution().queue == queue)
    })?;
    found.extend(rows.iter().map(|it| format!("job {}", it.execution().id)));
    let others = (schedules + jobs).saturating_sub(found.len());
    found.extend((others > 0).then(|| format!("{others} other jobs or schedules")));
    Ok(found)
}

/// Reads pages until it has `wanted` items. Also returns whether it reached the end of the list.
fn search<T>(
    wanted: usize,
    mut read: impl FnMut(Option<&[u8]>) -> Result<ListPage<T>, Fault>,
) -> Result<(Vec<T>, bool), Fault> {
    let (mut found, mut from) = (Vec::new(), None::<Vec<u8>>);
    for _ in 0..PAGES_MAX {
        if found.len() >= wanted {
            break;
        }
        let page = read(from.as_deref())?;
        found.extend(page.items);
        from = page.next;
        if from.is_none() {
            return Ok((found, true));
        }
    }
    Ok((found, false))
}
