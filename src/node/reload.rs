//! Reloads the certificates, the peer secret file, `[oidc]` and `[http_calls]` on SIGHUP. If a file is unusable, that is
//! logged and the previous content stays in use.
//!
//! The secrets of HTTP jobs need no reload, because they are read for each request.

use std::path::Path;
use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};

use super::certificates::Certificates;
use super::http_calls::BuiltInHttpWorker;
use super::{NodeError, Reread};
use punctual_api::Api;
use punctual_base::rt::{AbortOnDrop, Runtime, blocking};
use punctual_config::ServeConfig;
use punctual_oidc::Sso;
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
        tracing::info!("SIGHUP: finished reloading certificates and secrets");
    };
    let tasks = Arc::clone(rt);
    let task = async move {
        while hangup.recv().await.is_some() {
            blocking(tasks.as_ref(), reload.clone()).await;
        }
    };
    Ok(rt.spawn("reload", Box::pin(task)).into())
}

/// Reloads the configuration file. It is separate from [`on_hangup`], which must work before the API exists.
pub(super) struct SettingsReloader {
    hangup: tokio::signal::unix::Signal,
    reread: Reread,
}

impl SettingsReloader {
    /// Must be called before [`on_hangup`], so that a signal during the start is not missed.
    pub(super) fn listen(reread: Reread) -> Result<Self, NodeError> {
        let hangup = signal(SignalKind::hangup()).map_err(no_signals)?;
        Ok(Self { hangup, reread })
    }

    /// Starts the built-in HTTP worker, and a task that reloads on each SIGHUP. Dropping the handle stops the task.
    pub(super) fn start(
        self,
        config: &ServeConfig,
        as_written: ServeConfig,
        api: &Arc<Api>,
    ) -> Result<(Arc<BuiltInHttpWorker>, AbortOnDrop), NodeError> {
        let calls = BuiltInHttpWorker::start(config, api)
            .map_err(|error| NodeError::Config(format!("http_calls: {error}")))?;
        let Self { mut hangup, reread } = self;
        let (mut config, own, worker) = (config.clone(), Arc::clone(api), Arc::clone(&calls));
        let task = async move {
            while hangup.recv().await.is_some() {
                let (api, calls, reread) =
                    (Arc::clone(&own), Arc::clone(&worker), Arc::clone(&reread));
                let (old, as_written) = (config.clone(), as_written.clone());
                let reload = move || reload_settings(&old, reread()?, as_written, &api, &calls);
                match blocking(own.runtime.as_ref(), reload).await {
                    Some(Ok(new)) => {
                        config = new;
                        tracing::info!(
                            "SIGHUP: reloaded [oidc] and [http_calls]; other settings need a restart"
                        );
                    }
                    Some(Err(why)) => {
                        tracing::error!("SIGHUP: keeping the previous settings: {why}")
                    }
                    None => {}
                }
            }
        };
        Ok((
            calls,
            api.runtime.spawn("reload settings", Box::pin(task)).into(),
        ))
    }
}

/// Applies both reloadable sections of `read`, or neither. Returns the configuration that is then in effect.
fn reload_settings(
    old: &ServeConfig,
    read: ServeConfig,
    mut as_written: ServeConfig,
    api: &Api,
    calls: &BuiltInHttpWorker,
) -> Result<ServeConfig, String> {
    if read.dev != old.dev {
        return Err("dev has changed, which needs a restart".to_owned());
    }
    let mut new = old.clone();
    (new.oidc, new.http_calls) = (read.oidc, read.http_calls);
    let mut issuers = Sso::new(&new.oidc).map_err(|(key, why)| format!("{key}: {why}"))?;
    // Keep the cached signing keys, with which machines can sign in while their issuer is down.
    if new.oidc.machines == old.oidc.machines
        && new.oidc.machine_session == old.oidc.machine_session
    {
        issuers.machines.clone_from(&api.sso.read().machines);
    }
    if new.http_calls != old.http_calls {
        calls
            .reload(&new)
            .map_err(|why| format!("http_calls: {why}"))?;
    }
    if let Some(inviter) = api.inviter.get() {
        *inviter.http_calls.lock() = crate::settings::http_calls_toml(&new);
    }
    (as_written.oidc, as_written.http_calls) = (new.oidc.clone(), new.http_calls.clone());
    crate::shared_settings::publish(&as_written, api);
    api.enable_sso(issuers);
    Ok(new)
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
