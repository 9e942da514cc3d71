//! The honest cluster survives a few seeds of everything, and a seed means always the same.

use ashlar_chaos::{Aim, Ambush, Options, run, run_seed};

#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Enough to notice that something is broken; `ashlar chaos sim --seeds 2000` looks properly.
const SEEDS: u64 = 40;

#[test]
fn the_honest_cluster_passes() {
    let summary = run(0, SEEDS, Options::default(), 2, |_| {});
    let lines: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(lines.is_empty(), "{summary}\n{}", lines.join("\n"));
    assert!(summary.requests > SEEDS * 100, "the workload hardly runs: {} requests", summary.requests);
    assert!(summary.crashes > SEEDS, "hardly anything fails: {} crashes", summary.crashes);
    assert!(summary.local_reads > SEEDS * 10, "replicas hardly serve: {} reads", summary.local_reads);
    assert!(summary.spread_reads > SEEDS, "reads hardly spread: {}", summary.spread_reads);
    assert!(summary.unknown * 100 <= summary.registers, "{} of {} undecided", summary.unknown, summary.registers);
}

#[test]
fn members_join_without_lost_blocks_and_get_them_when_they_come_back() {
    for is_coded in [false, true] {
        let options = Options { aim: Some(Aim::LostBlocks), is_coded, ..Options::default() };
        let mut placeholders = 0;
        let summary = run(0, 8, options, 2, |report| placeholders += report.stats.placeholders);
        assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
        assert!(placeholders > 0, "nobody joined without a block; erasure-coded: {is_coded}");
    }
}

#[test]
fn layers_are_merged_while_members_are_down_and_while_they_join() {
    for is_coded in [false, true] {
        let options = Options { aim: Some(Aim::Snapshots), is_coded, ..Options::default() };
        let (mut degraded, mut joining) = (0, 0);
        let summary = run(0, 16, options, 2, |report| {
            degraded += report.stats.degraded_merges;
            joining += report.stats.joining_merges;
        });
        assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
        println!("erasure-coded: {is_coded}; {degraded} degraded merges, {joining} of them during a join");
        assert!(degraded > joining && joining > 0, "erasure-coded: {is_coded}");
    }
}

#[test]
fn a_coded_pool_that_lost_too_many_shards_is_salvaged_and_never_lies() {
    let options = Options { aim: Some(Aim::LostShards), ..Options::default() };
    let (mut salvaged, mut placeholders) = (0, 0);
    let summary = run(0, 8, options, 2, |report| {
        salvaged += report.stats.salvaged;
        placeholders += report.stats.placeholders;
    });
    assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
    assert!(salvaged > 0 && placeholders > 0, "{salvaged} PGs were salvaged, with {placeholders} placeholders");
}

#[test]
fn stripes_survive_each_kind_of_fault_at_each_step_of_their_making() {
    const AT_A_TIME: u64 = 10;
    let (options, mut came) = (Options { aim: Some(Aim::Stripes), ..Options::default() }, 0);
    for first in (0..500).step_by(AT_A_TIME as usize) {
        let summary = run(first, AT_A_TIME, options, 2, |report| came |= report.stats.ambushes);
        assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
        if came == Ambush::ALL {
            return println!("all came in {} seeds", first + AT_A_TIME);
        }
    }
    panic!("some never came: {:b}", !came & Ambush::ALL);
}

#[test]
fn hybrid_osds_survive_full_buffers_rot_and_changed_or_lost_caches() {
    let mut seen = [0; 4];
    for (seeds, is_coded) in [(10, false), (4, true)] {
        let summary = run(0, seeds, Options { aim: Some(Aim::Flash), is_coded, ..Options::default() }, 2, |report| {
            let stats = report.stats;
            let counts =
                [stats.throttled_reports, stats.flash_damage_reports, stats.cache_changes, stats.shared_caches_lost];
            seen = std::array::from_fn(|nth| seen[nth] + counts[nth]);
        });
        assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
    }
    assert!(!seen.contains(&0), "a scenario never occurred: {seen:?}");
}

#[test]
fn complete_members_take_over_when_the_last_in_sync_one_stays_away() {
    let (options, mut elections) = (Options { aim: Some(Aim::LastStanding), ..Options::default() }, 0);
    let summary = run(0, 16, options, 2, |report| elections += report.stats.elections);
    assert!(summary.failures.is_empty(), "{}", summary.failures[0]);
    assert!(elections > 0, "no member was elected");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 100..106 {
        let first = run_seed(seed, Options::default());
        let second = run_seed(seed, Options::default());
        assert_eq!(first.stats, second.stats, "seed {seed}");
        assert_eq!(first.failure, second.failure, "seed {seed}");
    }
}

#[test]
fn behind_the_last_seed_there_is_none() {
    assert_eq!(run(u64::MAX, 2, Options::default(), 1, |_| {}).seeds, 1);
}
