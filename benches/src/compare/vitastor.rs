//! A turn of Vitastor: three OSDs, and a pool for each row that it is compared in.

use super::Bench;
use super::plan::{Row, Turn};
use super::qemu;
use super::results::{Results, System};
use crate::client::Client;
use crate::error::BenchError;
use crate::initiator::{Driver, Virtio};
use crate::vitastor::{JOURNAL_OFFSET, Vitastor};
use ashlar_test_kit::process::Daemon;
use serde_json::{Value, json};
use std::path::Path;

// The layout that `vitastor-disk prepare` gives an SSD.
const METADATA_OFFSET: u64 = JOURNAL_OFFSET + (32 << 20);
const METADATA_MIB_MAX: u64 = 1024;

pub fn run(bench: &Bench, turn: &Turn, directory: &Path, results: &mut Results) -> Result<(), BenchError> {
    let mut cluster = Vitastor::start_etcd(bench.sandbox, directory, &bench.disks.folder)?;
    let data_offset = METADATA_OFFSET + (METADATA_MIB_MAX.min((bench.settings.osd_bytes >> 20) / 3) << 20);
    for disk in &bench.disks.osds {
        cluster.start_osd(&disk.path, &disk.path, METADATA_OFFSET, &[("--data_offset", data_offset)])?;
    }
    let is_needed = |row: &Row| !bench.plan.workloads(System::Vitastor, *row).is_empty();
    let rows: Vec<Row> = [Row::Library, Row::Ec].into_iter().filter(is_needed).collect();
    cluster.start_pools(rows.iter().copied().map(pool).collect())?;
    for (id, row) in (1..).zip(rows) {
        let mut fio = cluster.create_image(id, bench.settings.volume_bytes)?;
        fio.fill()?;
        bench.measure(turn, row, &mut fio, &cluster.daemons, results)?;
        if !cluster.is_healthy()? {
            return Err(BenchError::Wrong("Vitastor's PGs were degraded after the jobs".to_owned()));
        }
    }
    measure_guests_hop(bench, results)
}

/// Vitastor's driver runs inside QEMU, so its guests also pay for QEMU's block layer.
fn measure_guests_hop(bench: &Bench, results: &mut Results) -> Result<(), BenchError> {
    let workloads = bench.plan.workloads(System::VitastorGuest, Row::VhostUser);
    if workloads.is_empty() {
        return Ok(());
    }
    let bytes = bench.settings.volume_bytes;
    let (daemon, socket) = qemu::over_nothing(bench.sandbox, &bench.disks.folder, bytes)?;
    let daemon = Daemon { name: "gateway".to_owned(), ..daemon };
    let mut driver = Driver::new(Virtio::connect_to_qemu(&socket), bytes)?;
    for workload in workloads {
        let hop = driver.sample(&workload.kind(), bench.plan.time, std::slice::from_ref(&daemon))?;
        results.estimate_guest(workload, &hop);
    }
    Ok(())
}

fn pool(row: Row) -> Value {
    let (scheme, parity) = if row == Row::Ec { ("ec", 1) } else { ("replicated", 0) };
    json!({ "name": scheme, "scheme": scheme, "pg_size": 3, "parity_chunks": parity, "pg_minsize": 2 })
}
