//! Implements the commands that the help lists under "Everyday".

pub(crate) mod batch;
pub(crate) mod channel;
pub(crate) mod compare;
pub(crate) mod dead_letters;
pub(crate) mod execution;
pub(crate) mod explain;
pub(crate) mod job_lines;
pub(crate) mod logs;
pub(crate) mod preview;
pub(crate) mod problem;
pub(crate) mod queue;
mod replace;
pub(crate) mod retry;
pub(crate) mod schedule;
pub(crate) mod shortcuts;
pub(crate) mod status;
pub(crate) mod stop;
