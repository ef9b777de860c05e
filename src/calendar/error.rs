//! Defines the errors for invalid rules, with a fixed set of codes. The API, the CLI and the importers show the
//! messages unchanged.
//!
//! Invariant: a message names the field, the character position where there is one, and the fix.

use std::fmt;

/// One validation error in a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// JSON pointer relative to the rule, such as `/cron`.
    pub pointer: String,
    /// One of [`CODES`].
    pub code: &'static str,
    /// A message for users: what is wrong, where, and what to write instead.
    pub detail: String,
}

impl RuleError {
    /// Creates an error for the rule's field at the JSON pointer `pointer`.
    pub(crate) fn new(pointer: impl Into<String>, code: Code, detail: impl Into<String>) -> Self {
        Self {
            pointer: pointer.into(),
            code: code.as_str(),
            detail: detail.into(),
        }
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.pointer, self.detail)
    }
}

impl std::error::Error for RuleError {}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident => $text:literal,)*) => {
        /// The error codes of [`RuleError`], as an enum to prevent typos.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Code { $($(#[$doc])* $name,)* }

        impl Code {
            /// The code as shown to clients.
            pub(crate) const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }

        /// Every code that a [`RuleError`] can carry.
        pub const CODES: &[&str] = &[$($text,)*];
    };
}

codes! {
    /// Text that is not an expression of the dialect.
    Syntax => "cron_syntax",
    /// A character that no dialect knows.
    Character => "cron_character",
    /// Too many or too few fields for the dialect.
    FieldCount => "cron_field_count",
    /// A value outside its field.
    OutOfRange => "cron_out_of_range",
    /// A step larger than its field.
    StepTooLarge => "cron_step_too_large",
    /// Text that exceeds the length limit.
    TooLong => "rule_too_long",
    /// An expression that two dialects read differently.
    AmbiguousDialect => "dialect_ambiguous",
    /// The rule has no occurrence at any time.
    NoFutureOccurrence => "no_future_occurrence",
    /// A zone name that is not in the time zone database.
    UnknownZone => "time_zone_unknown",
    /// Two different zones for one rule.
    ZoneConflict => "time_zone_conflict",
    /// A zone whose data cannot be read.
    BrokenZone => "time_zone_unreadable",
    /// Another program's notation.
    Unsupported => "rule_unsupported",
    /// An interval or other duration that is out of range.
    Length => "duration_out_of_range",
    /// An invalid timestamp or local time.
    InstantSyntax => "instant_syntax",
    /// An instant or year outside 1970 to 2199.
    Horizon => "instant_out_of_range",
    /// An invalid ISO 8601 repeating interval.
    RepeatSyntax => "iso8601_syntax",
    /// An invalid RFC 5545 recurrence.
    RruleSyntax => "rrule_syntax",
    /// More list entries than allowed.
    TooMany => "rule_too_many",
    /// A calendar name that the tenant does not have.
    UnknownCalendar => "calendar_unknown",
    /// An invalid day rule in a calendar.
    CalendarSyntax => "calendar_syntax",
    /// A rule whose occurrences cannot be moved to another day.
    CannotRoll => "roll_impossible",
}
