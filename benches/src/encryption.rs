//! What encryption costs: the jobs on a plain and an encrypted volume of one cluster, and full backups, in turns.

use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{self, COPIES, KINDS, RAW_UNUSED};
use crate::progress;
use crate::report::Verdict;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use crate::turns::{self, Compared};
use serde_json::json;
use std::time::{Duration, Instant};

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
    let backups = [compare_backups(&cluster, settings, rounds)?];
    cluster.down()?;
    print!("{}", turns::table("IOPS", &rates));
    print!("{}", turns::table("MB/s", &backups));
    Ok(Verdict { bars: Vec::new(), details: json!({ "iops": rates, "backups": backups }) })
}

/// Backs up the plain volume to a plain and an encrypted repository. The time includes the derivation of the key.
fn compare_backups(cluster: &Cluster, settings: &Settings, rounds: usize) -> Result<Compared, BenchError> {
    const NAME: &str = "full backup";
    progress::say(NAME);
    let directory = cluster.sandbox().folder(&settings.file_parent)?;
    let [plain, encrypted, passphrase] =
        ["plain", "encrypted", "passphrase"].map(|name| directory.join(name).display().to_string());
    for repository in [&plain, &encrypted] {
        std::fs::create_dir(repository).map_err(BenchError::file("create", repository))?;
    }
    std::fs::write(&passphrase, "only for this benchmark").map_err(BenchError::file("write", &passphrase))?;
    let places: [&[&str]; 2] =
        [&["--repository", &plain], &["--repository", &encrypted, "--passphrase-file", &passphrase]];
    cluster.ashlar(&[&["backup", "init", "--encrypt"], places[1]].concat())?;
    let rate = turns::take(rounds, 2, |_, index| {
        let began = Instant::now();
        cluster.ashlar(&[&["backup", "create", "plain", "--full"], places[index]].concat())?;
        Ok(settings.volume_bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
    })?;
    Ok(Compared::of(NAME, &rate[0], &rate[1]))
}
