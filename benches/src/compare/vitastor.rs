//! A turn of Vitastor 3.0: etcd, the monitor and three OSDs on loopback, under fio with Vitastor's own engine.
//!
//! The OSDs have Vitastor's settings for disks with power-loss protection: a write is acknowledged once it is on every
//! disk, and nothing is flushed. Data checksums are off, which is Vitastor's default.

use super::Bench;
use super::plan::{Row, Turn};
use super::results::{Results, System};
use crate::client::Fio;
use crate::error::BenchError;
use crate::process::{self, Daemon};
use crate::sandbox::Sandbox;
use ashlar_hosts::Process;
use serde_json::{Value, json};
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const OSD: &str = "vitastor-osd";
const ENGINE: &str = "libfio_vitastor.so";
const MONITOR: &str = "mon/mon-main.js";
const PROGRAMS: [&str; 5] = ["etcd", "etcdctl", "node", "lp_solve", "fio"];
const PACKAGES: &str = "etcd-server etcd-client nodejs lp-solve fio";
const PGS_PER_POOL: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(90);
// The layout that `vitastor-disk prepare` gives an SSD.
const JOURNAL_OFFSET: u64 = 4096;
const METADATA_OFFSET: u64 = JOURNAL_OFFSET + (32 << 20);
const METADATA_MIB_MAX: u64 = 1024;

pub fn check(directory: &Path) -> Result<(), BenchError> {
    match [OSD, ENGINE, MONITOR].into_iter().find(|name| !directory.join(name).is_file()) {
        Some(name) => Err(BenchError::Wrong(format!("--vitastor: there is no {name} in {}", directory.display()))),
        None => process::require_programs("--vitastor", &PROGRAMS, PACKAGES),
    }
}

pub fn run(bench: &Bench, turn: &Turn, directory: &Path, results: &mut Results) -> Result<(), BenchError> {
    let mut cluster = Vitastor::start_etcd(bench.sandbox, bench.sandbox.folder(&bench.disks.folder)?)?;
    for (number, disk) in (1..).zip(&bench.disks.osds) {
        cluster.start_osd(&directory.join(OSD), number, &disk.path, bench.settings.osd_bytes)?;
    }
    for prefix in ["osd/state/", "osd/stats/"] {
        cluster.wait_for("starting Vitastor's OSDs", || Ok(cluster.values(prefix)?.len() == bench.disks.osds.len()))?;
    }
    let is_needed = |row: &Row| !bench.plan.workloads(System::Vitastor, *row).is_empty();
    let pools: Vec<(u32, Row)> = (1..).zip([Row::Library, Row::Ec].into_iter().filter(is_needed)).collect();
    cluster.put("config/pools", &pools.iter().map(|(id, row)| (id.to_string(), pool(*row))).collect())?;
    let config = cluster.config();
    cluster.start(
        "mds.monitor",
        Process::command("node").arg(directory.join(MONITOR)).arg("--config_path").arg(&config),
    )?;
    let is_healthy = || Ok(active_pgs(&cluster.values("pg/state/")?) == pools.len() * PGS_PER_POOL);
    cluster.wait_for("activating Vitastor's PGs", is_healthy)?;
    for (id, row) in &pools {
        let (image, bytes) = (format!("image{id}"), bench.settings.volume_bytes);
        cluster.put(&format!("config/inode/{id}/1"), &json!({ "name": image, "size": bytes }))?;
        let engine = [
            format!("--ioengine={}", directory.join(ENGINE).display()),
            format!("--conf={}", config.display()),
            format!("--image={image}"),
        ];
        let mut fio = Fio::new(bench.sandbox, &engine, bytes);
        fio.fill()?;
        bench.measure(turn, *row, &mut fio, &cluster.daemons, results)?;
        if !is_healthy()? {
            return Err(BenchError::Wrong("Vitastor's PGs were degraded after the jobs".to_owned()));
        }
    }
    Ok(())
}

fn pool(row: Row) -> Value {
    let (scheme, parity) = if row == Row::Ec { ("ec", 1) } else { ("replicated", 0) };
    json!({
        "name": scheme, "scheme": scheme, "pg_size": 3, "parity_chunks": parity, "pg_minsize": 2,
        "pg_count": PGS_PER_POOL, "failure_domain": "osd", "immediate_commit": "all",
    })
}

/// A degraded PG is active too, but has further flags.
fn active_pgs(states: &[Value]) -> usize {
    states.iter().filter(|pg| pg["state"] == json!(["active"])).count()
}

fn parse_values(printed: &[u8]) -> Result<Vec<Value>, BenchError> {
    let values: Result<_, _> = serde_json::Deserializer::from_slice(printed).into_iter().collect();
    values.map_err(|error| BenchError::Output { command: "etcdctl get".to_owned(), reason: error.to_string() })
}

fn free_urls() -> std::io::Result<[String; 2]> {
    let (first, second) = (TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?);
    Ok([first.local_addr()?, second.local_addr()?].map(|address| format!("http://{address}")))
}

struct Vitastor<'a> {
    sandbox: &'a Sandbox,
    directory: PathBuf,
    etcd_url: String,
    /// Named like Ashlar's daemons of the same role, for the accounting.
    daemons: Vec<Daemon>,
}

impl<'a> Vitastor<'a> {
    fn start_etcd(sandbox: &'a Sandbox, directory: PathBuf) -> Result<Vitastor<'a>, BenchError> {
        let [url, peer] = free_urls().map_err(|source| BenchError::Spawn { program: "etcd".to_owned(), source })?;
        let mut etcd = Process::command("etcd");
        etcd.args(["--name", "bench", "--data-dir"]).arg(directory.join("etcd"));
        etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        etcd.args(["--initial-cluster", &format!("bench={peer}"), "--max-txn-ops=100000"]);
        let config = json!({ "etcd_address": url, "enable_prometheus": false, "use_rdma": false });
        let mut cluster = Vitastor { sandbox, directory, etcd_url: url, daemons: Vec::new() };
        std::fs::write(cluster.config(), config.to_string()).map_err(BenchError::file("write", cluster.config()))?;
        cluster.start("mds.etcd", &mut etcd)?;
        let global = json!({ "immediate_commit": "all" });
        cluster.wait_for("starting etcd", || Ok(cluster.put("config/global", &global).is_ok()))?;
        Ok(cluster)
    }

    fn start_osd(&mut self, binary: &Path, number: u64, disk: &Path, disk_bytes: u64) -> Result<(), BenchError> {
        // An OSD formats the areas that begin with a block of zeroes.
        let wipe = || {
            let device = File::options().write(true).open(disk)?;
            [0, JOURNAL_OFFSET, METADATA_OFFSET].iter().try_for_each(|at| device.write_all_at(&[0; 4096], *at))?;
            device.sync_all()
        };
        wipe().map_err(BenchError::file("wipe", disk))?;
        let mut osd = Process::command(binary);
        osd.arg("--config_path").arg(self.config()).arg("--data_device").arg(disk);
        osd.args(["--bind_address", "127.0.0.1", "--immediate_commit", "all"]);
        osd.args(["--data_io", "direct", "--data_csum_type", "none"]);
        for (option, value) in [
            ("--osd_num", number),
            ("--meta_format", 3),
            ("--journal_offset", JOURNAL_OFFSET),
            ("--meta_offset", METADATA_OFFSET),
            ("--data_offset", METADATA_OFFSET + (METADATA_MIB_MAX.min((disk_bytes >> 20) / 3) << 20)),
            ("--disable_data_fsync", 1),
            ("--disable_meta_fsync", 1),
            ("--disable_journal_fsync", 1),
        ] {
            osd.arg(option).arg(value.to_string());
        }
        self.start(&format!("osd.{number}"), &mut osd)
    }

    fn start(&mut self, name: &str, command: &mut Command) -> Result<(), BenchError> {
        self.daemons.push(self.sandbox.start(name, command, &self.log(name))?);
        Ok(())
    }

    fn config(&self) -> PathBuf {
        self.directory.join("vitastor.conf")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    fn etcdctl(&self, args: &[&str]) -> Result<Vec<u8>, BenchError> {
        self.sandbox.run(Command::new("etcdctl").args(["--endpoints", &self.etcd_url]).args(args))
    }

    fn put(&self, key: &str, value: &Value) -> Result<(), BenchError> {
        self.etcdctl(&["put", &format!("/vitastor/{key}"), &value.to_string()]).map(drop)
    }

    fn values(&self, prefix: &str) -> Result<Vec<Value>, BenchError> {
        parse_values(&self.etcdctl(&["get", "--prefix", "--print-value-only", &format!("/vitastor/{prefix}")])?)
    }

    fn wait_for(&self, what: &str, is_done: impl Fn() -> Result<bool, BenchError>) -> Result<(), BenchError> {
        let begin = Instant::now();
        while !is_done()? {
            self.daemons.iter().try_for_each(|daemon| daemon.check_running(&self.log(&daemon.name)))?;
            if begin.elapsed() > TIMEOUT {
                return Err(BenchError::Late { what: what.to_owned(), waited: TIMEOUT });
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn degraded_and_peering_pgs_do_not_count_as_active() {
        let printed = br#"{"primary": 1, "state": ["active"]}
            {"primary": 2, "state": ["active", "degraded"]}

            {"primary": 3, "state": ["peering"]}
        "#;
        let states = parse_values(printed).expect("three values");
        assert_eq!((states.len(), active_pgs(&states)), (3, 1));
        assert!(parse_values(b"").expect("no keys yet").is_empty());
        assert!(parse_values(b"{\"state\"").is_err());
    }

    #[test]
    fn a_missing_part_is_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        File::create(directory.path().join(OSD)).expect("writable");
        let error = check(directory.path()).expect_err("incomplete").to_string();
        assert!(error.contains(ENGINE), "{error}");
    }
}
