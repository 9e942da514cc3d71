//! A cluster of Vitastor 3.0: etcd, the monitor and OSDs on loopback, under fio with Vitastor's own engine.
//!
//! The OSDs have Vitastor's settings for disks with power-loss protection: a write is acknowledged once it is on every
//! disk, and nothing is flushed. Data checksums are off, which is Vitastor's default.

use crate::client::Fio;
use crate::error::BenchError;
use crate::process::{check_running, require_programs};
use crate::sandbox::Sandbox;
use ashlar_test_kit::process::{Daemon, Process};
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
pub const JOURNAL_OFFSET: u64 = 4096;

pub fn check(directory: &Path) -> Result<(), BenchError> {
    match [OSD, ENGINE, MONITOR].into_iter().find(|name| !directory.join(name).is_file()) {
        Some(name) => Err(BenchError::Wrong(format!("--vitastor: there is no {name} in {}", directory.display()))),
        None => require_programs("--vitastor", &PROGRAMS, PACKAGES),
    }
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

pub struct Vitastor<'a> {
    sandbox: &'a Sandbox,
    directory: PathBuf,
    /// The directory of Vitastor's programs.
    programs: &'a Path,
    etcd_url: String,
    osds: usize,
    pools: usize,
    /// Named like Ashlar's daemons of the same role, for the accounting.
    pub daemons: Vec<Daemon>,
}

impl<'a> Vitastor<'a> {
    pub fn start_etcd(sandbox: &'a Sandbox, programs: &'a Path, parent: &Path) -> Result<Vitastor<'a>, BenchError> {
        let directory = sandbox.folder(parent)?;
        let [url, peer] = free_urls().map_err(|source| BenchError::Spawn { program: "etcd".to_owned(), source })?;
        let mut etcd = Process::command("etcd");
        etcd.args(["--name", "bench", "--data-dir"]).arg(directory.join("etcd"));
        etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        etcd.args(["--initial-cluster", &format!("bench={peer}"), "--max-txn-ops=100000"]);
        let config = json!({ "etcd_address": url, "enable_prometheus": false, "use_rdma": false });
        let mut cluster =
            Vitastor { sandbox, directory, programs, etcd_url: url, osds: 0, pools: 0, daemons: Vec::new() };
        std::fs::write(cluster.config(), config.to_string()).map_err(BenchError::file("write", cluster.config()))?;
        cluster.start("mds.etcd", &mut etcd)?;
        let global = json!({ "immediate_commit": "all" });
        cluster.wait_for("starting etcd", || Ok(cluster.put("config/global", &global).is_ok()))?;
        Ok(cluster)
    }

    /// Formats and starts an OSD. Its journal and its metadata are on `fast`, which may be the same device as `data`.
    pub fn start_osd(
        &mut self,
        data: &Path,
        fast: &Path,
        metadata_offset: u64,
        options: &[(&str, u64)],
    ) -> Result<(), BenchError> {
        // An OSD formats the areas that begin with a block of zeroes.
        let wipe = || {
            let device = File::options().write(true).open(fast)?;
            [0, JOURNAL_OFFSET, metadata_offset].iter().try_for_each(|at| device.write_all_at(&[0; 4096], *at))?;
            device.sync_all()
        };
        wipe().map_err(BenchError::file("wipe", fast))?;
        self.osds += 1;
        let mut osd = Process::command(self.programs.join(OSD));
        osd.arg("--config_path").arg(self.config()).arg("--data_device").arg(data);
        osd.arg("--meta_device").arg(fast).arg("--journal_device").arg(fast);
        osd.args(["--bind_address", "127.0.0.1", "--immediate_commit", "all"]);
        osd.args(["--data_io", "direct", "--data_csum_type", "none"]);
        let common = [
            ("--osd_num", self.osds as u64),
            ("--meta_format", 3),
            ("--journal_offset", JOURNAL_OFFSET),
            ("--meta_offset", metadata_offset),
            ("--disable_data_fsync", 1),
            ("--disable_meta_fsync", 1),
            ("--disable_journal_fsync", 1),
        ];
        for (option, value) in common.iter().chain(options) {
            osd.arg(option).arg(value.to_string());
        }
        self.start(&format!("osd.{}", self.osds), &mut osd)
    }

    /// Creates the pools, numbered from 1, starts the monitor and waits until all PGs are active.
    pub fn start_pools(&mut self, mut pools: Vec<Value>) -> Result<(), BenchError> {
        for prefix in ["osd/state/", "osd/stats/"] {
            self.wait_for("starting Vitastor's OSDs", || Ok(self.values(prefix)?.len() == self.osds))?;
        }
        for pool in &mut pools {
            pool["pg_count"] = json!(PGS_PER_POOL);
            pool["failure_domain"] = json!("osd");
            pool["immediate_commit"] = json!("all");
        }
        self.pools = pools.len();
        self.put("config/pools", &(1u32..).map(|id| id.to_string()).zip(pools).collect())?;
        let mut monitor = Process::command("node");
        monitor.arg(self.programs.join(MONITOR)).arg("--config_path").arg(self.config());
        self.start("mds.monitor", &mut monitor)?;
        self.wait_for("activating Vitastor's PGs", || self.is_healthy())
    }

    pub fn is_healthy(&self) -> Result<bool, BenchError> {
        Ok(active_pgs(&self.values("pg/state/")?) == self.pools * PGS_PER_POOL)
    }

    /// Creates the only image of a pool.
    pub fn create_image(&self, pool: u32, bytes: u64) -> Result<Fio, BenchError> {
        let image = format!("image{pool}");
        self.put(&format!("config/inode/{pool}/1"), &json!({ "name": image, "size": bytes }))?;
        let engine = [
            format!("--ioengine={}", self.programs.join(ENGINE).display()),
            format!("--conf={}", self.config().display()),
            format!("--image={image}"),
        ];
        Ok(Fio::new(self.sandbox, &engine, bytes))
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
            self.daemons.iter().try_for_each(|daemon| check_running(daemon, &self.log(&daemon.name)))?;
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
