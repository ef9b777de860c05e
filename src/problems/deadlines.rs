//! Finds the things that stop working on a known date, such as tokens and holiday calendars.
//! `punctual status`, the web console, metrics, warnings and problems all get these dates from this module.
//!
//! Invariant: deadlines are computed from the replicated state, so they survive a change of leader. Certificate
//! expiries are the only exception.

use std::sync::Arc;

use punctual_base::fault::Fault;
use punctual_base::ids::{CalendarId, TenantId, TenantNo, TokenId};
use punctual_base::rule::CalendarSpec;
use punctual_base::time::date::{CivilDate, days_from_civil};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::access::Token;
use punctual_state::replica::Replica;

/// A deadline is announced this long in advance.
pub const NOTICE: Millis = Millis::days(14);
/// A calendar gets an expiry warning only if its first and last dates are at least this far apart. A shorter list of
/// dates holds one-off exceptions, such as an office move, and does not need to be extended.
const LIST_SPAN: Millis = Millis::days(60);
const YEAR: Millis = Millis::days(365);

/// The thing that has a deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expiring {
    /// The certificate that expires first on the node with this id.
    Certificate(u64),
    Token(TokenId),
    /// A calendar whose list of dates runs out. The date is the last one that it lists.
    Calendar(CalendarId, CivilDate),
    /// A release of the time zone data.
    ZoneData(String),
}

/// An expiry, such as a token's, that is less than two weeks away or has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadline {
    pub of: Expiring,
    /// For a calendar's deadline, the tenant that owns the calendar. Only `stored_deadlines` fills it in. Other
    /// deadlines belong to the whole cluster.
    pub tenant: Option<(TenantNo, TenantId)>,
    /// When the deadline passes. This and every `now` in this module is the time that users see. After a clock
    /// correction, that differs from the replicated log's time.
    pub at: Timestamp,
    pub has_passed: bool,
}

/// Splits the name of a time zone data release, such as `2025b` or `2025b-rearguard`, into its year and the rest.
/// Returns `None` for a name in any other format.
pub(crate) fn iana_version(release: &str) -> Option<(u16, &str)> {
    let (year, rest) = release.split_at_checked(4)?;
    rest.starts_with(|it: char| it.is_ascii_lowercase())
        .then_some((year.parse().ok()?, rest))
}

fn midnight(year: i64, month: u8, day: u8) -> Timestamp {
    Timestamp::from_millis(days_from_civil(year, month, day) * 86_400_000)
}

impl Deadline {
    fn if_near(of: Expiring, at: Timestamp, now: Timestamp) -> Option<Self> {
        (at < now.plus(NOTICE)).then_some(Self {
            of,
            tenant: None,
            at,
            has_passed: at <= now,
        })
    }

    #[must_use]
    pub fn of_certificate(node: u64, end: Timestamp, now: Timestamp) -> Option<Self> {
        Self::if_near(Expiring::Certificate(node), end, now)
    }

    fn of_token(token: &Token, log_time: Timestamp) -> Option<Self> {
        let end = token.deadline(log_time)?.shown();
        Self::if_near(Expiring::Token(token.id.clone()), end, log_time.shown())
    }

    /// The deadline of a calendar whose list of dates is running out: the end of its last date, in
    /// UTC.
    #[must_use]
    pub fn of_calendar(id: &CalendarId, spec: &CalendarSpec, now: Timestamp) -> Option<Self> {
        let lists = [&spec.exclude_dates, &spec.include_dates];
        let first = lists.iter().filter_map(|it| it.first()).min()?;
        let last = lists.iter().filter_map(|it| it.last()).max()?;
        let [from, to] = [first, last].map(|it| midnight(it.year.into(), it.month, it.day));
        let end = (to.since(from) >= LIST_SPAN).then_some(to.plus(Millis::days(1)))?;
        Self::if_near(Expiring::Calendar(id.clone(), *last), end, now)
    }

    /// Returns the deadline for updating the time zone data `release`, which is when the data is a year old. The year
    /// counts from `activated`, or from the end of the year in the release's name if that is earlier. For example,
    /// `2025b` is due by 1 January 2027 at the latest.
    fn of_zone_data(release: &str, activated: Option<Timestamp>, now: Timestamp) -> Option<Self> {
        let by_name = iana_version(release).map(|(year, _)| midnight(i64::from(year) + 2, 1, 1));
        let by_use = activated.map(|at| at.plus(YEAR));
        let end = by_name.into_iter().chain(by_use).min()?;
        Self::if_near(Expiring::ZoneData(release.to_owned()), end, now)
    }

    /// The kind and name of the expiring object, such as `token` and its id, as the API and the metric show them.
    #[must_use]
    pub fn labels(&self) -> (&'static str, String) {
        match &self.of {
            Expiring::Certificate(node) => ("certificate", node.to_string()),
            Expiring::Token(id) => ("token", id.to_string()),
            Expiring::Calendar(id, _) => ("calendar", id.to_string()),
            Expiring::ZoneData(release) => ("tzdata", release.clone()),
        }
    }

    #[must_use]
    pub fn tenant_name(&self) -> Option<&str> {
        self.tenant.as_ref().map(|(_, name)| name.as_str())
    }
}

/// Finds the deadlines of tokens, of the calendars that schedules use, and of the active time zone release. Sorts them
/// by distance from now, so that long-past deadlines do not hide current ones. Blocks on the store.
pub fn stored_deadlines(
    replica: &Replica,
    zone_release: Option<&str>,
    log_time: Timestamp,
) -> Result<Vec<Deadline>, Fault> {
    let now = log_time.shown();
    let (mut all, data) = {
        let state = replica.memory();
        let tokens = state.tokens.values();
        let all = Vec::from_iter(tokens.filter_map(|it| Deadline::of_token(it, log_time)));
        (all, Arc::clone(&state.calendar_data))
    };
    for calendar in data.calendars.values().flat_map(|it| it.values()) {
        let (no, id, latest) = (calendar.tenant, &calendar.id, calendar.versions.first());
        let Some(mut found) = latest.and_then(|it| Deadline::of_calendar(id, &it.spec, now)) else {
            continue;
        };
        let reader = replica.read();
        found.tenant = reader.tenants.get(&no).map(|it| (no, it.id.clone()));
        if found.tenant.is_some() && reader.calendar_use(no, id.as_str())? > 0 {
            all.push(found);
        }
    }
    let activated = data.zones.active.as_ref().map(|it| it.since.shown());
    all.extend(zone_release.and_then(|it| Deadline::of_zone_data(it, activated, now)));
    all.sort_by_key(|it| it.at.millis().abs_diff(now.millis()));
    Ok(all)
}

#[cfg(test)]
mod tests;
