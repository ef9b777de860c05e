//! Prints the lists, differences, progress and log lines that several commands share.

pub(crate) mod field_diff;
pub(crate) mod logging;
pub(crate) mod newer_server;
pub(crate) mod paging;
pub(crate) mod progress;
