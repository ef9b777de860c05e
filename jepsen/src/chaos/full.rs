//! Runs every workload once, including those that `--workload all` leaves out.

use clap::Args;
use futures::{StreamExt, TryStreamExt};

use super::check::Verdict;
use super::deployed::site;
use super::run::{fresh_dir, names, seconds};
use super::workloads::Workload;
use super::{ChaosResult, network, soak};
use crate::skip::skip;

#[derive(Debug, Args)]
pub struct FullOptions {
    /// How long to inject faults in each run
    #[arg(long, default_value = "60s", value_parser = seconds)]
    time: i64,
    /// The first run's seed. Each further run takes the next number
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of runs to perform in parallel
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
}

/// The arguments of the runs. A workload that needs a particular fault runs alone, and the others in threes.
fn workload_runs(has_clients: bool) -> Vec<String> {
    let (alone, shared): (Vec<_>, Vec<_>) = Workload::each()
        .into_iter()
        .partition(|workload| workload.nemesis().is_some());
    let groups = shared.chunks(3).chain(alone.chunks(1));
    let mut runs: Vec<_> = groups
        .map(|group| format!("--workload {}", names(group)))
        .collect();
    runs.push("--workload deletes --nemesis kill-twice".to_owned());
    runs.extend(
        has_clients.then(|| "--workload sequences --nemesis kill,pause,partition".to_owned()),
    );
    runs
}

/// Runs every workload, most under all ordinary faults. Then runs the shipped clients with `--reorder` and with a
/// lasting fault, and the recovery from a backup, if this machine can.
///
/// # Errors
/// Fails if a run cannot be started.
pub async fn full(options: &FullOptions) -> ChaosResult<(Verdict, String)> {
    let FullOptions { time, seed, jobs } = options;
    let has_clients = site::programs().is_ok();
    let mut runs = workload_runs(has_clients);
    runs.extend(has_clients.then(|| "--reorder".to_owned()));
    // Give each run its own seed. With one seed, all runs would get the same few faults.
    for (number, words) in (0..).zip(&mut runs) {
        let seed = seed.wrapping_add(number);
        *words += &format!(" --time {time} --seed {seed}");
    }
    match site::missing_support() {
        _ if !has_clients => {
            skip("sequences, --reorder and --lasting need scripts/chaos in a checkout")
        }
        Some(why) => skip(why),
        None => runs.push("--lasting frozen".to_owned()),
    }
    match network::can_isolate(false, "") {
        true => runs.push("recovery".to_owned()),
        false => skip("recovery needs network namespaces and iproute2"),
    }
    let dir = fresh_dir();
    let launched = (1..)
        .zip(runs)
        .map(|(number, words)| soak::launch(words, dir.join(format!("{number}"))));
    let summaries: Vec<_> = futures::stream::iter(launched)
        .buffer_unordered(usize::from(*jobs))
        .try_collect()
        .await?;
    let (verdict, text) = soak::totals(&summaries);
    Ok((verdict, format!("{text}\nreports: {}", dir.display())))
}

#[cfg(test)]
mod tests {
    use clap::{Parser, ValueEnum};

    use super::*;
    use crate::chaos::nemesis::Nemesis;
    use crate::chaos::run::Options;

    #[derive(Parser)]
    struct Run {
        #[command(flatten)]
        options: Options,
    }

    fn parse(words: &str) -> Options {
        Run::parse_from(format!("chaos {words}").split(' ')).options
    }

    #[test]
    fn a_full_run_has_each_workload_once() {
        let runs = workload_runs(true);
        let selected: Vec<_> = runs.iter().flat_map(|run| parse(run).workloads()).collect();
        for workload in Workload::value_variants() {
            assert_eq!(
                selected.iter().filter(|one| *one == workload).count(),
                usize::from(!matches!(workload, Workload::All | Workload::Applications)),
                "{workload:?}"
            );
        }
    }

    #[test]
    fn all_leaves_out_the_workloads_that_need_a_fault_and_the_example() {
        let all = parse("--workload all --nemesis all");
        assert!(all.workloads().iter().all(|one| one.nemesis().is_none()));
        assert!(!all.nemeses().contains(&Nemesis::KillTwice));
        let example = parse("--workload deletes --nemesis none");
        assert_eq!(example.workloads(), [Workload::Deletes]);
        assert_eq!(example.nemeses(), [Nemesis::KillTwice]);
    }
}
