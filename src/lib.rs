//! Punctual: a distributed job scheduler in one binary.
//!
//! Data goes one way: HTTP or CLI → command → Raft log → deterministic apply → store; effects after commit,
//! by the leader, as hints. `ARCHITECTURE.md` is the map; `STORAGE.md` lists every stored key.

pub use punctual_backup as backup;
pub use punctual_cli as cli;
pub use punctual_compare as compare;
pub use punctual_config as config;
pub use punctual_crontab as crontab;
pub use punctual_import as import;
pub use punctual_node as node;
pub use punctual_provider as provider;

/// For programs in Rust that talk to Punctual: the typed client, the worker loop, the JSON types, and conversions from the
/// types of `cron`, `chrono-tz` and `chrono`. The crate `punctual-client` alone is a smaller dependency.
pub use punctual_client::{self as client, worker};
pub use punctual_wire as wire;
