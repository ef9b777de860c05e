//! Handles the endpoints that read and list schedules, their history and their upcoming times.

use std::sync::Arc;

use super::groups::GroupFilter;
use crate::words;
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::actions::schedules::upcoming;
use punctual_api::cursor::ListQuery;
use punctual_api::leases::queue_name_of;
use punctual_api::reads::{
    self, read_schedule, schedule_rows, tenant_no, total_open, view_schedule,
};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::command_job::host_queue;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::time::date::civil_from_days;
use punctual_base::width;
use punctual_calendar::Preview;
use punctual_calendar::planner::identity;
use punctual_model::command::outcome::Refusal;
use punctual_model::host::name_in;
use punctual_model::schedule::{DayTally, JobTemplate, Schedule, ScheduleState, ScheduleStatus};
use punctual_state::reader::lists::{ListReader, PageLimits, has_label};
use punctual_validate::convert::filters::{label_of, state_filter};
use punctual_validate::convert::payload::payload_out;
use punctual_validate::convert::rule::{RuleContext, preview_out, rule, warnings};
use punctual_validate::convert::schedule::{created_out, definition_out, occurrence_row_out};
use punctual_validate::convert::{schedule_name, tenant as tenant_name};
use punctual_validate::defaults;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

pub(super) async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (shown, revision) = read_schedule(&api, &call, &call.tenant()?, &call.schedule()?)?;
    Ok(Reply::json(200, &shown)?.etag(revision))
}

pub(super) async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let tenant = call.tenant()?;
    let states = words(&query, "state", "active, paused, completed", |w| {
        ["active", "paused", "completed"]
            .into_iter()
            .find(|s| *s == w)
    })?;
    let last = words(
        &query,
        "last_outcome",
        "succeeded, cancelled, dead_lettered, expired",
        |w| state_filter(w).filter(|s| s.is_final()),
    )?;
    let label = query.filter("label").map(label_of);
    let command = command_filter(&call, &query)?;
    let groups = GroupFilter::of(&query)?;
    let reached = call.rights.queues_of(&api.replica.memory());
    let page = api.long_read(move |api| {
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let listing = ListReader::of(&api.replica);
        let queue = query.filter("queue").map(str::to_owned);
        let kind = query.filter("kind").map(str::to_owned);
        let calendar = query.filter("calendar");
        let part = query.filter("contains").map(str::to_lowercase);
        let numbers = api.replica.memory().queue_numbers.clone();
        let queue = queue.map(|name| numbers.get(name.as_str()).copied());
        let host = query.filter("host");
        let host = host.map(|name| (name, numbers.get(host_queue(name).as_str()).copied()));
        let keep = |row: &Schedule, status: &ScheduleStatus| {
            let template = &row.spec.template;
            states
                .as_ref()
                .is_none_or(|s| s.contains(&state_word(&status.state)))
                && last.as_ref().is_none_or(|wanted| {
                    status
                        .recent
                        .last()
                        .is_some_and(|r| wanted.contains(&r.state))
                })
                && part
                    .as_ref()
                    .is_none_or(|part| row.id.as_str().contains(part))
                && queue.is_none_or(|no| no == Some(row.queue))
                && groups.accepts(row)
                && host.is_none_or(|(name, own_queue)| {
                    own_queue == Some(row.queue)
                        || name_in(&template.requires)
                            .is_some_and(|it| it.eq_ignore_ascii_case(name))
                })
                && reached.as_ref().is_none_or(|q| q.contains(&row.queue))
                && calendar.is_none_or(|name| row.spec.rule.calendars.iter().any(|c| c == name))
                && kind.as_deref().is_none_or(|k| k == template.kind.as_str())
                && label
                    .as_ref()
                    .is_none_or(|l| has_label(&template.labels, l))
                && command.as_ref().is_none_or(|it| has_command(template, it))
        };
        let start = query.position.as_deref();
        let beginning = query.filter("prefix").unwrap_or_default();
        let found =
            listing.schedules_in((no, groups.scope()), beginning, start, query.size(), keep)?;
        let items = found.items.iter().map(|(row, status)| {
            let view = view_schedule(api, &call, &tenant, row, status);
            let shown = view.show(status, total_open(status), !query.is_full);
            call.rights.redact_schedule(shown)
        });
        Ok(wire::Page {
            items: items.collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

/// The text to search commands for, in lower case. Repeated searches would reveal their arguments.
fn command_filter(call: &Call, query: &ListQuery) -> Result<Option<String>, Error> {
    let text = query.filter("command");
    if text.is_some() && !call.rights.sees_payloads() {
        let detail = "this token cannot read payloads, so it cannot search commands; use a token created with --payloads";
        return Err(Error::new(Code::Forbidden, detail));
    }
    Ok(text.map(str::to_lowercase))
}

fn has_command(job: &JobTemplate, part: &str) -> bool {
    let command = wire::CommandJob::from_payload(&payload_out(&job.payload));
    let line = command
        .ok()
        .and_then(|it| it.shell.or_else(|| Some(it.argv?.join(" "))));
    line.is_some_and(|line| line.to_lowercase().contains(part))
}

pub(super) async fn list_upcoming(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let count = call.number("count", &limits::PREVIEW_COUNT)?;
    let count = width::to_usize(count.unwrap_or(u64::from(defaults::OCCURRENCES)));
    let found = api.long_read(move |api| {
        let reader = api.replica.read();
        let only = call.param("tenant")?;
        let is_reached = |no| {
            let name = reader.tenants.get(&no).map(|row| row.id.as_str());
            name.is_some_and(|name| call.rights.any(|it| it.allows_tenant(name)))
                && (only.is_none() || only == name)
        };
        let entries = reader.upcoming(reader.now(), count, is_reached)?;
        drop(reader);
        let mut occurrences = Vec::with_capacity(entries.len());
        for entry in entries {
            let reader = api.replica.read();
            let id = ScheduleId::new(&entry.id).ok();
            let row = id
                .map(|id| reader.schedule(entry.tenant, &id))
                .transpose()?;
            let owner = reader.tenants.get(&entry.tenant);
            let Some(((row, status), owner)) = row.flatten().zip(owner) else {
                continue;
            };
            if !call.rights.any(|it| {
                it.allows_tenant(owner.id.as_str()) && it.allows_work_in(&reader, row.queue)
            }) {
                continue;
            }
            let tenant = owner.id.clone();
            drop(reader);
            let view = view_schedule(api, &call, &tenant, &row, &status);
            let shown = view.show(&status, total_open(&status), true);
            occurrences.extend(shown.status.and_then(|status| status.next).map(|next| {
                wire::Upcoming {
                    tenant: tenant.to_string(),
                    schedule_id: entry.id,
                    queue: shown.queue.unwrap_or_default(),
                    next,
                }
            }));
        }
        Ok(wire::UpcomingOccurrences { occurrences })
    });
    Reply::json(200, &found.await?)
}

pub(super) async fn days(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let today = DayTally::day_of(api.leader.now().shown());
    let (_, status) = schedule_rows(&api.replica.read(), &call.tenant()?, &call.schedule()?)?;
    let one = |day: i64| {
        let tally = status.days.get(day);
        let (year, month, day) = civil_from_days(day);
        wire::ScheduleDay {
            date: format!("{year:04}-{month:02}-{day:02}"),
            succeeded: tally.succeeded,
            failed: tally.failed,
            cancelled: tally.cancelled,
            worst_lateness_ms: tally.worst_lateness.0,
        }
    };
    let days = (today - DayTally::DAYS + 1..=today).map(one).collect();
    Reply::json(200, &wire::ScheduleDays { days })
}

pub(super) fn state_word(state: &ScheduleState) -> &'static str {
    match state {
        ScheduleState::Active => "active",
        ScheduleState::Paused(_) => "paused",
        ScheduleState::Completed { .. } => "completed",
    }
}

pub(super) async fn next(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let count = call.number("count", &limits::PREVIEW_COUNT)?;
    let count = count.unwrap_or(u64::from(defaults::OCCURRENCES));
    let count = width::to_usize(count);
    let tenant = call.tenant()?;
    let (row, status) = schedule_rows(&api.replica.read(), &tenant, &call.schedule()?)?;
    let compiled = reads::compile(&api, &call, &tenant, (&row, &status))?;
    let zones = api.compiler.zones(&api.replica.memory().calendar_data);
    // A paused schedule shows what it would do if it were resumed now.
    let now = api.leader.now().shown();
    let next = match status.state {
        ScheduleState::Active => status.next,
        _ => punctual_calendar::planner::plan_after(&compiled, status.cursor.max(now)).next,
    };
    let mut occurrences = upcoming(next, &compiled, count + 1);
    let left = row
        .spec
        .rule
        .max_occurrences
        .map(|max| width::to_usize(max.saturating_sub(status.created_count)));
    let most = left.map_or(count, |left| left.min(count));
    let is_over = match compiled.after_end() {
        // An `after_end` rule counts from the end of each run, so only its next time is listed. Ask the rule whether
        // more can follow.
        Some(_) => compiled.next(now).is_none(),
        // A chained schedule lists no times of its own, but it is never exhausted, because its parent schedules start
        // it.
        None => occurrences.len() <= count && row.spec.rule.parents().is_none(),
    };
    let exhausted = is_over || left.is_some_and(|left| left <= most.min(occurrences.len()));
    occurrences.truncate(most);
    let answer = wire::NextOccurrences {
        occurrences: occurrences
            .into_iter()
            .map(|o| wire::PlannedOccurrence {
                nominal_at: o.nominal_at,
                due_at: o.due_at,
                local: o.local,
            })
            .collect(),
        exhausted,
        warnings: warnings(&compiled, now),
        tzdata: zones.release().to_owned(),
    };
    Reply::json(200, &answer)
}

pub(super) async fn occurrences(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let (name, id) = (call.tenant()?, call.schedule()?);
    let only_skips = call.flag("skipped")? || query.filter("skipped") == Some("true");
    let page = api.long_read(move |api| {
        let (row, status) = schedule_rows(&api.replica.read(), &name, &id)?;
        let now = api.leader.now();
        let view = view_schedule(api, &call, &name, &row, &status);
        let lapsed = view.lapsed(&status, now);
        let tenant = row.tenant;
        let listing = ListReader::of(&api.replica);
        let position = query.position.as_deref().and_then(|p| p.split_first());
        let (is_open, place) = match position {
            None => (!only_skips, None),
            Some((part, place)) => (*part == OPEN, (!place.is_empty()).then_some(place)),
        };
        let is_command = row.spec.template.kind.as_str() == punctual_base::command_job::KIND;
        let with_program = |mut record: v1::OccurrenceRecord| {
            let is_manual = matches!(
                record.cause,
                Some(wire::Cause::Triggered | wire::Cause::Replay)
            );
            if let Some(run) = record
                .execution_id
                .as_ref()
                .filter(|_| is_command && is_manual)
            {
                record.other_program =
                    punctual_problems::other_program(&api.replica.read(), tenant, run)
                        .map(|it| it.program);
            }
            record
        };
        let mut items = Vec::new();
        if is_open {
            let size = PageLimits::of(query.page_size);
            let page = listing.open_executions_of(tenant, &id, place, size, |_| true)?;
            items.extend(page.items.iter().filter_map(open_record).map(with_program));
            if page.next.is_some() || items.len() >= query.page_size {
                let next = match page.next {
                    Some(next) => [&[OPEN], next.as_slice()].concat(),
                    None => vec![ENDED],
                };
                let next_cursor = query.next(Some(next));
                return Ok(wire::Page { items, next_cursor });
            }
        }
        let size = PageLimits::of(query.page_size - items.len());
        let start = place.filter(|_| !is_open);
        let found = listing.filtered_history(
            (tenant, &id),
            row.incarnation,
            &lapsed,
            (start, size),
            only_skips,
        )?;
        items.extend(found.items.iter().map(occurrence_row_out).map(with_program));
        let next = found.next.map(|next| [&[ENDED], next.as_slice()].concat());
        Ok(wire::Page {
            items,
            next_cursor: query.next(next),
        })
    });
    Reply::json(200, &page.await?)
}

pub(super) async fn generations(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let page = api.long_read(move |api| {
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let listing = ListReader::of(&api.replica);
        let start = query.position.as_deref();
        let found = listing.generations(no, &id, start, query.size())?;
        let found = found.ok_or(Refusal::ScheduleNotFound)?;
        let memory = api.replica.memory();
        let is_first = query.position.is_none();
        let items = found.items.iter().enumerate().map(|(i, row)| {
            let queue = queue_name_of(&memory, row.queue);
            v1::Generation::from(wire::Fields::<v1::Generation> {
                generation: row.generation,
                current: is_first && i == 0,
                since: Some(row.updated_at.into()),
                revision: row.revision.to_string(),
                schedule: call.rights.redact_schedule(definition_out(
                    row,
                    &tenant,
                    queue,
                    !query.is_full,
                )),
            })
        });
        Ok(wire::Page {
            items: items.collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

/// The first byte of a pagination position that points into the unfinished executions. The last listed id follows it.
const OPEN: u8 = b'o';
/// The first byte of a pagination position that points into the history of ended occurrences.
const ENDED: u8 = b'f';

fn open_record(found: &punctual_state::reader::StoredExecution) -> Option<v1::OccurrenceRecord> {
    let row = found.execution();
    let occurrence = row.occurrence.as_ref()?;
    let at = occurrence.nominal_at.unwrap_or(row.created_at);
    let mut record = created_out(row.cause, occurrence.incarnation, at);
    record.execution_id = Some(row.id.to_string());
    record.state = Some(found.state());
    Some(record)
}

pub(super) async fn preview(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Preview = call.body()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let count = body.count.unwrap_or(defaults::OCCURRENCES);
    let count = issues.count(&root.key("count"), count, &limits::PREVIEW_COUNT);
    let owner = match &body.tenant {
        Some(text) => tenant_name(&mut issues, &root.key("tenant"), text),
        None => Some(TenantId::default_tenant()),
    };
    let name = body.schedule_id.as_deref();
    let name = name.and_then(|text| schedule_name(&mut issues, &root.key("schedule_id"), text));
    let has_calendars = body
        .rule
        .calendars
        .as_ref()
        .is_some_and(|names| !names.is_empty());
    if has_calendars {
        // A calendar may have just been written through another node.
        api.consensus.read_barrier().await?;
    } else if body.tenant.is_some() && body.schedule_id.is_none() {
        issues.add(
            &root.key("tenant"),
            "invalid",
            "is valid only with schedule_id or rule.calendars",
        );
    }
    let reached = owner
        .as_ref()
        .filter(|id| call.rights.may(Permission::Read) && call.rights.allows_tenant(id.as_str()));
    let no = reached.and_then(|id| tenant_no(&api.replica.memory(), id).ok());
    let calendars = Arc::clone(&api.replica.memory().calendar_data);
    let zones = api.compiler.zones(&calendars);
    let identity = owner.zip(name).map(|(owner, id)| identity(&owner, &id));
    let now = api.runtime.clock().wall();
    let context = RuleContext {
        zones: &zones,
        calendars: &|name| api.compiler.calendar(&calendars, no?, name),
        now,
        previous: None,
        identity: identity.as_deref().unwrap_or("default/preview"),
    };
    let found = rule(&mut issues, &root.key("rule"), body.rule, context);
    let (_, compiled) = issues.finish_with(found)?;
    let after = body.after.map_or(now, |i| i.0);
    let count = width::to_usize(count.into());
    let release = zones.release().to_owned();
    // Use a blocking thread, because computing a thousand occurrences of a complex rule takes milliseconds.
    let shown = api
        .long_read(move |_| {
            // Warnings always cover the future, even if the preview starts at another time.
            let preview = Preview {
                warnings: compiled.warnings_from(now),
                ..compiled.preview(&release, after, count)
            };
            Ok(preview_out(preview))
        })
        .await?;
    Reply::json(200, &shown)
}
