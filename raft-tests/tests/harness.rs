//! Tests that the simulation is repeatable and finds deliberately inserted bugs, and runs each fault scenario once.

use clap::ValueEnum;
use raft_tests::sim::ills::Ill;
use raft_tests::sim::options::Overrides;
use raft_tests::sim::seed::Seed;
use raft_tests::sim::{SeedReport, run_seed};
use raft_tests::workload::Kind;

fn run(seed: u64, overrides: &Overrides) -> SeedReport {
    run_seed(Seed(seed), overrides, &|seed, options| {
        Kind::Chronicle.make(seed, options)
    })
}

#[test]
fn same_seed_gives_the_same_hash_whatever_ran_before() {
    let overrides = Overrides::default();
    let first: Vec<u64> = (0..4).map(|seed| run(seed, &overrides).hash).collect();
    let again: Vec<u64> = (0..4)
        .rev()
        .map(|seed| run(seed, &overrides).hash)
        .collect();
    assert!(first.iter().eq(again.iter().rev()));
    assert_ne!(first[0], first[1]);
}

#[test]
fn ordinary_seeds_hold_and_are_not_empty() {
    for seed in 0..6 {
        let report = run(seed, &Overrides::default());
        assert_eq!(report.violations, Vec::<String>::new(), "seed {seed}");
        assert!(report.counters.get("acked") >= 200);
        assert!(report.counters.get("faults") >= 5);
        assert!(report.counters.get("virtual_ms") >= 20_000);
    }
}

/// Counts the seeds in `0..count` that violate an invariant when run with `overrides`.
fn broken(count: u64, overrides: &Overrides) -> u64 {
    let fails = |seed: &u64| !run(*seed, overrides).violations.is_empty();
    u64::try_from((0..count).filter(fails).count()).unwrap_or(0)
}

#[test]
fn leader_that_resumes_its_term_is_caught() {
    let planted = Overrides {
        leader_restore: true,
        only_fast_returns: true,
        ..Overrides::default()
    };
    let sound = Overrides {
        leader_restore: false,
        ..planted.clone()
    };
    assert!(broken(10, &planted) > 0);
    assert_eq!(broken(10, &sound), 0);
}

#[test]
fn acknowledgement_before_the_sync_is_caught() {
    let planted = Overrides {
        acknowledge_early: true,
        ..Overrides::default()
    };
    assert!(broken(10, &planted) > 0);
}

#[test]
fn short_seeds_catch_a_leader_that_resumes_its_term() {
    let planted = Overrides {
        short: true,
        nodes: Some(3),
        leader_restore: true,
        only_fast_returns: true,
        ..Overrides::default()
    };
    assert!(broken(10, &planted) > 0);
}

fn bears(ill: Ill) {
    let overrides = Overrides {
        ill: Some(ill),
        ..Overrides::default()
    };
    let report = run_seed(Seed(1), &overrides, &|seed, options| {
        Kind::Scheduler.make(seed, options)
    });
    assert_eq!(report.violations, [""; 0]);
}

#[test]
fn a_node_with_another_state_stops_and_the_others_go_on() {
    bears(Ill::Rot);
}

#[test]
fn a_node_with_an_old_copy_stops_and_the_others_go_on() {
    bears(Ill::OldCopy);
}

#[test]
fn a_copy_waits_for_those_who_have_more() {
    bears(Ill::UnwitnessedCopy);
}

#[test]
fn an_empty_disk_is_refused_under_its_old_id() {
    bears(Ill::WipedDisk);
}

#[test]
fn nothing_new_is_written_beside_an_old_build() {
    bears(Ill::Upgrade);
}

#[test]
fn wrong_clocks_with_one_voter_down_move_no_time() {
    bears(Ill::SkewedElection);
}

#[test]
fn a_silent_leader_is_replaced_when_its_lease_ends() {
    bears(Ill::VanishedLeader);
}

#[test]
fn clocks_that_are_set_bend_no_time() {
    bears(Ill::ClocksSetBack);
}

#[test]
fn an_empty_node_gets_the_vote_of_a_dead_one_only() {
    bears(Ill::LostDisk);
}

#[test]
fn a_hostile_peer_stops_nobody() {
    bears(Ill::HostilePeer);
}

#[test]
fn nothing_is_lost_when_all_disks_are_full() {
    bears(Ill::FullDisks);
}

#[test]
fn reads_that_deliver_in_a_later_office_strand_no_work() {
    bears(Ill::LateReads);
}

#[test]
fn chains_batches_and_hosts_keep_their_invariants() {
    let report = run_seed(Seed(1), &Overrides::default(), &|seed, options| {
        Kind::Groups.make(seed, options)
    });
    assert_eq!(report.violations, [""; 0]);
    for name in ["chained_runs", "follow_ups", "hosts_run", "hosts_missed"] {
        assert!(report.counters.get(name) > 0, "no {name}");
    }
}

/// Prints the first seed that detects a deliberately inserted bug. `scripts/canaries` builds its table from this
/// output.
#[test]
#[ignore = "prints the first run that the planted bug in PUNCTUAL_CANARY breaks"]
fn first_seed_that_fails() {
    let ills = Ill::value_variants().iter().map(|ill| (1, Some(*ill)));
    for (seed, ill) in (0..10).map(|seed| (seed, None)).chain(ills) {
        let overrides = Overrides {
            ill,
            ..Overrides::default()
        };
        let report = run_seed(Seed(seed), &overrides, &|seed, options| {
            Kind::Scheduler.make(seed, options)
        });
        if !report.violations.is_empty() {
            let ill = ill.and_then(|ill| ill.to_possible_value());
            let ill = ill
                .map(|ill| format!(", {}", ill.get_name()))
                .unwrap_or_default();
            return println!("found by {seed}{ill}");
        }
    }
    for seed in 0..2 {
        let report = run_seed(Seed(seed), &Overrides::default(), &|seed, options| {
            Kind::Groups.make(seed, options)
        });
        if !report.violations.is_empty() {
            return println!("found by {seed}, groups");
        }
    }
}
