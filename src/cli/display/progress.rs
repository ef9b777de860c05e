//! Shows the progress of slow commands: a progress bar on a terminal, and otherwise a line every two seconds.
//!
//! Invariant: progress goes only to standard error. By default, nothing is shown in the first two seconds.

use std::time::Duration;

use tokio::time::Instant;

use crate::output::Output;

pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// How often the progress bar is redrawn, and how often commands poll for progress.
pub(crate) const STEP: Duration = Duration::from_millis(250);
const CELLS: u64 = 24;

/// A progress indicator on standard error. Dropping it erases the bar.
pub(crate) struct Progress<'a> {
    output: &'a Output,
    began: Instant,
    next: Instant,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(output: &'a Output) -> Self {
        let began = Instant::now();
        Self {
            output,
            began,
            next: began + QUIET_PERIOD,
        }
    }

    /// Creates a progress indicator without the initial delay, for `--watch`.
    pub(crate) fn at_once(output: &'a Output) -> Self {
        let mut progress = Self::new(output);
        progress.next = progress.began;
        progress
    }

    /// Updates the display. `share` is (completed, total). If it is `None`, the bar only shows activity.
    pub(crate) fn show(&mut self, share: Option<(u64, u64)>, text: &str) {
        let now = Instant::now();
        if now < self.next {
            return;
        }
        let seconds = (now - self.began).as_secs();
        if !self.output.redraws() {
            self.next = now + QUIET_PERIOD;
            return self.output.note(&format!("{text} ({seconds} s)"));
        }
        self.next = now + STEP;
        let is_full = |cell: u64| match share {
            Some((done, all)) => cell < done.saturating_mul(CELLS) / all.max(1),
            None => cell == seconds % CELLS,
        };
        let bar: String = (0..CELLS)
            .map(|cell| if is_full(cell) { '█' } else { '░' })
            .collect();
        self.output.redraw(&format!("{bar} {text} ({seconds} s)"));
    }

    /// Waits for `work`, and meanwhile shows the progress that `look` returns.
    pub(crate) async fn during<T>(
        mut self,
        work: impl Future<Output = T>,
        look: impl AsyncFn() -> (Option<(u64, u64)>, String),
    ) -> T {
        let showing = async {
            loop {
                tokio::time::sleep_until(self.next).await;
                let (share, text) = look().await;
                self.show(share, &text);
            }
        };
        tokio::select! {
            done = work => done,
            never = showing => never,
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.output.redraw("");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{OutputFormat, testing::captured};

    #[test]
    fn progress_is_silent_at_first_and_then_printed_periodically() {
        let (output, out, err) = captured(OutputFormat::Table, false);
        let mut progress = Progress::new(&output);
        progress.next += Duration::from_secs(600);
        progress.show(None, "early");
        progress.next = Instant::now();
        progress.show(Some((1, 2)), "half");
        assert!(
            err.text().starts_with("half (") && out.text().is_empty(),
            "{}",
            err.text()
        );
        assert!(progress.next >= progress.began + QUIET_PERIOD);
    }
}
