//! Handlers: thin; each file begins with the rows of its calls.

pub mod audit;
pub mod backup;
pub(crate) mod backup_status;
mod batches;
mod brakes;
pub(crate) mod calendars;
pub(crate) mod channels;
pub mod cluster;
mod dead_letters;
mod dev_clock;
pub mod executions;
pub mod explain;
mod feed;
mod forecast;
mod hosts;
pub mod kinds;
mod label_index;
pub mod leases;
mod logs;
mod moves;
pub mod operations;
mod overview;
mod pauses;
pub(crate) mod plans;
pub(crate) mod providers;
pub mod queues;
pub(crate) mod resources;
pub mod schedules;
pub(crate) mod sso;
mod subscriptions;
pub mod system;
mod tenant_deletion;
pub mod tenants;
mod throttles;
pub mod tokens;
mod tzdata;
pub mod workers;

use serde::Serialize;

use crate::access::Right;
use crate::actions::{Done, unexpected};
use crate::call::Call;
use crate::control;
use crate::convert::filters::reversed;
use crate::cursor::ListQuery;
use crate::problem::{Code, Error};
use crate::reply::Reply;
use crate::routes::Route;
use punctual_base::ids::Revision;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_wire::Instant;

/// Every call.
#[must_use]
pub fn all() -> Vec<Route> {
    let mut rows = needing(Right::Produce, schedules::routes());
    rows.extend(needing(Right::Produce, executions::routes()));
    rows.extend(needing(Right::Produce, dead_letters::routes()));
    rows.extend(needing(Right::Produce, operations::routes()));
    rows.extend(needing(Right::Produce, batches::routes()));
    rows.extend(needing(Right::Operate, hosts::routes()));
    rows.extend(control::routes());
    rows.extend(explain::routes());
    rows.extend(needing(Right::Operate, calendars::routes()));
    rows.extend(needing(Right::Operate, channels::routes()));
    rows.extend(needing(Right::Operate, subscriptions::routes()));
    rows.extend(tzdata::routes());
    rows.push(forecast::route());
    rows.extend(needing(Right::Operate, queues::routes()));
    rows.extend(needing(Right::Operate, kinds::routes()));
    rows.extend(needing(Right::Operate, throttles::routes()));
    rows.extend(needing(Right::Operate, brakes::routes()));
    rows.extend(needing(Right::Operate, tenants::routes()));
    rows.extend(needing(Right::Operate, label_index::routes()));
    rows.push(tenant_deletion::route());
    rows.extend(needing(Right::Work, leases::routes()));
    rows.extend(logs::routes());
    rows.extend(needing(Right::Operate, workers::routes()));
    rows.extend(audit::routes());
    rows.extend(feed::routes());
    rows.extend(tokens::routes());
    rows.extend(sso::routes());
    rows.push(overview::route());
    rows.extend(cluster::routes());
    rows.extend(backup::routes());
    rows.push(backup_status::route());
    rows.extend(system::routes());
    rows.into_iter().map(control::with_force).collect()
}

/// The rows of one area, with what those ask that say nothing themselves.
fn needing(right: Right, mut rows: Vec<Route>) -> Vec<Route> {
    for row in &mut rows {
        row.needs = row.needs.or(Some(right));
    }
    rows
}

/// For a repeat: the definition that it asks for, and the revision that it was answered with. With those of now, a client
/// would take somebody else's change for its own, and overwrite it.
fn first_written<T>(done: &Done, asked: T) -> Option<(T, Revision)> {
    match done.outcome {
        Outcome::Written { revision, .. } if done.is_replayed => Some((asked, revision)),
        _ => None,
    }
}

/// The answer to a write.
fn written_reply<T: Serialize>(done: &Done, shown: &(T, Revision)) -> Result<Reply, Error> {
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

/// The answer to a deletion.
fn deleted_reply(done: &Done) -> Reply {
    Reply::empty()
        .at_index(done.index)
        .outcome(Written::Deleted)
        .replayed(done.is_replayed)
}

/// Reads a filter that is an instant.
fn instant_filter(query: &ListQuery, name: &str) -> Result<Option<Timestamp>, Error> {
    let read = |text: &str| {
        text.parse::<Instant>()
            .map(|i| i.0.logged())
            .map_err(|detail| Error::parameter(format!("query:{name}"), detail))
    };
    query.filter(name).map(read).transpose()
}

/// Reads two filters that are the ends of a range of time.
fn range_filter(
    query: &ListQuery,
    from: &str,
    to: &str,
) -> Result<(Option<Timestamp>, Option<Timestamp>), Error> {
    let range = (instant_filter(query, from)?, instant_filter(query, to)?);
    match reversed(range.0, range.1) {
        Some(detail) => Err(Error::parameter(format!("query:{from}"), detail)),
        None => Ok(range),
    }
}

/// Reads a filter that is one of some words, or several of them separated by commas.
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
                format!("{word:?} is not one of {known}"),
            )
        })
    });
    words.collect::<Result<Vec<_>, _>>().map(Some)
}

/// For `If-None-Match: *`: what exists is a failed precondition, not a conflict.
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
