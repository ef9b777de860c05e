//! Implements the API's endpoints, and generates the OpenAPI document that describes them.
//!
//! Each module begins with its routes, and [`all`] joins them with those of the control plane. The tests in `tests`
//! send requests through the whole API to a real state machine.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

mod activity;
mod audit;
mod backup;
mod backup_status;
mod batches;
mod calendars;
mod channels;
mod circuit_breakers;
mod cluster;
mod dead_letters;
mod dev_clock;
mod executions;
mod explain;
mod feed;
mod forecast;
mod hosts;
mod invitations;
mod json_writer;
mod kinds;
mod label_index;
mod leases;
mod logs;
pub mod manifest_schema;
mod metrics;
mod moved_times;
mod mutes;
pub mod openapi;
mod operations;
mod overview;
mod pauses;
mod plain_jobs;
mod problems;
mod queues;
mod restore;
mod schedules;
mod sso;
mod subscriptions;
mod system;
mod tenant_deletion;
mod tenants;
mod throttles;
mod tokens;
mod tzdata;
mod workers;
mod write_backs;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use problems::watch_problems;

use serde::Serialize;

use punctual_api::access::Permission;
use punctual_api::actions::{WriteResult, unexpected};
use punctual_api::cursor::ListQuery;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::Route;
use punctual_base::excerpt::excerpt;
use punctual_base::ids::Revision;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::execution::UNLISTED_LABEL;
use punctual_validate::convert::filters::reversed;
use punctual_validate::problem::{Code, Error};
use punctual_wire::Instant;

/// All routes of the API.
#[must_use]
pub fn all() -> Vec<Route> {
    let mut rows = needing(Permission::Produce, schedules::routes());
    rows.extend(needing(Permission::Produce, executions::routes()));
    rows.extend(needing(Permission::Produce, dead_letters::routes()));
    rows.extend(needing(Permission::Produce, operations::routes()));
    rows.extend(needing(Permission::Produce, batches::routes()));
    rows.extend(needing(Permission::Operate, hosts::routes()));
    rows.extend(punctual_control::routes());
    rows.extend(explain::routes());
    rows.extend(needing(Permission::Operate, calendars::routes()));
    rows.extend(needing(Permission::Operate, channels::routes()));
    rows.extend(needing(Permission::Operate, subscriptions::routes()));
    rows.extend(needing(Permission::Operate, mutes::routes()));
    rows.extend(tzdata::routes());
    rows.push(forecast::route());
    rows.extend(needing(Permission::Operate, queues::routes()));
    rows.extend(needing(Permission::Operate, kinds::routes()));
    rows.extend(needing(Permission::Operate, throttles::routes()));
    rows.extend(needing(Permission::Operate, circuit_breakers::routes()));
    rows.extend(needing(Permission::Operate, tenants::routes()));
    rows.extend(needing(Permission::Operate, label_index::routes()));
    rows.push(tenant_deletion::route());
    rows.extend(needing(Permission::Work, leases::routes()));
    rows.extend(logs::routes());
    rows.extend(needing(Permission::Operate, workers::routes()));
    rows.extend(audit::routes());
    rows.extend(feed::routes());
    rows.extend(tokens::routes());
    rows.extend(sso::routes());
    rows.extend(invitations::routes());
    rows.push(overview::route());
    rows.push(activity::route());
    rows.extend(problems::routes());
    rows.extend(cluster::routes());
    rows.extend(backup::routes());
    rows.extend(restore::routes());
    rows.push(backup_status::route());
    rows.extend(backup_status::write_routes());
    rows.extend(system::routes());
    rows
}

/// Makes `right` the required right of every route in `rows` that declares none.
fn needing(right: Permission, mut rows: Vec<Route>) -> Vec<Route> {
    for row in &mut rows {
        row.needs = row.needs.or(Some(right));
    }
    rows
}

/// If the request is a retry of an earlier write, returns `asked` with the revision of that write. Given the current
/// revision instead, a client could unknowingly overwrite someone else's change.
fn first_written<T>(done: &WriteResult, asked: T) -> Option<(T, Revision)> {
    match done.outcome {
        Outcome::Written { revision, .. } if done.is_replayed => Some((asked, revision)),
        _ => None,
    }
}

/// Builds the response to a write that created or updated an object.
fn written_reply<T: Serialize>(done: &WriteResult, shown: &(T, Revision)) -> Result<Reply, Error> {
    let (Outcome::Written { written, .. } | Outcome::Schedule { written, .. }) = done.outcome
    else {
        return Err(unexpected(&done.outcome));
    };
    let status = match written {
        Written::Created => 201,
        _ => 200,
    };
    let revision = first_written(done, ()).map_or(shown.1, |((), first)| first);
    Ok(Reply::json(status, &shown.0)?
        .etag(revision)
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

/// Builds the response to a deletion.
fn deleted_reply(done: &WriteResult) -> Reply {
    Reply::empty()
        .at_index(done.index)
        .outcome(Written::Deleted)
        .replayed(done.is_replayed)
}

/// Parses a timestamp filter.
fn instant_filter(query: &ListQuery, name: &str) -> Result<Option<Timestamp>, Error> {
    let read = |text: &str| {
        text.parse::<Instant>()
            .map(|i| i.0.logged())
            .map_err(|detail| Error::parameter(format!("query:{name}"), detail))
    };
    query.filter(name).map(read).transpose()
}

/// Parses the two filters that give the start and end of a time range.
fn range_filter(
    query: &ListQuery,
    from: &str,
    to: &str,
) -> Result<(Option<Timestamp>, Option<Timestamp>), Error> {
    let range = (instant_filter(query, from)?, instant_filter(query, to)?);
    match reversed(range.0.map(Timestamp::shown), range.1.map(Timestamp::shown)) {
        Some(detail) => Err(Error::parameter(format!("query:{from}"), detail)),
        None => Ok(range),
    }
}

/// Parses a filter with comma-separated values from a fixed set. `known` lists that set for error messages.
fn words<T>(
    query: &ListQuery,
    name: &str,
    known: &str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Option<Vec<T>>, Error> {
    let Some(text) = query.filter(name) else {
        return Ok(None);
    };
    let words = text.split(',').map(|word| {
        read(word).ok_or_else(|| {
            Error::parameter(
                format!("query:{name}"),
                format!("{:?} is not one of {known}", excerpt(word)),
            )
        })
    });
    words.collect::<Result<Vec<_>, _>>().map(Some)
}

/// With `If-None-Match: *`, reports an existing object as a failed precondition instead of a conflict.
fn precondition(call: &Call, error: Error) -> Error {
    let asked = call.request.header("if-none-match").ok().flatten();
    match error.code {
        Code::AlreadyExists if asked.is_some() => Error {
            code: Code::RevisionMismatch,
            ..error
        },
        _ => error,
    }
}
