//! Implements the commands that the help lists under "Schedules".

pub(crate) mod calendar;
pub(crate) mod forecast;
pub(crate) mod host;
pub(crate) mod import;
pub(crate) mod run_crontab;
pub(crate) mod tzdata;
