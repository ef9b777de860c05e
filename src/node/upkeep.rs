//! Keeps the state durable and the disk small.
//!
//! Purpose: flush the state store by age and by work done, so that a restart replays little and the log can be purged;
//! drop whole files below flushed watermarks; read for digests. Callers: `node` starts it on every node.
//! Bounds: at most [`FLUSH_AFTER`] or [`FLUSH_WEIGHT`] of work is replayed after a crash (the store itself flushes
//! when its memory budget is full).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use punctual_base::fault::Fault;
use punctual_base::rt::{Runtime, blocking};
use punctual_state::digest::below_watermarks;
use punctual_state::machine::Machine;
use punctual_state::replica::Replica;

/// Age of unflushed work at which it is flushed.
pub(super) const FLUSH_AFTER: Duration = Duration::from_secs(10);
/// Amount of unflushed work at which it is flushed. A batch of a hundred leases counts as a hundred.
pub(super) const FLUSH_WEIGHT: u64 = 120_000;
/// How often files below watermarks are looked for.
const DISCARD_EVERY: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Read for a digest at each look.
const DIGEST_BYTES: usize = 4 << 20;

/// What to do with a fault: production ends the process.
pub(super) type OnFault = Arc<dyn Fn(&Fault) + Send + Sync>;

/// Runs until dropped.
pub(super) fn keep(
    replica: Arc<Replica>,
    rt: Arc<dyn Runtime>,
    on_fault: OnFault,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut flushed_at = Instant::now();
        let mut discarded_at = Instant::now();
        loop {
            sleep(LOOK_EVERY).await;
            let waiting = replica.unflushed_weight();
            let due = flushed_at.elapsed() >= FLUSH_AFTER && waiting > 0;
            if due || waiting >= FLUSH_WEIGHT {
                let store = Arc::clone(&replica);
                let flushed = blocking(rt.as_ref(), move || store.flush().map(drop)).await;
                report(flushed, &on_fault);
                flushed_at = Instant::now();
            } else if waiting == 0 {
                flushed_at = Instant::now();
            }
            if replica.digests.is_reading() {
                let store = Arc::clone(&replica);
                // What follows from a failed read is decided in one place, `unreadable`, which has heard of it.
                let _heard = blocking(rt.as_ref(), move || store.digests.step(DIGEST_BYTES)).await;
            } else if discarded_at.elapsed() >= DISCARD_EVERY {
                let store = Arc::clone(&replica);
                let done = blocking(rt.as_ref(), move || discard(&store)).await;
                report(done, &on_fault);
                discarded_at = Instant::now();
            }
        }
    })
}

fn report(done: Option<Result<(), Fault>>, on_fault: &OnFault) {
    if let Some(Err(fault)) = done {
        on_fault(&fault);
    }
}

/// Drops whole files below the watermarks as they were before this call's own flush: a watermark that is not durable yet
/// could be lost, and with it the reason why the rows are absent.
fn discard(replica: &Replica) -> Result<(), Fault> {
    let cluster = replica.resident().cluster.clone();
    // Asked second: an image that is taken from here on has these watermarks, or higher ones.
    if replica.digests.is_reading() {
        return Ok(());
    }
    replica.flush()?;
    for (family, range) in below_watermarks(&cluster) {
        replica.store().discard_files(family, &range)?;
    }
    Ok(())
}
