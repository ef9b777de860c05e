//! Injects network faults between nodes: partitions, delays and packet loss.

use super::{ActiveFault, FaultOutcome, Nemesis};
use crate::chaos::network::DirectedLink;
use crate::chaos::{ChaosResult, sleep_ms};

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
        let (delay, loss) = if loses {
            (0, self.rng.pick(&[10, 30, 50]))
        } else {
            (self.rng.pick(&[40, 120, 400]), 0)
        };
        let ways = self.links(|a, b| a == 0 || b == 0);
        let how = if loses {
            format!("{loss} % lost")
        } else {
            format!("up to {delay} ms late")
        };
        Ok(
            match self
                .nodes()?
                .network
                .degrade(&ways, delay, loss, self.ms)
                .await?
            {
                Some(has_bitten) => {
                    FaultOutcome::of(has_bitten, format!("{}: {how}", self.named(1)))
                }
                None => FaultOutcome::Skipped("needs network namespaces and /dev/net/tun"),
            },
        )
    }
}
