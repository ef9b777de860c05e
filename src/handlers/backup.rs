//! Handles the endpoints that download a backup and Raft log entries. A backup is the whole state at one log entry, and
//! any node can send one while it keeps working.
//!
//! Invariants:
//! 1. A backup contains every write that was acknowledged before the request.
//! 2. The files that a backup keeps on disk are released when the request ends. It always ends: by completing, by a
//!    disconnect, or because the client reads too slowly.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::{Sender, channel};

use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::reply::{Reply, StreamedBody};
use punctual_api::request::Call;
use punctual_api::routes::{EarlyRepeat, Route, handler};
use punctual_base::fault::Fault;
use punctual_base::rt::blocking;
use punctual_base::time::Millis;
use punctual_base::{limits, record};
use punctual_state::backup::archive::ArchiveWriter;
use punctual_state::backup::manifest::Manifest;
use punctual_state::memory::MemoryState;
use punctual_state::replica::log_index_of;
use punctual_validate::problem::{Code, Error};

/// Number of chunks that are read ahead of the connection.
const READ_AHEAD: usize = 2;
/// Minimum average download speed of a backup, after its first minute.
const MIN_BYTES_PER_SECOND: u64 = 1 << 20;
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The `Retry-After` delay while the node is sending the maximum number of backups.
const RETRY_AFTER: Millis = Millis::secs(30);
const TAR: &str = "application/x-tar";
const BYTES: &str = "application/octet-stream";
const LOG_PAGE: u64 = 1 << 20;

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/cluster/backup", "getBackup", handler!(get, Small))
            .summary(
                "cluster",
                "A tar archive of the whole state at one log entry, including payloads. Its last file, `manifest`, lists the \
                 others; a backup without it is truncated. `punctual backup` verifies and restores it. If the node has a \
                 recovery key, the archive also holds the certificate authority and the node's settings, encrypted to that key.",
            )
            .reads()
            .needs(Permission::Administer)
            .repeated_early(EarlyRepeat::Other)
            .raw_response(200, "The backup.", TAR)
            .errors(&[Code::TooManyRequests]),
        Route::new("GET", "/v1/cluster/log", "getLog", handler!(log, Small))
            .summary("cluster", "This node's log entries in their internal format, including payloads, about 1 MiB per request. Used \
             by `punctual store verify --peer`.")
            .reads()
            .param("from_index", "integer", "Index of the first entry to return. If that entry was purged, the oldest remaining entry is first.")
            .needs(Permission::Administer)
            .raw_response(200, "The entries.", BYTES),
    ]
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let place = api.backups.try_take(&None, 1).ok_or_else(|| {
        let detail = "this node is already sending the maximum number of backups; use another node or retry later";
        Error::new(Code::TooManyRequests, detail).after(RETRY_AFTER)
    })?;
    if call.request.method == "HEAD" {
        return Ok(Reply::raw(200, TAR, Bytes::new()));
    }
    let packing = api.long_read(pack).await?;
    let (index, total) = (packing.manifest().index, packing.total());
    let (sender, source) = channel(READ_AHEAD);
    let seconds = total / MIN_BYTES_PER_SECOND;
    let deadline = GRACE_PERIOD.saturating_add(Duration::from_secs(seconds));
    let sending = Arc::clone(&api);
    let task = async move {
        tracing::info!(index, bytes = total, "sending a backup");
        if tokio::time::timeout(deadline, send(&sending, packing, sender))
            .await
            .is_err()
        {
            tracing::warn!(
                index,
                "a backup was aborted because the client read it too slowly"
            );
        }
        drop(place);
    };
    let _ends_by_itself = api.runtime.spawn("backup", Box::pin(task));
    Ok(Reply::stream(TAR, StreamedBody::new(Some(total), source)).at_index(index))
}

async fn log(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let from = call
        .number("from_index", &limits::LIMIT_VALUE)?
        .unwrap_or(0);
    let entries = api
        .long_read(move |api| Ok(api.consensus.entries(from, LOG_PAGE)?))
        .await?;
    let mut bytes = Vec::new();
    record::encode(&entries, &mut bytes).map_err(|error| Fault::invariant(error.to_string()))?;
    Ok(Reply::raw(200, BYTES, Bytes::from(bytes)))
}

fn pack(api: &Api) -> Result<ArchiveWriter, Error> {
    let checkpoint = api.replica.store().checkpoint();
    let mut checkpoint = checkpoint.inspect_err(|it| api.consensus.note_failed_check(it))?;
    let state = MemoryState::load_cluster(checkpoint.view()?.as_ref())?;
    let about = Manifest {
        cluster: api.config.cluster.clone(),
        cluster_id: state.cluster.id,
        index: log_index_of(&state),
        log_time: state.applied.now.shown(),
        taken_at: api.runtime.clock().wall(),
        version: api.config.version.to_owned(),
        level: state.cluster.level(),
        zones: api
            .compiler
            .zones(&state.calendar_data)
            .release()
            .to_owned(),
        files: Vec::new(),
    };
    if let Some(complete) = api.backup_completer.get() {
        checkpoint =
            complete(api, checkpoint, &about).map_err(|why| Error::new(Code::Internal, why))?;
    }
    Ok(ArchiveWriter::new(checkpoint, about))
}

/// Reads and sends the archive in chunks, until it ends or the client disconnects.
async fn send(api: &Api, mut packing: ArchiveWriter, sender: Sender<io::Result<Bytes>>) {
    loop {
        let consensus = Arc::clone(&api.consensus);
        let read = blocking(api.runtime.as_ref(), move || {
            let piece = packing.next_chunk();
            if let Err(fault) = &piece {
                consensus.note_failed_check(fault);
            }
            (packing, piece)
        });
        let Some((rest, piece)) = read.await else {
            return;
        };
        packing = rest;
        let piece = match piece {
            Ok(Some(piece)) => Ok(Bytes::from(piece)),
            Ok(None) => return,
            Err(fault) => {
                tracing::error!(%fault, "a backup was aborted; take it from another node, and check this node's disk");
                Err(io::Error::other("the node cannot read its state"))
            }
        };
        let is_last = piece.is_err();
        if sender.send(piece).await.is_err() || is_last {
            return;
        }
    }
}
