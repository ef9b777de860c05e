//! Formats a parsed cron expression as normalised text. Weekdays appear by name and `H` as its resolved value, so users
//! can see at once if they chose the wrong dialect.
//!
//! Invariant: parsed in the Unix dialect, the text matches the same local times as the original.

use super::CronExpr;
use super::field::{CronField, CronItem, FieldExpr};

/// Formats the whole expression, without a time zone prefix.
pub(crate) fn expr(e: &CronExpr) -> String {
    let fields = [
        (e.second.as_ref(), CronField::Second),
        (Some(&e.minute), CronField::Minute),
        (Some(&e.hour), CronField::Hour),
        (Some(&e.day_of_month), CronField::DayOfMonth),
        (Some(&e.month), CronField::Month),
        (Some(&e.day_of_week), CronField::DayOfWeek),
        (e.year.as_ref(), CronField::Year),
    ];
    let texts = fields
        .iter()
        .filter_map(|(f, kind)| f.map(|f| field(f, *kind)));
    texts.collect::<Vec<_>>().join(" ")
}

/// Formats one field.
pub(crate) fn field(f: &FieldExpr, kind: CronField) -> String {
    let items = f.items.iter().map(|i| item(*i, kind));
    items.collect::<Vec<_>>().join(",")
}

fn item(item: CronItem, kind: CronField) -> String {
    match item {
        CronItem::Star { step: 1 } => "*".to_owned(),
        CronItem::Star { step } => format!("*/{step}"),
        CronItem::Question => "?".to_owned(),
        CronItem::Range { from, to, .. } if from == to => value(from, kind),
        CronItem::Range { from, to, step: 1 } => {
            format!("{}-{}", value(from, kind), value(to, kind))
        }
        CronItem::Range { from, to, step } => {
            format!("{}-{}/{step}", value(from, kind), value(to, kind))
        }
        CronItem::LastDay { before: 0 } => "L".to_owned(),
        CronItem::LastDay { before } => format!("L-{before}"),
        CronItem::LastWorkday => "LW".to_owned(),
        CronItem::NearestWorkday(day) => format!("{day}W"),
        CronItem::Nth { weekday, n } => format!("{}#{n}", value(weekday.into(), kind)),
        CronItem::LastOf { weekday } => format!("{}L", value(weekday.into(), kind)),
    }
}

/// Formats one value: weekdays by name, everything else as a number.
pub(crate) fn value(v: u16, kind: CronField) -> String {
    let wrapped = (v - kind.min()) % kind.size();
    match kind {
        CronField::DayOfWeek => kind
            .names()
            .get(usize::from(wrapped))
            .copied()
            .unwrap_or("?")
            .to_owned(),
        CronField::Month => (wrapped + kind.min()).to_string(),
        _ => v.to_string(),
    }
}
