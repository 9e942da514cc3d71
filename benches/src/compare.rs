//! `ashlar-bench compare`: Ashlar beside Vitastor and beside older builds, taking turns on the same disks.
//!
//! Each turn starts a fresh cluster, and only one cluster runs at a time. The order of the turns is reversed after each
//! round, so that a drift in the machine's speed does not favour one system.

mod ashlar;
mod chart;
mod plan;
mod qemu;
mod results;
mod vitastor;

pub use plan::{CompareArgs, Plan, Row, Workload};

use crate::accounting::Snapshot;
use crate::client::Client;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{CALM, COPIES};
use crate::progress;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use crate::surcharge::Surcharge;
use ashlar_test_kit::process::{Daemon, resident};
use plan::Turn;
use results::Results;
use serde_json::{Value, json};

pub fn run(sandbox: &Sandbox, settings: &Settings, plan: &Plan) -> Result<Value, BenchError> {
    plan.check(settings)?;
    let disks = Disks::write_through(sandbox, COPIES, settings.osd_bytes)?;
    run_on(sandbox, settings, plan, &disks)
}

/// Measures on the given disks, prints the tables and returns the figures.
pub fn run_on(sandbox: &Sandbox, settings: &Settings, plan: &Plan, disks: &Disks) -> Result<Value, BenchError> {
    let surcharge = Surcharge::of_fio(sandbox, plan.time)?;
    let bench = Bench { sandbox, settings, plan, disks, surcharge };
    let mut results = Results::default();
    let mut turns = plan.turns(&settings.ashlar);
    let keep = sandbox.len();
    for round in 1..=plan.rounds {
        for turn in &turns {
            progress::say(&format!("round {round} of {}: {turn}", plan.rounds));
            match turn {
                Turn::Ashlar { binary, transport, .. } => ashlar::run(&bench, turn, binary, *transport, &mut results)?,
                Turn::Vitastor { directory } => vitastor::run(&bench, turn, directory, &mut results)?,
            }
            sandbox.clean_to(keep);
        }
        turns.reverse();
    }
    let setup = format!(
        "{COPIES} OSDs of {} MiB on {}; volumes of {} MiB; medians of {} × {:?}; all clients pay fio's {:.1?} per request",
        settings.osd_bytes >> 20,
        disks.description,
        settings.volume_bytes >> 20,
        plan.rounds,
        plan.time,
        surcharge.0
    );
    println!("\n{setup}");
    for (index, binary) in plan.baselines.iter().enumerate() {
        println!("{}: {}", results::System::Baseline(index), binary.display());
    }
    let report = results.report();
    print!("\n{}", report.markdown());
    if let Some(path) = &plan.chart {
        std::fs::write(path, chart::svg(&report.ratios)).map_err(BenchError::file("write", path))?;
    }
    Ok(json!({ "setup": setup, "baselines": plan.baselines, "results": report }))
}

/// What all turns share.
struct Bench<'a> {
    sandbox: &'a Sandbox,
    settings: &'a Settings,
    plan: &'a Plan,
    disks: &'a Disks,
    surcharge: Surcharge,
}

impl Bench<'_> {
    /// Runs the jobs of one row on a filled volume, then checks data through the same client.
    fn measure(
        &self,
        turn: &Turn,
        row: Row,
        client: &mut dyn Client,
        daemons: &[Daemon],
        results: &mut Results,
    ) -> Result<(), BenchError> {
        let cluster = turn.to_string();
        if self.plan.measures_idle() && results.footprint(&cluster).idle_cores.is_none() {
            std::thread::sleep(CALM);
            let before = Snapshot::of_daemons(daemons);
            std::thread::sleep(self.plan.time);
            let usage = before.until(&Snapshot::of_daemons(daemons), 0.0);
            results.footprint(&cluster).idle_cores = Some((usage.processes() - usage.client) / usage.seconds);
        }
        for workload in self.plan.workloads(turn.system(), row) {
            // Formatting and discards punch holes.
            if self.settings.prefills() {
                self.disks.fill_holes()?;
            }
            let sample = client.sample(&workload.kind(), self.plan.time, daemons)?;
            progress::say(&format!("  {}, {}: {:.0} IOPS", row.label(), workload.kind().name, sample.iops));
            results.add(turn.system(), row, workload, sample);
        }
        for daemon in daemons {
            let (_, peak) = resident(daemon.pid)
                .ok_or_else(|| BenchError::Wrong(format!("{cluster}: {} exited during the jobs", daemon.name)))?;
            if daemon.name.starts_with("osd.") {
                let footprint = results.footprint(&cluster);
                footprint.osd_peak_bytes = footprint.osd_peak_bytes.max(peak);
            }
        }
        client.check_data()
    }
}
