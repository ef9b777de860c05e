//! Provides the types and the macro for declaring metrics. One declaration produces both the `/metrics` output and the
//! entry in `docs/reference/metrics.md`.
//!
//! Invariant: a sample has one value for each label that its metric declares, in the same order.

use prometheus_client::metrics::histogram::Histogram;

/// The Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows, from 0 at the start of the process.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts observations in buckets.
    Histogram,
}

/// A metric's unit, which is also the suffix of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A plain number.
    Count,
    Seconds,
    Bytes,
}

/// The declaration of one metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name in `/metrics`, without the prefix `punctual_`.
    pub name: &'static str,
    pub kind: Kind,
    pub unit: Unit,
    /// Label names.
    pub labels: &'static [&'static str],
    pub help: &'static str,
    /// When operators should act on this metric, and how. Empty for purely informational metrics.
    pub advice: &'static str,
}

/// The value of a metric sample.
#[derive(Clone, Debug)]
pub enum Value {
    Whole(u64),
    /// A fraction, or a number that may be negative.
    Real(f64),
    Histogram(Histogram),
}

impl Value {
    /// Converts milliseconds to a value in seconds.
    #[must_use]
    pub fn seconds(ms: u64) -> Self {
        Self::Real(std::time::Duration::from_millis(ms).as_secs_f64())
    }

    /// Returns the value as a number, or `None` for a histogram.
    #[must_use]
    #[allow(
        clippy::cast_precision_loss,
        reason = "a metric loses nothing that matters above 2^53"
    )]
    pub const fn number(&self) -> Option<f64> {
        match self {
            Self::Whole(value) => Some(*value as f64),
            Self::Real(value) => Some(*value),
            Self::Histogram(_) => None,
        }
    }
}

/// The current value of one series of a metric.
#[derive(Clone, Debug)]
pub struct MetricSample {
    pub metric: &'static Metric,
    /// Label values, in the order that the metric declares them.
    pub labels: Vec<String>,
    pub value: Value,
}

/// Declares an enum with one variant per metric. Each declaration has the form
/// `Variant: Kind "name" Unit ["label" …] "help";`, with an optional `=> "advice"` after the help.
#[macro_export]
macro_rules! metrics {
    ($(#[$about:meta])* $table:ident {
        $($row:ident: $kind:ident $name:literal $unit:ident [$($label:literal)*] $help:literal $(=> $advice:literal)?;)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $table { $(#[doc = $help] $row,)* }

        impl $table {
            /// All metrics, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$row,)*];

            /// The metric's declaration.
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

            /// Creates a sample of this metric. `labels` must be in declaration order.
            #[must_use]
            pub fn sample(self, labels: &[&str], value: $crate::metric::Value) -> $crate::metric::MetricSample {
                $crate::metric::MetricSample {
                    metric: self.metric(),
                    labels: labels.iter().map(|label| (*label).to_owned()).collect(),
                    value,
                }
            }
        }
    };
}
