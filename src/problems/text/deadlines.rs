//! Describes deadlines, for problems, lists and warnings.

use crate::deadlines::{Deadline, Expiring};
use crate::symptom::SystemSymptom;
use crate::{NextStep, Symptom};
use punctual_wire::{Instant, Warning, v1};

/// Describes a deadline in one sentence.
#[must_use]
pub fn deadline_detail(deadline: &Deadline) -> String {
    let at = deadline.at;
    match (&deadline.of, deadline.has_passed) {
        (Expiring::Certificate(node), _) => {
            format!("A certificate of node {node} is valid only until {at}")
        }
        (Expiring::Token(id), false) => format!("Token {id} is in use, and expires at {at}"),
        (Expiring::Token(id), true) => {
            format!("Token {id} expired at {at} while in use, so its requests are rejected")
        }
        (Expiring::Calendar(id, last), _) => format!(
            "Calendar {id} lists no dates after {last}, so its schedules may run on later holidays"
        ),
        (Expiring::ZoneData(release), has_passed) => {
            let tense = if has_passed { "is" } else { "will soon be" };
            format!(
                "The time zone data {release} {tense} over a year old, so schedules can run at the wrong local time"
            )
        }
    }
}

/// Converts a deadline for a response.
#[must_use]
pub fn deadline_out(deadline: &Deadline) -> v1::Deadline {
    let (mut out, (kind, name)) = (v1::Deadline::default(), deadline.labels());
    (out.kind, out.name) = (kind.to_owned(), name);
    (out.at, out.passed) = (Instant(deadline.at), deadline.has_passed);
    out.tenant = deadline.tenant_name().map(str::to_owned);
    out.detail = deadline_detail(deadline);
    out.next_step = super::next_step(
        &NextStep::Renew(deadline.of.clone()),
        &Symptom::System(SystemSymptom::Deadline(deadline.clone())),
        super::AdviceTenant {
            name: deadline.tenant_name().unwrap_or_default(),
            has_others: true,
        },
        "",
    );
    out
}

/// Builds the warning that a calendar's list of dates is running out. It is shown for the calendar and its schedules.
#[must_use]
pub fn holidays_warning(deadline: &Deadline) -> Warning {
    Warning {
        code: "holidays_end".to_owned(),
        detail: format!(
            "{}; add the next dates, or remove the past ones if no more will follow",
            deadline_detail(deadline)
        ),
    }
}
