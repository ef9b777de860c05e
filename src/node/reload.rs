//! Reloads the certificates and the peer secret file on SIGHUP. If a file is unusable, that is logged and the previous
//! content stays in use.
//!
//! The secrets of HTTP jobs need no reload, because they are read for each request. The configuration file is read only
//! at startup.

use std::path::Path;
use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};

use super::NodeError;
use super::certificates::Certificates;
use punctual_base::rt::{AbortOnDrop, Runtime, blocking};
use punctual_config::ServeConfig;
use punctual_raft::net::PeerSecrets;

/// Keeps SIGHUP pending until [`on_hangup`]. A start can take long, and by default the signal would end the process.
/// Must be called before any thread is started.
pub(super) fn defer_hangup() -> Result<(), NodeError> {
    let blocked = SigSet::from(Signal::SIGHUP).thread_block();
    blocked.map_err(|errno| no_signals(errno.into()))
}

/// Starts a task that reloads on each SIGHUP. Dropping the handle stops the task.
pub(super) fn on_hangup(
    config: &ServeConfig,
    certificates: &Certificates,
    rt: &Arc<dyn Runtime>,
) -> Result<AbortOnDrop, NodeError> {
    let mut hangup = signal(SignalKind::hangup()).map_err(no_signals)?;
    let unblocked = SigSet::from(Signal::SIGHUP).thread_unblock();
    unblocked.map_err(|errno| no_signals(errno.into()))?;
    let (file, secrets) = (config.peer_secret_file.clone(), config.peer_secrets.clone());
    let certificates = certificates.all();
    let reload = move || {
        for certificate in &certificates {
            certificate.reload();
        }
        if let Some(path) = &file {
            reload_secret(path, &secrets);
        }
        tracing::info!(
            "SIGHUP: finished reloading certificates and secrets; other settings need a restart"
        );
    };
    let tasks = Arc::clone(rt);
    let task = async move {
        while hangup.recv().await.is_some() {
            blocking(tasks.as_ref(), reload.clone()).await;
        }
    };
    Ok(rt.spawn("reload", Box::pin(task)).into())
}

fn reload_secret(path: &Path, secrets: &PeerSecrets) {
    match punctual_config::read_peer_secret(path) {
        Ok(read) if read == *secrets => {}
        Ok(read) => {
            secrets.replace(&read);
            tracing::info!(file = %path.display(), "new peer connections use the new peer secret");
        }
        Err(why) => tracing::warn!("keeping the previous peer secret: {why}"),
    }
}

const fn no_signals(source: std::io::Error) -> NodeError {
    NodeError::System {
        what: "to install signal handlers",
        source,
    }
}
