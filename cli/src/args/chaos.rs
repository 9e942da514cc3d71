//! Arguments of `ashlar chaos`.

use super::{AllowArgs, CleanArgs, RunArgs};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum ChaosCommand {
    /// Check that a real cluster keeps every write, also under faults or a power cut
    ///
    /// The command uses volumes of its own, and refuses a cluster in which others are attached. It injects faults only
    /// with --faults, and only on hosts that allow them.
    Run(Box<RunArgs>),
    /// Allow `ashlar chaos run` to inject faults on this host for a time
    Allow(AllowArgs),
    /// Delete the volumes that a failed or killed run has left
    Clean(CleanArgs),
    /// Simulate a cluster under random faults and check the clients' results
    Sim(SimArgs),
}

#[derive(Debug, Args)]
pub struct SimArgs {
    /// Number of seeds to run
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: u64,
    /// First seed
    #[arg(long, value_name = "S", default_value_t = 0)]
    pub first_seed: u64,
    /// Run only this seed, to replay a failure
    #[arg(long, value_name = "S", conflicts_with_all = ["seeds", "first_seed"])]
    pub seed: Option<u64>,
    /// Deliberate bug to inject, which the simulator must detect
    #[arg(long, value_name = "NAME")]
    pub plant: Option<String>,
    /// Fault scenario [default: chosen by each seed]
    #[arg(long, value_name = "NAME")]
    pub aim: Option<String>,
    /// Use an erasure-coded pool, with a code chosen by each seed
    #[arg(long)]
    pub ec: bool,
    /// Number of seeds to run in parallel [default: one per CPU]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Print every event
    #[arg(long)]
    pub trace: bool,
}
