//! Notations of other programs that could be taken for a rule.
//!
//! Purpose: a reader of another scheduler's documentation gets told what to write here, instead of
//! a syntax error. Callers: the parsers of `cron` and `rrule`.
//! Invariant: nothing is refused as `rule_unsupported` that is not in [`Notation::ALL`].

use super::error::{Code, RuleError};

macro_rules! notations {
    ($($(#[$doc:meta])* $name:ident: $what:literal, $instead:literal;)*) => {
        /// A notation that is recognised but not read.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Notation { $($(#[$doc])* $name,)* }

        impl Notation {
            /// Every refused notation.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// What it is, for people.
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
    /// `@reboot`.
    Reboot: "@reboot is not a time that can be scheduled", "start the job from the machine's init system, such as systemd";
    /// `@every 10m`.
    EveryAlias: "@every is an interval, not a cron expression", "write \"every\": \"10m\" in the rule";
    /// `rate(5 minutes)`.
    Rate: "rate(…) is an interval, not a cron expression", "write \"every\": \"5m\" in the rule";
    /// `0~30`.
    RandomRange: "a range with ~ (a random value) is not supported",
        "write H(0-30), which picks one stable value from the schedule's id";
    /// `Mon *-*-* 09:00`, `hourly`.
    OnCalendar: "systemd OnCalendar expressions are not supported",
        "write the same times as a cron expression, such as 0 * * * * for every hour";
    /// `L-3W`.
    NearestToLast: "L-n cannot be combined with W (nearest weekday)",
        "write LW for the last weekday, or nW for a fixed day";
    /// `EXRULE`.
    ExRule: "EXRULE is not supported, because RFC 5545 dropped it", "list the dates in EXDATE or exclude_dates";
    /// `BYEASTER`, `RSCALE`, `SKIP`.
    RruleExtension: "the extensions BYEASTER, RSCALE and SKIP are not supported",
        "use the rule parts of RFC 5545 itself";
}

impl Notation {
    /// The refusal, at a pointer below the rule.
    pub(crate) fn refuse(self, pointer: &str) -> RuleError {
        let detail = format!("{}: {}", self.what(), self.instead());
        RuleError::new(pointer, Code::Unsupported, detail)
    }
}
