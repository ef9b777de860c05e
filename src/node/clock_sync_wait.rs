//! Delays startup until the machine's time service has synchronised the clock. Just after a boot, the clock can be
//! hours ahead, and the cluster's time can never go back. This must run before anything reads the wall clock.
//!
//! Invariant: the wait ends when the machine has been up for [`BOOT_SYNC_TIME`]. Later starts skip the check.

use std::time::Duration;

use tokio::process::Command;
use tokio::time::{sleep, timeout};

use punctual_base::time::Millis;
use punctual_leader::clock::BOOT_SYNC_TIME;

const ASK_EVERY: Duration = Duration::from_secs(1);

/// Reads the clock's synchronisation status from `timedatectl`, because the packaged systemd unit forbids the system
/// call. Returns `None` if that fails, as in a container.
pub(super) async fn ask() -> Option<String> {
    let mut command = Command::new("timedatectl");
    let asked = command.arg("show").kill_on_drop(true).output();
    let said = timeout(ASK_EVERY * 5, asked).await.ok()?.ok()?;
    String::from_utf8(said.stdout).ok()
}

/// Whether a time service is enabled but has not synchronised the clock yet.
fn is_pending(said: &str) -> bool {
    ["NTP=yes", "NTPSynchronized=no"]
        .iter()
        .all(|wanted| said.lines().any(|line| line == *wanted))
}

pub(super) async fn wait(uptime: Millis, ask: impl AsyncFn() -> Option<String>) {
    let left = Millis(BOOT_SYNC_TIME.0.saturating_sub(uptime.0)).to_duration();
    let pending = async || ask().await.is_some_and(|said| is_pending(&said));
    if left.is_zero() || !pending().await {
        return;
    }
    tracing::info!(
        "waiting up to {} s for the time service to set the clock",
        left.as_secs()
    );
    let set = async {
        while pending().await {
            sleep(ASK_EVERY).await;
        }
    };
    if timeout(left, set).await.is_err() {
        tracing::warn!("the clock is not synchronised; starting anyway");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn startup_waits_for_clock_sync_only_just_after_boot() {
        // Each case has the uptime, whether NTP is enabled, the time until the clock is synchronised, and the expected
        // wait. Times are in seconds.
        for (uptime, service, set_after, waits) in [
            (10, Some("yes"), 0, 0),
            (10, Some("yes"), 4, 4),
            (10, Some("yes"), 999, 110),
            (120, Some("yes"), 999, 0),
            (10, Some("no"), 999, 0),
            (10, None, 999, 0),
        ] {
            let begun = tokio::time::Instant::now();
            let ask = async || {
                let is_set = begun.elapsed().as_secs() >= set_after;
                let word = if is_set { "yes" } else { "no" };
                Some(format!(
                    "CanNTP=yes\nNTP={}\nNTPSynchronized={word}\n",
                    service?
                ))
            };
            wait(Millis::secs(uptime), ask).await;
            assert_eq!(begun.elapsed().as_secs(), waits, "{uptime} {service:?}");
        }
    }
}
