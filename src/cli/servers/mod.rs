//! Implements the commands that the help lists under "Servers".

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod restore;
pub(crate) mod scheduled_backups;
pub(crate) mod serve;
pub(crate) mod store;
