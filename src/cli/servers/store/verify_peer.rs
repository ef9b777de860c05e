//! Implements `store verify --peer URL`. It downloads a backup and the log entries leading up to it from a running
//! node, and compares them with the local data.

use std::path::Path;

use super::{CACHE_BYTES, MEMTABLE_BYTES, compare_with, failed};
use crate::args::Connection;
use crate::block_on;
use crate::failure::Failure;
use punctual_backup::Incoming;
use punctual_base::record::{self, Format};
use punctual_client::Client;
use punctual_rocks::{RocksResourceLimits, read_image};
use punctual_state::backup::manifest::FOLDER;
use punctual_state::digest::compare::REPLAY_BYTES_MAX;
use punctual_state::memory::MemoryState;
use punctual_state::verify::VerifyReport;
use punctual_store::log::LogRecord;

/// Like [`compare_with`], for a running peer. The peer's backup is kept in the temporary directory during the
/// comparison.
pub(super) fn compare(
    own: &Path,
    url: &str,
    connection: &Connection,
    report: &mut VerifyReport,
) -> Result<Option<u64>, Failure> {
    let connection = Connection {
        server: url.to_owned(),
        ..connection.clone()
    };
    block_on(async {
        let client = connection.client()?;
        let mut backup = client.backup().await?;
        let mut incoming = Incoming::begin(&std::env::temp_dir()).map_err(failed)?;
        while let Some(piece) = backup.piece().await? {
            incoming.take(&piece).map_err(failed)?;
        }
        let (folder, _) = incoming.finish().map_err(failed)?;
        let compared = with_backup(own, &folder, &client, report).await;
        std::fs::remove_dir_all(&folder)
            .map_err(|e| Failure::other(format!("{}: {e}", folder.display())))?;
        compared
    })
}

async fn with_backup(
    own: &Path,
    folder: &Path,
    client: &Client,
    report: &mut VerifyReport,
) -> Result<Option<u64>, Failure> {
    let memory = RocksResourceLimits::new(CACHE_BYTES, MEMTABLE_BYTES);
    let image = read_image(&folder.join(FOLDER), &memory).map_err(failed)?;
    let last = MemoryState::load(image.as_ref())
        .map_err(failed)?
        .applied
        .position;
    let end = last.map_or(0, |at| at.index + 1);
    let mut next = report.applied.map_or(0, |index| index + 1);
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while next < end {
        let page = record::decode::<Vec<LogRecord>>(Format::Counted, &client.log(next).await?);
        let page = page.map_err(|error| failed(error.into_fault("the peer's log")))?;
        if bytes > REPLAY_BYTES_MAX
            || page
                .first()
                .is_none_or(|first| first.position.index != next)
        {
            return Ok(None);
        }
        for entry in page.into_iter().filter(|entry| entry.position.index < end) {
            (next, bytes) = (next + 1, bytes + entry.weight());
            entries.push(entry);
        }
    }
    compare_with(own, (image, &|_, _| Ok(entries.clone())), report).map_err(failed)
}
