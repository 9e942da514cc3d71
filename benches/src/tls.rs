//! What TLS on the data path costs: the jobs on one cluster and one volume, with TLS turned off and on in turns.

use crate::accounting::Snapshot;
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
use std::time::Duration;

/// All connections are made anew after a change, which is not to be measured.
const WARM_UP: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(60);

pub fn run(sandbox: &Sandbox, settings: &Settings, rounds: usize) -> Result<Verdict, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
    println!("\n== TLS on the data path; three OSDs, three copies, on {}", disks.description);
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let mut library = measure::make_volume(&cluster, "bench", settings.volume_bytes)?;
    measure::fill(&mut library, false)?;
    let (mut rates, mut costs) = (Vec::new(), Vec::new());
    for kind in &KINDS {
        progress::say(kind.name);
        let mut cost = [Vec::new(), Vec::new()];
        let rate = turns::take(rounds, 2, |_, tls| {
            cluster.ashlar(&["data-path", "tls", ["off", "on"][tls]])?;
            library.run(kind.job(library.blocks(), WARM_UP, false))?;
            cluster.wait_in_sync(PATIENCE)?;
            let before = Snapshot::take(Some(&cluster));
            let outcome = library.run(kind.job(library.blocks(), Duration::from_secs(settings.seconds), false))?;
            let usage = before.until(&Snapshot::take(Some(&cluster)), 0.0);
            let requests = outcome.requests() as f64;
            cost[tls].push((usage.osds + usage.client) * 1e6 / requests);
            Ok(requests / outcome.elapsed.as_secs_f64())
        })?;
        rates.push(Compared::of(kind.name, &rate[0], &rate[1]));
        costs.push(Compared::of(kind.name, &cost[0], &cost[1]));
    }
    library.detach()?;
    cluster.down()?;
    print!("{}\n{}", turns::table("IOPS", &rates), turns::table("CPU us", &costs));
    let details = json!({ "iops": rates, "cpu_us_per_request": costs });
    Ok(Verdict { bars: Vec::new(), details })
}
