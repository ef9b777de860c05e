//! Injects process and clock faults. Killed nodes are restarted afterwards by the fault loop.

use futures::future::try_join_all;
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use serde_json::json;
use tokio::process::Command;

use super::{ActiveFault, FaultOutcome};
use crate::chaos::nodes::FaultControlField;
use crate::chaos::workloads::Workload;
use crate::chaos::{ChaosResult, execute, shell, sleep_ms};

impl ActiveFault<'_> {
    pub(super) async fn kill(&mut self) -> ChaosResult<FaultOutcome> {
        let victims = self.victims()?;
        try_join_all(victims.iter().map(|node| node.stop(SIGKILL))).await?;
        sleep_ms(self.ms).await;
        Ok(FaultOutcome::Installed(self.named(victims.len())))
    }

    pub(super) async fn kill_at_due(&mut self) -> ChaosResult<FaultOutcome> {
        let aim = self.rng.between(-50, 45);
        // Schedules are due on whole seconds. Retry, because a busy machine may wake up too late.
        for _ in 0..20 {
            sleep_ms((aim - self.run.wall_ms()).rem_euclid(1000)).await;
            let off = (self.run.wall_ms() + 500) % 1000 - 500;
            if off.abs() <= 50 {
                self.victim()?.stop(SIGKILL).await?;
                sleep_ms(1000).await;
                return Ok(FaultOutcome::Installed(format!(
                    "{} at {off:+} ms",
                    self.named(1)
                )));
            }
        }
        Ok(FaultOutcome::Skipped("the machine is too busy to aim"))
    }

    pub(super) async fn kill_twice(&mut self) -> ChaosResult<FaultOutcome> {
        self.victim()?.stop(SIGKILL).await?;
        self.nodes()?.start(self.order[0])?;
        sleep_ms(self.rng.between(20, 500)).await;
        self.victim()?.stop(SIGKILL).await?;
        Ok(FaultOutcome::Installed(self.named(1)))
    }

    pub(super) async fn pause(&mut self) -> ChaosResult<FaultOutcome> {
        let victims = self.victims()?;
        victims
            .iter()
            .try_for_each(|node| node.process.signal(SIGSTOP))?;
        sleep_ms(self.ms).await;
        victims
            .iter()
            .try_for_each(|node| node.process.signal(SIGCONT))?;
        Ok(FaultOutcome::Installed(self.named(victims.len())))
    }

    /// Imitates a tight CPU quota by repeatedly suspending the process. This needs no privileges and adds no load.
    pub(super) async fn starve(&self) -> ChaosResult<FaultOutcome> {
        for _ in 0..self.ms / 200 {
            self.victim()?.process.signal(SIGSTOP)?;
            sleep_ms(190).await;
            self.victim()?.process.signal(SIGCONT)?;
            sleep_ms(10).await;
        }
        Ok(FaultOutcome::Installed(self.named(1)))
    }

    pub(super) async fn restart(&self, upgrades: bool) -> ChaosResult<FaultOutcome> {
        for place in &self.order {
            let node = &self.nodes()?.all[*place];
            node.stop(SIGTERM).await?;
            if upgrades && node.version.replace(Some("after")) == Some("before") {
                self.run
                    .history
                    .note("", "upgraded", json!({"node": place + 1}));
            }
            self.run.settle().await?;
            sleep_ms(self.ms / 4).await;
        }
        Ok(FaultOutcome::Installed(self.named(self.order.len())))
    }

    pub(super) async fn descriptors(&self) -> ChaosResult<FaultOutcome> {
        let node = self.victim()?;
        let Some(pid) = node.process.pid() else {
            return Ok(FaultOutcome::Skipped("the node is down"));
        };
        node.may_exit.set(true);
        // Lower only the soft limit, because the hard limit could not be raised again.
        let lower =
            format!("prlimit -p {pid} --nofile --noheadings -o SOFT; prlimit -p {pid} --nofile=3:");
        let Ok(before) = shell(&lower).await else {
            return Ok(FaultOutcome::Skipped("needs prlimit"));
        };
        sleep_ms(self.ms).await;
        let raise = format!("prlimit -p {pid} --nofile={}:", before.trim());
        if node.process.pid() == Some(pid) && shell(&raise).await.is_err() {
            node.stop(SIGKILL).await?;
        }
        Ok(FaultOutcome::Installed(self.named(1)))
    }

    pub(super) async fn jump(&mut self) -> ChaosResult<FaultOutcome> {
        let by = self.rng.pick(&[300, 1500, 20_000, 3_600_000]) * self.rng.pick(&[1, -1]);
        if self.rng.below(4) == 0 {
            return self
                .cycle_setting(
                    FaultControlField::JumpMs,
                    &[by, 0],
                    &format!("{by:+} ms, back and forth"),
                )
                .await;
        }
        self.cycle_setting(FaultControlField::JumpMs, &[by], &format!("{by:+} ms"))
            .await
    }

    pub(super) async fn drift(&mut self) -> ChaosResult<FaultOutcome> {
        let percent = self.rng.pick(&[-30, -10, 10, 30]);
        self.victim()?
            .set(FaultControlField::DriftSinceMs, self.run.wall_ms())?;
        self.cycle_setting(
            FaultControlField::DriftPercent,
            &[percent],
            &format!("{percent:+} %"),
        )
        .await
    }

    pub(super) async fn outage(&mut self) -> ChaosResult<FaultOutcome> {
        let all = &self.nodes()?.all;
        try_join_all(all.iter().map(|node| node.stop(SIGKILL))).await?;
        let (down, leapt) = (
            self.run.history.now(),
            all[0].read(FaultControlField::LeapMs)?,
        );
        sleep_ms(7000).await;
        // Jump the clocks only if `misfire` is the only workload. A jump would expire other workloads' idempotency keys
        // and leases.
        let seconds = match (self.run.options.workloads() == [Workload::Misfire], leapt) {
            (false, _) => 0,
            (true, 0) => 1_000_000,
            (true, _) => self.rng.pick(&[0, 60, 3600]),
        };
        all.iter()
            .try_for_each(|node| node.set(FaultControlField::LeapMs, leapt + seconds * 1000))?;
        self.run.history.note(
            "",
            "downtime",
            json!({"since": down, "leap_ms": seconds * 1000}),
        );
        Ok(FaultOutcome::Installed(format!(
            "all nodes, for {} s by their clocks",
            seconds + 7
        )))
    }

    pub(super) async fn workers(&self) -> FaultOutcome {
        self.run.mishandled.set(Some(0));
        sleep_ms(self.ms).await;
        let count = self.run.mishandled.take().unwrap_or(0);
        FaultOutcome::of(count > 0, format!("{count} leases mishandled"))
    }

    pub(super) async fn command(&self) -> ChaosResult<FaultOutcome> {
        let (options, place) = (&self.run.options, self.order[0]);
        let (Some(breaks), Some(heals)) = (&options.r#break, &options.heal) else {
            return Ok(FaultOutcome::Skipped("needs --break and --heal"));
        };
        let call = async |script: &str| {
            let mut command = Command::new("sh");
            command
                .args(["-c", script])
                .env("NODE", (place + 1).to_string());
            execute(command.env("NODE_URL", &self.run.servers.urls[place])).await
        };
        let broken = call(breaks).await;
        sleep_ms(self.ms).await;
        call(heals)
            .await
            .map_err(|e| format!("--heal failed for {}: {e}", self.named(1)))?;
        Ok(match broken {
            Ok(_) => FaultOutcome::Installed(self.named(1)),
            Err(error) => FaultOutcome::Indeterminate(format!("{}: {error}", self.named(1))),
        })
    }
}
