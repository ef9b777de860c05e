//! Punctual is a distributed job scheduler in one binary.
//!
//! Each write request becomes a command in the Raft log, and every node applies it deterministically to its store.
//! Applying a command also gives the leader hints, such as which timer to set. `ARCHITECTURE.md` describes the design,
//! and `STORAGE.md` lists every stored key.

pub use punctual_backup as backup;
pub use punctual_cli as cli;
pub use punctual_compare as compare;
pub use punctual_config as config;
pub use punctual_crontab as crontab;
pub use punctual_import as import;
pub use punctual_node as node;
pub use punctual_provider as provider;

/// The Rust client library: the typed client, the worker loop, the JSON types, and conversions from the types of
/// `cron`, `chrono-tz` and `chrono`. For a smaller dependency, use the crate `punctual-client` directly.
pub use punctual_client::{self as client, worker};
pub use punctual_wire as wire;
