//! Defines the reasons for stopping a handler.

use std::fmt;

/// Why a handler should stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Cancellation was requested. The job can still succeed, but any other outcome counts as cancelled.
    CancelRequested,
    /// The server has ended the lease for the given reason, so reporting an outcome would have no effect.
    LeaseLost(String),
    /// The lease could not be renewed and is about to end.
    LeaseEnding,
    /// The attempt has reached its time limit.
    TimedOut,
    /// The worker is being stopped.
    Shutdown,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CancelRequested => f.write_str("a cancel was requested"),
            Self::LeaseLost(reason) => write!(f, "the lease was lost ({reason})"),
            Self::LeaseEnding => {
                f.write_str("the lease could not be renewed and was about to expire")
            }
            Self::TimedOut => f.write_str("the attempt reached its time limit"),
            Self::Shutdown => f.write_str("the worker was stopped"),
        }
    }
}
