//! Watches an external scheduler's directory, and requests a scan of its jobs when a file changes. So differences from
//! the manifests are found within seconds. If an event is lost, the periodic scan finds the change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use notify::{Event, RecursiveMode, Watcher as _};
use tokio::sync::Notify;

use punctual_client::Client;

/// File changes within this time cause only one scan of the jobs. The delay also lets an editor finish replacing a
/// file.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// Whether a file event should cause a scan of the jobs. Reads do not, or each scan would cause the next. Hidden files
/// do not, because cron ignores them.
fn is_change(event: &Event) -> bool {
    let is_hidden = |path: &std::path::PathBuf| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    !event.kind.is_access() && (event.paths.is_empty() || !event.paths.iter().all(is_hidden))
}

/// Requests a scan of the jobs whenever a file in `directory` changes. Returns only if the directory cannot be watched.
pub(super) async fn watch(directory: &Path, client: &Client, queue: &str) -> notify::Error {
    let changed = Arc::new(Notify::new());
    let signal = Arc::clone(&changed);
    let watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
        // After an error, such as an overflow, anything may have changed.
        if event.as_ref().ok().is_none_or(is_change) {
            signal.notify_one();
        }
    });
    let watching = watcher.and_then(|mut watcher| {
        watcher.watch(directory, RecursiveMode::NonRecursive)?;
        Ok(watcher)
    });
    let _watcher = match watching {
        Ok(watcher) => watcher,
        Err(error) => return error,
    };
    loop {
        changed.notified().await;
        tokio::time::sleep(DEBOUNCE).await;
        let _covered_by_this_scan = changed.notified().now_or_never();
        if let Err(error) = client.request_scan(queue).await {
            tracing::warn!(queue, %error, "could not request a scan; the next periodic scan will find the change");
        }
    }
}

#[cfg(test)]
mod tests {
    use notify::EventKind;
    use notify::event::{AccessKind, ModifyKind};

    use super::*;

    #[test]
    fn reads_and_hidden_files_are_not_changes() {
        let modified = EventKind::Modify(ModifyKind::Any);
        for (kind, paths, expected) in [
            (modified, vec!["/d/job"], true),
            (modified, vec!["/d/.job.swp", "/d/job"], true),
            (EventKind::Other, vec![], true),
            (modified, vec!["/d/.punctual"], false),
            (EventKind::Access(AccessKind::Any), vec!["/d/job"], false),
        ] {
            let add = |event: Event, path: &&str| event.add_path((*path).into());
            let event = paths.iter().fold(Event::new(kind), add);
            assert_eq!(is_change(&event), expected, "{event:?}");
        }
    }
}
