//! What a guest sees of its attachment: how long it waits when daemons go, and whether limits and shares hold.

mod pauses;
mod qos;

use crate::accept::Verdict;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{COPIES, RAW_UNUSED};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use serde_json::json;
use std::time::Duration;

pub fn run(sandbox: &Sandbox, settings: &Settings, rounds: usize) -> Result<Verdict, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
    println!("\n== attachments; three OSDs, three copies, on {}", disks.description);
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let time = Duration::from_secs(settings.seconds);
    let mut bars = qos::limits(&cluster, time)?;
    let (of_pauses, pauses) = pauses::measure(&cluster, rounds)?;
    bars.extend(of_pauses);
    cluster.down()?;
    bars.extend(qos::shares(sandbox, settings, time)?);
    Ok(Verdict { bars, figures: Vec::new(), details: json!({ "pauses_s": pauses }) })
}
