//! What encryption costs: the jobs on a plain and an encrypted volume of one cluster, in turns.

use crate::accept::Verdict;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::layers::turns::{self, Compared};
use crate::measure::{self, COPIES, KINDS, RAW_UNUSED};
use crate::progress;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use serde_json::json;
use std::time::Duration;

pub fn run(sandbox: &Sandbox, settings: &Settings, rounds: usize) -> Result<Verdict, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
    println!("\n== Encrypted beside plain; three OSDs, three copies, on {}", disks.description);
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let plain = measure::make_volume(&cluster, "plain", settings.volume_bytes)?;
    cluster.ashlar(&["pool", "set", "default", "--encrypt", "on"])?;
    let mut volumes = [plain, measure::make_volume(&cluster, "encrypted", settings.volume_bytes)?];
    for volume in &mut volumes {
        measure::fill(volume, false)?;
    }
    let mut rates = Vec::new();
    for kind in &KINDS {
        progress::say(kind.name);
        let rate = turns::take(rounds, 2, |_, index| {
            let volume = &mut volumes[index];
            let outcome = volume.run(kind.job(volume.blocks(), Duration::from_secs(settings.seconds), false))?;
            Ok(outcome.requests() as f64 / outcome.elapsed.as_secs_f64())
        })?;
        rates.push(Compared::of(kind.name, &rate[0], &rate[1]));
    }
    for volume in volumes {
        volume.detach()?;
    }
    cluster.down()?;
    print!("{}", turns::table("IOPS", &rates));
    Ok(Verdict { bars: Vec::new(), figures: Vec::new(), details: json!({ "iops": rates }) })
}
