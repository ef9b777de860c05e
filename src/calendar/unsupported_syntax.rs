//! Lists other schedulers' notations that Punctual recognises but does not support, so that errors can say what to
//! write instead.
//!
//! Invariant: every `rule_unsupported` error corresponds to an entry of [`UnsupportedNotation::ALL`].

use super::error::{Code, RuleError};

macro_rules! notations {
    ($($(#[$doc:meta])* $name:ident: $what:literal, $instead:literal;)*) => {
        /// A schedule notation that is recognised but not supported.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum UnsupportedNotation { $($(#[$doc])* $name,)* }

        impl UnsupportedNotation {
            /// All unsupported notations.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// A message that says why the notation is not accepted.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self { $(Self::$name => $what,)* }
            }

            /// What to write instead.
            #[must_use]
            pub const fn instead(self) -> &'static str {
                match self { $(Self::$name => $instead,)* }
            }
        }
    };
}

notations! {
    /// Cron's `@reboot`.
    Reboot: "@reboot is not a time that can be scheduled", "start the job from the machine's init system, such as systemd";
    /// An interval alias such as `@every 10m`.
    EveryAlias: "@every is an interval, not a cron expression", "write \"every\": \"10m\" in the rule";
    /// An EventBridge rate such as `rate(5 minutes)`.
    Rate: "rate(…) is an interval, not a cron expression", "write \"every\": \"5m\" in the rule";
    /// A random range such as `0~30`.
    RandomRange: "a range with ~ (a random value) is not supported",
        "write H(0-30), which picks one stable value from the schedule's id";
    /// A systemd expression such as `Mon *-*-* 09:00` or `hourly`.
    OnCalendar: "systemd OnCalendar expressions are not supported",
        "write the same times as a cron expression, such as 0 * * * * for every hour";
    /// An offset from the last day combined with the nearest weekday, such as `L-3W`.
    NearestToLast: "L-n cannot be combined with W (nearest weekday)",
        "write LW for the last weekday, or nW for a fixed day";
    /// iCalendar's obsolete `EXRULE` property.
    ExRule: "EXRULE is not supported, because RFC 5545 dropped it", "list the dates in EXDATE or exclude_dates";
    /// The RRULE extensions `BYEASTER`, `RSCALE` and `SKIP`.
    RruleExtension: "the extensions BYEASTER, RSCALE and SKIP are not supported",
        "use the rule parts of RFC 5545 itself";
}

impl UnsupportedNotation {
    /// Builds the error for this notation. `pointer` is relative to the rule.
    pub(crate) fn to_error(self, pointer: &str) -> RuleError {
        let detail = format!("{}: {}", self.what(), self.instead());
        RuleError::new(pointer, Code::Unsupported, detail)
    }
}
