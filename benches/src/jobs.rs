//! The jobs on one kind of disks, all beside the raw disk, and what they come to.

use crate::accounting;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{self, Idle};
use crate::report::{self, Row, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use serde_json::{Value, json};
use std::time::Duration;

const MIB: f64 = (1 << 20) as f64;

#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub raw: bool,
    pub nbd: bool,
    pub verify: bool,
}

/// Name, bytes now, bytes at most.
type Memory = Vec<(String, u64, u64)>;

pub fn run(sandbox: &Sandbox, settings: &Settings, wanted: &Wanted) -> Result<Verdict, BenchError> {
    let time = Duration::from_secs(settings.seconds);
    let bytes = settings.volume_bytes;
    let disks =
        Disks::make(sandbox, settings.medium, &settings.file_parent, measure::COPIES, settings.osd_bytes, bytes)?;
    println!("\n== three OSDs, three copies, on {}; load {}", disks.description, accounting::load_average());
    let mut rows = if wanted.raw { measure::raw(sandbox, &disks.raw, bytes, time)? } else { Vec::new() };
    let cluster = Cluster::up_for_rates(sandbox, settings, &disks, &[])?;
    let mut library = measure::make_volume(&cluster, "bench", bytes)?;
    measure::fill(&mut library, wanted.verify)?;
    let idle = measure::idle(&cluster, time.min(Duration::from_secs(5)));
    rows.extend(measure::library(&cluster, &mut library, time, wanted.verify)?);
    library.detach()?;
    if wanted.nbd {
        let uri = measure::attach_nbd(&cluster, "bench")?;
        rows.extend(measure::nbd(&cluster, &uri, bytes, time)?);
    }
    let memory = cluster.memory();
    cluster.down()?;
    measure::compare(&mut rows);
    print(&rows, &idle, &memory);
    let memory: Vec<Value> =
        memory.iter().map(|(name, now, most)| json!({ "daemon": name, "bytes": now, "bytes_most": most })).collect();
    let details = json!({ "disks": disks.description, "rows": rows, "idle": idle, "memory": memory });
    Ok(Verdict { bars: Vec::new(), details })
}

fn print(rows: &[Row], idle: &Idle, memory: &Memory) {
    print!("{}", report::table(rows));
    println!(
        "cpu us/io: of all processes, client included; kernel: kernel threads of the machine; others: processors busy with other work"
    );
    println!(
        "idle: {:.4} cores ({:.4} OSDs, {:.4} mds, {:.4} gateway)",
        idle.cores_all, idle.cores_osds, idle.cores_mds, idle.cores_gateway
    );
    for (name, now, most) in memory {
        println!("memory: {name} {:.0} MiB, at most {:.0}", *now as f64 / MIB, *most as f64 / MIB);
    }
}
