//! Injects network faults between nodes: partitions, delays, packet loss and limited bandwidth.

use futures::future::join_all;

use super::{ActiveFault, FaultOutcome, Nemesis};
use crate::chaos::client::Request;
use crate::chaos::network::{Degradation, DirectedLink};
use crate::chaos::{ChaosResult, JsonFields, require, sleep_ms, wait_for};

impl ActiveFault<'_> {
    /// The one-way network links that `is_hit` selects. It gets the sender's and receiver's positions in `order`, where
    /// 0 is the fault's target.
    fn links(&self, is_hit: impl Fn(usize, usize) -> bool) -> Vec<DirectedLink> {
        let size = self.order.len();
        let pairs = (0..size).flat_map(|a| (0..size).map(move |b| (a, b)));
        let hit = pairs.filter(|(a, b)| a != b && is_hit(*a, *b));
        hit.map(|(a, b)| (self.order[a], self.order[b])).collect()
    }

    pub(super) async fn cut(&mut self, shape: Nemesis) -> ChaosResult<FaultOutcome> {
        let (size, middle) = (self.order.len(), self.order.len() / 2);
        let (minority, is_mute) = (1 + self.rng.below(middle), self.rng.below(2) == 0);
        let (ways, count, note) = match shape {
            Nemesis::Ring if size < 5 => return Ok(FaultOutcome::Skipped("needs five nodes")),
            Nemesis::Ring => (
                self.links(|a, b| (2..size - 1).contains(&a.abs_diff(b))),
                size,
                "in a ring",
            ),
            Nemesis::Bridge => (
                self.links(|a, b| a.min(b) < middle && a.max(b) > middle),
                size,
                "joined only by the middle one",
            ),
            Nemesis::OneWay if is_mute => (self.links(|a, _| a == 0), 1, "cannot send"),
            Nemesis::OneWay => (self.links(|_, b| b == 0), 1, "cannot receive"),
            _ => (
                self.links(|a, b| (a < minority) != (b < minority)),
                minority,
                "cut off",
            ),
        };
        let network = &self.nodes()?.network;
        if shape == Nemesis::Flap {
            for _ in 0..self.ms / 1000 {
                network.cut(&ways, self.rng.between(200, 1500)).await?;
                sleep_ms(self.rng.between(100, 500)).await;
            }
        } else {
            network.cut(&ways, self.ms).await?;
        }
        Ok(FaultOutcome::Installed(format!(
            "{} {note}",
            self.named(count)
        )))
    }

    pub(super) async fn degrade(&mut self, loses: bool) -> ChaosResult<FaultOutcome> {
        let (how, note) = if loses {
            let loss = self.rng.pick(&[10, 30, 50]);
            (Degradation::LossPercent(loss), format!("{loss} % lost"))
        } else {
            let delay = self.rng.pick(&[40, 120, 400]);
            (
                Degradation::DelayMs(delay),
                format!("up to {delay} ms late"),
            )
        };
        let ways = self.links(|a, b| a == 0 || b == 0);
        let network = &self.nodes()?.network;
        let has_bitten = network.degrade(&ways, how, sleep_ms(self.ms)).await?;
        Ok(self.degraded(has_bitten, &note))
    }

    fn degraded(&self, has_bitten: Option<bool>, note: &str) -> FaultOutcome {
        match has_bitten {
            Some(has_bitten) => FaultOutcome::of(has_bitten, format!("{}: {note}", self.named(1))),
            None => FaultOutcome::Skipped("needs network namespaces and /dev/net/tun"),
        }
    }

    /// Cuts a node off while the others store large jobs, and then lets it catch up at 1 Mbit/s.
    pub(super) async fn limit_bandwidth(&mut self) -> ChaosResult<FaultOutcome> {
        let network = &self.nodes()?.network;
        let (all, inward) = (
            self.links(|a, b| a == 0 || b == 0),
            self.links(|_, b| b == 0),
        );
        let ms = self.ms;
        let (cut, stored) = tokio::join!(network.cut(&all, ms), self.store_ballast(2));
        cut.and(stored)?;
        let applied = async |place| {
            let request = Request::get("/v1/cluster?consistency=stale");
            let view = self.run.servers.at(place, &request).await;
            view.map_or(0, |view| view.int("applied_index"))
        };
        let wanted = join_all(self.order.iter().map(|place| applied(*place))).await;
        let wanted = wanted.into_iter().max().unwrap_or(0);
        // Other faults can stop the node or restart its snapshot, so only a run without them requires it to catch up.
        let is_required = self.run.options.nemeses().iter().all(|it| it.is_network());
        let mut has_caught_up = false;
        let catch_up = async {
            let step = async || require(applied(self.order[0]).await >= wanted, "it is behind");
            tokio::select! {
                waited = wait_for("", step) => has_caught_up = waited.is_ok(),
                () = sleep_ms(10_000), if !is_required => {}
            }
        };
        let how = Degradation::BytesPerMs(125);
        let has_bitten = network.degrade(&inward, how, catch_up).await?;
        if is_required && has_bitten.is_some() {
            self.judge_recovery(require(
                has_caught_up,
                "a node at 1 Mbit/s did not catch up",
            ))?;
        }
        let fate = if has_caught_up {
            "caught up"
        } else {
            "is behind"
        };
        Ok(self.degraded(has_bitten, &format!("{fate} at 1 Mbit/s")))
    }
}
