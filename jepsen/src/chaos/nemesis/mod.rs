//! Schedules and injects faults. Network faults and all other faults run in two concurrent sequences, so they can
//! overlap.
//!
//! Invariants:
//! 1. Each sequence's plan depends only on the seed. Only the current leader is looked up when a fault begins.
//! 2. A fault is undone before its function returns. The next non-network fault waits until all nodes serve requests,
//!    so at most one disk is damaged.

mod disks;
mod members;
mod partitions;
mod processes;
mod sick_nodes;

use clap::ValueEnum;
use serde_json::json;

use super::history::{HistoryOp, Outcome};
use super::nodes::{FaultControlField, Node, Nodes};
use super::run::{ChaosRun, Phase};
use super::seeded_rng::SeededRng;
use super::{ChaosResult, sleep_ms};

/// A kind of fault to inject. The variants' comments are shown by `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// Every fault that this cluster supports, except outage and upgrade
    All,
    /// No faults: you break the cluster yourself
    None,
    /// SIGKILL for one node, a majority or all
    Kill,
    /// SIGKILL for the leader, within 50 ms of a due time
    KillAtDue,
    /// SIGSTOP for one node, a majority or all
    Pause,
    /// A rolling restart with SIGTERM
    Restart,
    /// A node is starved of CPU: it runs for only 10 ms in every 200
    Starve,
    /// A node can open no more files or connections
    Descriptors,
    /// A minority is cut off
    Partition,
    /// A node can only send, or only receive
    OneWay,
    /// The network splits into two halves, and one node can reach both
    Bridge,
    /// Each node reaches only its two neighbours; needs five nodes
    Ring,
    /// A node is cut off again and again
    Flap,
    /// Packets come up to 400 ms late, and out of order
    Delay,
    /// A node falls behind, and must catch up at 1 Mbit/s
    Bandwidth,
    /// 10 to 50 % of a node's packets are lost; needs namespaces
    Loss,
    /// A node's wall clock jumps by up to an hour, or back and forth ten times a second
    ClockJump,
    /// A node's wall clock runs 10 or 30 % fast or slow
    ClockDrift,
    /// A node's writes fail with ENOSPC
    DiskFull,
    /// A node's syncs take 100 ms to 3 s
    DiskSlow,
    /// A node's syncs fail with EIO
    DiskFail,
    /// A file of a node has a bit flipped, is truncated or is deleted; later the node is replaced
    DiskCorrupt,
    /// The same with `auto_repair`, also while other nodes are down or being replaced; the cluster must heal itself
    Damage,
    /// A node's free space falls below `disk_reserve`; the cluster must keep accepting jobs
    LowSpace,
    /// One node, a majority or all are killed and lose what they had not synced
    PowerCut,
    /// A node is removed, and an empty one added
    Membership,
    /// A node is away until the others have purged the log that it needs
    Snapshot,
    /// A node is killed, and killed again while it starts. It is the example of `docs/internals/extending-chaos.md`
    #[value(hide = true)]
    KillTwice,
    /// All nodes are down for 7 s. If misfire is the only workload, all clocks also jump forward, the first time by a
    /// million seconds
    Outage,
    /// A rolling upgrade to a simulated next release
    Upgrade,
    /// The leader is asked to transfer leadership; works with --servers
    Transfer,
    /// Workers stall beyond their lease, vanish, give work back, repeat reports and renew in bursts; works with --servers
    Workers,
    /// Your --break command, then your --heal command; works with --servers
    Command,
}

impl Nemesis {
    pub(super) fn is_network(self) -> bool {
        (Self::Partition..=Self::Loss).contains(&self)
    }

    pub(super) fn needs_machines(self) -> bool {
        (Self::Kill..=Self::Upgrade).contains(&self)
    }

    /// The faults that can be combined with any workload.
    pub(super) fn ordinary() -> Vec<Self> {
        let special = [
            Self::All,
            Self::None,
            Self::KillTwice,
            Self::Outage,
            Self::Upgrade,
            Self::Command,
        ];
        let all = Self::value_variants().iter().copied();
        all.filter(|nemesis| !special.contains(nemesis)).collect()
    }
}

/// The value's name on the command line.
pub(super) fn name(of: &impl ValueEnum) -> String {
    of.to_possible_value()
        .map(|v| v.get_name().to_owned())
        .unwrap_or_default()
}

enum FaultOutcome {
    Installed(String),
    /// The fault cannot be injected in this environment.
    Skipped(&'static str),
    /// The fault was attempted, but there is no evidence that it took effect.
    Indeterminate(String),
}

impl FaultOutcome {
    fn of(has_bitten: bool, note: String) -> Self {
        if has_bitten {
            Self::Installed(note)
        } else {
            Self::Indeterminate(note)
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct PlannedFault {
    nemesis: Nemesis,
    after_ms: i64,
    for_ms: i64,
    rng: SeededRng,
}

/// Plans an endless sequence of faults. Each round has every kind of fault once, in random order.
fn plan(mut dice: SeededRng, nemeses: &[Nemesis]) -> impl Iterator<Item = PlannedFault> {
    let mut round = Vec::new();
    std::iter::from_fn(move || {
        if round.is_empty() {
            round = dice.shuffled(nemeses.to_vec());
        }
        Some(PlannedFault {
            nemesis: round.pop()?,
            after_ms: dice.between(2000, 6000),
            for_ms: dice.between(2000, 5000),
            rng: SeededRng::new(dice.draw(), "fault"),
        })
    })
}

/// A fault that is being injected.
struct ActiveFault<'a> {
    run: &'a ChaosRun,
    rng: SeededRng,
    ms: i64,
    /// All node indexes, with the target first. In two of three faults, the leader is chosen as the target.
    order: Vec<usize>,
}

impl<'a> ActiveFault<'a> {
    fn nodes(&self) -> ChaosResult<&'a Nodes> {
        Ok(self
            .run
            .nodes
            .as_ref()
            .ok_or("the cluster is not the run's own")?)
    }

    fn victim(&self) -> ChaosResult<&'a Node> {
        Ok(&self.nodes()?.all[self.order[0]])
    }

    /// Picks the target nodes at random: one node, a majority, or all.
    fn victims(&mut self) -> ChaosResult<Vec<&'a Node>> {
        let (all, size) = (&self.nodes()?.all, self.order.len());
        let count = self.rng.pick(&[1, 1, size / 2 + 1, size]);
        Ok(self.order[..count]
            .iter()
            .map(|place| &all[*place])
            .collect())
    }

    /// The names of the first `count` nodes, for messages.
    fn named(&self, count: usize) -> String {
        let names: Vec<_> = self.order[..count]
            .iter()
            .map(|n| format!("n{}", n + 1))
            .collect();
        names.join(" ")
    }

    /// Returns `recovered` unchanged. If the cluster has not recovered from the fault, it records
    /// that in the history, which makes the run invalid.
    fn judge_recovery(&self, recovered: ChaosResult) -> ChaosResult {
        recovered.inspect_err(|error| {
            let note = json!({"problem": error.to_string()});
            self.run.history.note("", "recovery", note);
        })
    }

    /// Cycles one fault setting of the target node through `values` for the fault's duration, and then resets it.
    async fn cycle_setting(
        &self,
        dial: FaultControlField,
        values: &[i64],
        note: &str,
    ) -> ChaosResult<FaultOutcome> {
        let node = self.victim()?;
        let before = node.read(FaultControlField::Hits)?;
        for (_, value) in (0..self.ms / 100).zip(values.iter().cycle()) {
            node.set(dial, *value)?;
            sleep_ms(100).await;
        }
        node.set(dial, 0)?;
        Ok(FaultOutcome::of(
            node.read(FaultControlField::Hits)? > before,
            format!("{}: {note}", self.named(1)),
        ))
    }

    async fn inject(&mut self, nemesis: Nemesis) -> ChaosResult<FaultOutcome> {
        use Nemesis as N;
        let needs_others = matches!(
            nemesis,
            N::DiskCorrupt
                | N::Damage
                | N::LowSpace
                | N::Membership
                | N::Snapshot
                | N::ClockJump
                | N::ClockDrift
        );
        if self.order.len() < 3 && (needs_others || nemesis.is_network()) {
            return Ok(FaultOutcome::Skipped("needs three nodes"));
        }
        match nemesis {
            N::All | N::None => Ok(FaultOutcome::Skipped("is no fault")),
            N::Kill => self.kill().await,
            N::KillAtDue => self.kill_at_due().await,
            N::KillTwice => self.kill_twice().await,
            N::Pause => self.pause().await,
            N::Restart | N::Upgrade => self.restart(nemesis == N::Upgrade).await,
            N::Starve => self.starve().await,
            N::Descriptors => self.descriptors().await,
            N::Partition | N::OneWay | N::Bridge | N::Ring | N::Flap => self.cut(nemesis).await,
            N::Delay | N::Loss => self.degrade(nemesis == N::Loss).await,
            N::Bandwidth => self.limit_bandwidth().await,
            N::ClockJump => self.jump().await,
            N::ClockDrift => self.drift().await,
            N::DiskFull => self.fail(FaultControlField::Full, "ENOSPC").await,
            N::DiskFail => self.fail(FaultControlField::SyncFails, "EIO").await,
            N::DiskSlow => self.slow().await,
            N::DiskCorrupt => self.corrupt().await,
            N::Damage => self.damage().await,
            N::LowSpace => self.low_space().await,
            N::PowerCut => self.power_cut().await,
            N::Membership => self.replace().await.map(FaultOutcome::Installed),
            N::Snapshot => self.snapshot().await,
            N::Outage => self.outage().await,
            N::Transfer => Ok(self.transfer().await),
            N::Workers => Ok(self.workers().await),
            N::Command => self.command().await,
        }
    }
}

async fn inject_and_record(run: &ChaosRun, planned: PlannedFault) -> ChaosResult {
    let PlannedFault {
        nemesis,
        for_ms: ms,
        rng: mut dice,
        ..
    } = planned;
    let mut order = dice.shuffled((0..run.servers.urls.len()).collect());
    if dice.below(3) > 0 || nemesis == Nemesis::KillAtDue {
        order.sort_by_key(|place| *place != run.leader.get());
    }
    let value = json!({"network": nemesis.is_network()});
    let mut call = run
        .history
        .begin(HistoryOp::new("nemesis", "", &name(&nemesis), value));
    let landed = ActiveFault {
        run,
        rng: dice,
        ms,
        order,
    }
    .inject(nemesis)
    .await;
    let (outcome, effect, note) = match &landed {
        Ok(FaultOutcome::Installed(note)) => (Outcome::Ok, "installed", note.clone()),
        Ok(FaultOutcome::Skipped(why)) => (Outcome::Fail, "skipped", (*why).to_owned()),
        Ok(FaultOutcome::Indeterminate(note)) => (Outcome::Info, "indeterminate", note.clone()),
        Err(error) => (Outcome::Info, "indeterminate", error.to_string()),
    };
    run.say(&format!("{:<13} {effect}: {note}", call.f));
    (call.outcome, call.response) = (outcome, json!({"effect": effect, "note": note}));
    run.history.end(call);
    landed.map(drop)
}

/// Injects faults one after another, until the time is up and each fault in `owed` has been tried.
pub(super) async fn fault_loop(
    run: &ChaosRun,
    is_network: bool,
    mut owed: Vec<Nemesis>,
) -> ChaosResult {
    let mut nemeses = run.options.nemeses();
    nemeses.retain(|nemesis| nemesis.is_network() == is_network);
    owed.retain(|nemesis| nemeses.contains(nemesis));
    let dice = SeededRng::new(
        run.options.seed,
        if is_network { "network" } else { "machines" },
    );
    for planned in plan(dice, &nemeses) {
        run.sleep_during(Phase::Faults, planned.after_ms).await;
        if run.phase() > Phase::Faults {
            if owed.is_empty() {
                break;
            } else if !owed.contains(&planned.nemesis) {
                continue;
            }
        }
        owed.retain(|nemesis| *nemesis != planned.nemesis);
        inject_and_record(run, planned).await?;
        if !is_network {
            run.settle().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_follows_from_its_seed_and_gives_each_nemesis_its_turn() {
        let all = Nemesis::ordinary();
        let round = |seed| {
            plan(SeededRng::new(seed, ""), &all)
                .take(all.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(round(1), round(1));
        assert_ne!(round(1), round(2));
        let mut came: Vec<_> = round(3).iter().map(|planned| planned.nemesis).collect();
        came.sort();
        assert_eq!(came, all);
    }
}
