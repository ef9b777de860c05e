//! Makes relative times, such as `--until 2h`, count from the server's clock, which may be a manual one.
//!
//! clap's value parsers take no context, and the server is known only after parsing. So a command line with a relative
//! time is parsed a second time if the clocks differ.

use std::cell::Cell;
use std::time::Duration;

use crate::args::Connection;
use crate::scheduling::import::server;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Timestamp};

/// The server's time is known only to the second, so a smaller difference than this is ignored.
const TOLERANCE_MS: i64 = 2_000;
const TIMEOUT: Duration = Duration::from_secs(3);

thread_local! {
    /// How many milliseconds the server's clock is ahead. `None` until a flag has needed the time.
    static OFFSET: Cell<Option<i64>> = const { Cell::new(None) };
}

/// The time from which relative times count.
pub(crate) fn now() -> Timestamp {
    let offset = OFFSET.get().unwrap_or(0);
    OFFSET.set(Some(offset));
    SystemClock.wall().shifted(offset)
}

/// Asks the server for its time if a flag needed it. Returns whether the command line must be parsed again.
pub(crate) fn adopt(connection: &Connection) -> bool {
    if OFFSET.get() != Some(0) {
        return false;
    }
    let asked = crate::block_on(async {
        let client = connection.client()?;
        Ok(tokio::time::timeout(TIMEOUT, server::time(&client))
            .await
            .ok())
    });
    // The command itself reports a server that cannot be reached.
    let offset = asked
        .ok()
        .flatten()
        .map(|at| at.millis() - SystemClock.wall().millis());
    OFFSET.set(offset.filter(|ms| ms.abs() > TOLERANCE_MS));
    OFFSET.get().is_some()
}
