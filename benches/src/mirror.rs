//! What mirroring costs, measured with two clusters on this machine. Each part starts its own pair.

mod idle;
mod relay;
mod sites;
mod transfers;
mod writer;

use crate::error::BenchError;
use crate::report::Verdict;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use clap::{Args, ValueEnum};
use serde_json::json;
use sites::{Cpus, Sites};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Bytes on the link for a cycle and for a failback
    Link,
    /// A cycle of a 1 TiB volume beside one of 1 GiB
    Size,
    /// The first copy beside `volume export`
    FirstCopy,
    /// A writer's IOPS at an RPO of 30 s
    Writer,
    /// Space and memory while the peer is down
    Outage,
    /// CPU time of idle mirrors
    Idle,
}

#[derive(Clone, Debug, Args)]
pub struct MirrorArgs {
    /// Parts to measure [default: all]
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Number of idle volumes
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=5000))]
    volumes: u32,
    /// Queue depths of the writer
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,32", value_parser = clap::value_parser!(u16).range(1..=1024))]
    depths: Vec<u16>,
    /// Let both clusters use all CPUs, instead of one half each
    #[arg(long)]
    shared_cpus: bool,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &MirrorArgs) -> Result<Verdict, BenchError> {
    let cpus = Cpus::of_sites(args.shared_cpus)?;
    let details = json!({ "shared_cpus": args.shared_cpus });
    let (mut all, keep) = (Verdict { bars: Vec::new(), details }, sandbox.len());
    for part in Part::value_variants().iter().filter(|part| args.only.is_empty() || args.only.contains(part)) {
        let name = part.to_possible_value().expect("no part is hidden").get_name().to_owned();
        println!("\n== mirroring: {name}");
        let prefills = settings.prefills() && matches!(part, Part::FirstCopy | Part::Writer);
        let sites = Sites::up(sandbox, settings, &cpus, prefills)?;
        let before = sites.accounts();
        let (bars, mut details) = match part {
            Part::Link => transfers::link_bytes(&sites)?,
            Part::Size => transfers::cycle_time(&sites)?,
            Part::FirstCopy => transfers::first_copy(&sites, settings)?,
            Part::Writer => writer::iops(&sites, settings, &args.depths)?,
            Part::Outage => writer::outage(&sites, settings)?,
            Part::Idle => idle::cpu(&sites, settings, args.volumes)?,
        };
        let usage = before.until(&sites.accounts(), 0.0);
        details["others_cores"] = json!(usage.others_cores + usage.steal_cores);
        println!("other processes and the host took {:.2} CPUs", usage.others_cores + usage.steal_cores);
        all.bars.extend(bars);
        all.details[name] = details;
        drop(sites);
        sandbox.clean_to(keep);
    }
    Ok(all)
}

/// A part's bars, and the measurements behind them.
type Measured = Result<(Vec<crate::report::Bar>, serde_json::Value), BenchError>;
