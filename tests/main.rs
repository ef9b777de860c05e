//! Combines the binary's integration tests into one program, so that they are linked only once.

mod cli_workflows;
mod client_failover;
mod command_line;
mod command_worker;
mod console;
mod cron;
mod dev_clock;
mod docs;
mod held_restore;
mod http_jobs;
mod https;
mod import;
mod interrupted_writes;
mod join;
mod killed_worker;
mod licences;
mod messages;
mod processes;
mod released_library;
mod running_nodes;
mod schedule_round_trip;
mod scheduled_backups;
mod settings;
mod tidy;
mod worker_conformance;

#[allow(unreachable_pub, reason = "it is public in the crate that owns it")]
#[path = "../jepsen/src/port.rs"]
mod port;
#[path = "../jepsen/src/skip.rs"]
mod skip;
