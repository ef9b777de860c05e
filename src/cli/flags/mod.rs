//! Defines the flags that several commands share, and converts them to requests.

pub(crate) mod command_job;
pub(crate) mod http_job;
pub(crate) mod notify;
pub(crate) mod request_body;
pub(crate) mod rules_and_times;
pub(crate) mod server_time;
pub(crate) mod settings;
pub(crate) mod time_limit;
