//! The form of the tables of metrics, and of the figures that fill them.
//!
//! Purpose: everything that is to be said about a metric stands in one row, from which `/metrics` and
//! `docs/reference/metrics.md` are written. Callers: [`crate::figures`] has the leader's table, `api` that of every node, and the
//! writer. Invariant: a figure has a label for each name in its row, in that order.

use prometheus_client::metrics::histogram::Histogram;

/// How a metric behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows, from 0 at the start of the process.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts values by size.
    Histogram,
}

/// What a metric is measured in; its name ends in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Things.
    Count,
    Seconds,
    Bytes,
}

/// A row of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// As in `/metrics`, without the prefix `punctual_`.
    pub name: &'static str,
    /// How it behaves.
    pub kind: Kind,
    /// What it is measured in.
    pub unit: Unit,
    /// Names of its labels.
    pub labels: &'static [&'static str],
    /// What it means.
    pub help: &'static str,
    /// When to look at it, and what to do then; empty: it explains others.
    pub advice: &'static str,
}

/// What is measured.
#[derive(Clone, Debug)]
pub enum Value {
    /// A whole number.
    Whole(u64),
    /// A fraction, or a number that may be negative.
    Real(f64),
    /// Many values.
    Spread(Histogram),
}

impl Value {
    /// Seconds of so many milliseconds.
    #[must_use]
    pub fn seconds(ms: u64) -> Self {
        Self::Real(std::time::Duration::from_millis(ms).as_secs_f64())
    }

    /// As one number; `None` for many values.
    #[must_use]
    #[allow(
        clippy::cast_precision_loss,
        reason = "a figure loses nothing that matters above 2^53"
    )]
    pub const fn number(&self) -> Option<f64> {
        match self {
            Self::Whole(value) => Some(*value as f64),
            Self::Real(value) => Some(*value),
            Self::Spread(_) => None,
        }
    }
}

/// One series of a metric, now.
#[derive(Clone, Debug)]
pub struct Figure {
    pub metric: &'static Metric,
    /// Values of the row's labels, in its order.
    pub labels: Vec<String>,
    /// What is measured.
    pub value: Value,
}

/// Makes a table: an enum with a variant a row. A row is
/// `Variant: Kind "name" Unit ["label" …] "help";`, with `=> "advice"` after the help where there is any.
#[macro_export]
macro_rules! metrics {
    ($(#[$about:meta])* $table:ident {
        $($row:ident: $kind:ident $name:literal $unit:ident [$($label:literal)*] $help:literal $(=> $advice:literal)?;)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $table { $(#[doc = $help] $row,)* }

        impl $table {
            /// Every row.
            pub const ALL: &'static [Self] = &[$(Self::$row,)*];

            /// What is to be said about it.
            #[must_use]
            pub const fn metric(self) -> &'static $crate::metric::Metric {
                match self {
                    $(Self::$row => &$crate::metric::Metric {
                        name: $name,
                        kind: $crate::metric::Kind::$kind,
                        unit: $crate::metric::Unit::$unit,
                        labels: &[$($label),*],
                        help: $help,
                        advice: concat!($($advice)?),
                    },)*
                }
            }

            /// One figure of it; `labels` in the order of the row.
            #[must_use]
            pub fn figure(self, labels: &[&str], value: $crate::metric::Value) -> $crate::metric::Figure {
                $crate::metric::Figure {
                    metric: self.metric(),
                    labels: labels.iter().map(|label| (*label).to_owned()).collect(),
                    value,
                }
            }
        }
    };
}
