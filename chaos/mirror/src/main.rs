//! Runs two clusters that mirror volumes, deterministically and under faults (docs/internals/testing.md#the-mirror-simulator).

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod client;
mod cluster;
mod contents;
mod daemon;
mod disaster;
mod disks;
mod faults;
mod history;
mod imports;
mod jobs;
mod locks;
mod operator;
mod oracle;
mod osds;
mod plant;
mod procedures;
mod report;
mod restore;
mod run;
mod runbook;
mod source;
mod tasks;
mod world;

// Cargo would report this dev-dependency as unused, although it only unifies features.
#[cfg(test)]
use ashlar_features as _;
use clap::{Parser, ValueEnum};
use plant::Plant;
use report::{Coverage, EXEMPTIONS, Failure};
use run::run;
use std::io::{self, Write};
use std::ops::Range;
use std::process::ExitCode;

/// From this many seeds on, every scenario must occur.
const COVERING_SEEDS: u64 = 500;
const FAILURES_SHOWN: u64 = 20;

/// Simulate two clusters that mirror volumes
#[derive(Parser)]
struct Options {
    /// Run only this seed
    #[arg(long, conflicts_with_all = ["first_seed", "seeds"])]
    seed: Option<u32>,
    /// Start at this seed
    #[arg(long, default_value_t = 0)]
    first_seed: u32,
    /// Run this many seeds
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Print every event of the seed
    #[arg(long, requires = "seed", conflicts_with_all = ["first_seed", "seeds"])]
    trace: bool,
    /// Print how often each scenario occurred
    #[arg(long)]
    coverage: bool,
    /// Run with this bug
    #[arg(long)]
    plant: Option<Plant>,
    /// Require every planted bug to be found within the seeds
    #[arg(long, conflicts_with_all = ["plant", "trace", "coverage"])]
    find_plants: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let (first, count) = options.seed.map_or((options.first_seed, options.seeds), |seed| (seed, 1));
    let (seeds, out) = (u64::from(first)..u64::from(first) + u64::from(count), &mut io::stdout().lock());
    match if options.find_plants { find_plants(seeds, out) } else { simulate(&options, seeds, out) } {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}

fn simulate(options: &Options, seeds: Range<u64>, out: &mut impl Write) -> io::Result<bool> {
    let (mut coverage, mut failed, count) = (Coverage::default(), 0, seeds.end - seeds.start);
    let plant = options.plant.map(|plant| format!(" --plant {}", name_of(plant))).unwrap_or_default();
    for seed in seeds {
        let run = run(seed, options.plant, options.trace);
        run.trace.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        run.coverage.0.iter().for_each(|(scenario, count)| coverage.add(scenario, *count));
        failed += u64::from(run.failure.is_some());
        if let Some(Failure { check, text }) = run.failure.filter(|_| failed <= FAILURES_SHOWN) {
            writeln!(out, "seed {seed}: {check:?}: {text}\n  replay: ashlar-mirror-sim --seed {seed}{plant} --trace")?;
        }
    }
    if options.coverage {
        coverage.0.iter().try_for_each(|(scenario, count)| writeln!(out, "{count:>9} {scenario}"))?;
    }
    let (missing, all) = (coverage.missing(), coverage.0.len());
    writeln!(out, "{failed} of {count} seeds failed; {} of {all} scenarios occurred", all - missing.len())?;
    let is_covered = count < COVERING_SEEDS || missing.iter().all(|scenario| EXEMPTIONS.contains(scenario));
    if !is_covered {
        writeln!(out, "never occurred: {}", missing.join("; "))?;
    }
    Ok(failed == 0 && is_covered)
}

/// A bug counts as found if its own check fails, in a seed that passes without it.
fn find_plants(seeds: Range<u64>, out: &mut impl Write) -> io::Result<bool> {
    let mut are_all_found = true;
    for plant in Plant::value_variants().iter().copied() {
        let failed_check = |seed, plant| run(seed, plant, false).failure.map(|failure| failure.check);
        let finds =
            |seed: &u64| failed_check(*seed, Some(plant)) == Some(plant.check()) && failed_check(*seed, None).is_none();
        match seeds.clone().find(finds) {
            Some(seed) => writeln!(out, "{}: found by seed {seed} ({:?})", name_of(plant), plant.check())?,
            None => {
                are_all_found = false;
                writeln!(out, "{}: NOT FOUND", name_of(plant))?;
            }
        }
    }
    Ok(are_all_found)
}

fn name_of(plant: Plant) -> String {
    plant.to_possible_value().expect("no plant is hidden").get_name().to_owned()
}

#[test]
fn a_seed_replays_exactly_with_and_without_a_trace() {
    for seed in 0..5 {
        let traced = run(seed, None, true);
        assert!(traced.trace.len() > 100 && traced == run(seed, None, true), "seed {seed}");
        assert_eq!(traced.coverage, run(seed, None, false).coverage);
    }
}
