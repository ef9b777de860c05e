//! Implements the commands that the help lists under "Limits and bulk changes".

pub(crate) mod circuit_breaker;
pub(crate) mod concurrency_key;
pub(crate) mod job_kind;
pub(crate) mod operation;
pub(crate) mod throttle;
