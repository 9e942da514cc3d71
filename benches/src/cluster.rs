//! A cluster for measuring, driven by the `ashlar` command as a person would.

use crate::disks::{Disk, Disks};
use crate::error::BenchError;
use crate::library;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_test_kit::process::{self, Daemon, Handle, resident};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

#[derive(Debug)]
pub struct Cluster {
    ashlar: PathBuf,
    folder: PathBuf,
    sandbox: Sandbox,
    /// By the name of the OSD.
    disks: Vec<(String, Disk)>,
    mds: Vec<String>,
}

impl Cluster {
    /// `ashlar up` on these disks.
    pub fn up(sandbox: &Sandbox, ashlar: &Path, disks: &Disks) -> Result<Cluster, BenchError> {
        Cluster::up_with(sandbox, ashlar, disks, &[])
    }

    /// With disks in RAM that have their memory ([`Disks::prefill`]). Formatting discards a disk, so they get it afterwards, while nothing runs.
    pub fn up_for_rates(
        sandbox: &Sandbox,
        settings: &Settings,
        disks: &Disks,
        options: &[String],
    ) -> Result<Cluster, BenchError> {
        let cluster = Cluster::up_with(sandbox, &settings.ashlar, disks, options)?;
        if !settings.prefills() {
            return Ok(cluster);
        }
        cluster.down()?;
        disks.prefill()?;
        let cluster = Cluster::up_with(sandbox, &settings.ashlar, disks, options)?;
        library::wait_for_usual_primaries(cluster.mds())?;
        Ok(cluster)
    }

    /// Creates a cluster whose OSDs do not listen on Unix sockets.
    pub fn up_over_tcp(
        sandbox: &Sandbox,
        ashlar: &Path,
        disks: &Disks,
        options: &[String],
    ) -> Result<Cluster, BenchError> {
        let cluster = Cluster::up_with(sandbox, ashlar, disks, options)?;
        // `up` creates the pool again. After a restart, the old one would have unbalanced primaries for half a minute.
        cluster.ashlar(&["pool", "delete", "default"])?;
        cluster.down()?;
        for (osd, _) in cluster.disks() {
            set_config_key(&cluster.folder().join(osd).join("config.toml"), "tcp_only", "true")?;
        }
        Cluster::up(sandbox, ashlar, disks)
    }

    pub fn up_with(sandbox: &Sandbox, ashlar: &Path, disks: &Disks, options: &[String]) -> Result<Cluster, BenchError> {
        let folder = disks.folder.join("cluster");
        sandbox.add_cluster(&folder)?;
        let mut cluster =
            Cluster { ashlar: ashlar.to_owned(), folder, sandbox: sandbox.clone(), disks: Vec::new(), mds: Vec::new() };
        let mut command = Command::new(ashlar);
        command.arg("up").arg("--json").arg("--dir").arg(&cluster.folder).args(options);
        for disk in &disks.osds {
            command.arg("--disk").arg(&disk.path);
        }
        let told = cluster.json(&mut command)?;
        cluster.mds = strings(&told["mds"]);
        for osd in told["osds"].as_array().into_iter().flatten() {
            let path = osd["disk"].as_str().unwrap_or_default();
            let disk = disks.osds.iter().find(|disk| disk.path == Path::new(path)).cloned();
            let disk = disk.unwrap_or(Disk { path: path.into(), loop_name: None });
            cluster.disks.push((format!("osd.{}", osd["id"]), disk));
        }
        if cluster.mds.is_empty() || cluster.disks.len() < disks.osds.len().max(1) {
            let reason = format!("metadata nodes or OSDs are missing in {told}");
            return Err(BenchError::Output { command: "ashlar up".to_owned(), reason });
        }
        Ok(cluster)
    }

    /// `ashlar ARGS --cluster FOLDER --json`.
    pub fn ashlar(&self, args: &[&str]) -> Result<Value, BenchError> {
        let mut command = Command::new(&self.ashlar);
        command.args(args).arg("--json").arg("--cluster").arg(&self.folder);
        self.json(&mut command)
    }

    fn json(&self, command: &mut Command) -> Result<Value, BenchError> {
        let printed = self.sandbox.run(command)?;
        serde_json::from_slice(&printed).map_err(|error| BenchError::Output {
            command: format!("{command:?}"),
            reason: format!("{error} in {:?}", String::from_utf8_lossy(&printed)),
        })
    }

    pub fn down(&self) -> Result<(), BenchError> {
        self.ashlar(&["down"]).map(|_| ())
    }

    /// Kills the daemons and removes their directory, so that another cluster can use the disks.
    pub fn destroy(self) -> Result<(), BenchError> {
        self.daemons().iter().filter_map(Daemon::open).for_each(|process| process.kill());
        std::fs::remove_dir_all(&self.folder).map_err(BenchError::file("remove", &self.folder))
    }

    /// The daemons that run.
    pub fn daemons(&self) -> Vec<Daemon> {
        process::daemons(&self.folder)
    }

    pub fn disks(&self) -> impl Iterator<Item = &(String, Disk)> {
        self.disks.iter()
    }

    pub fn osds(&self) -> impl Iterator<Item = u32> + '_ {
        self.disks.iter().filter_map(|(name, _)| name.strip_prefix("osd.")?.parse().ok())
    }

    pub fn mds(&self) -> &[String] {
        &self.mds
    }

    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    pub fn program(&self) -> &Path {
        &self.ashlar
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// `osd.1`, `gateway`.
    pub fn process(&self, name: &str) -> Result<Handle, BenchError> {
        let handle = self.daemons().into_iter().find(|daemon| daemon.name == name).and_then(|daemon| daemon.open());
        handle.ok_or_else(|| BenchError::Wrong(format!("{name} does not run")))
    }

    /// SIGKILL, straight to the process: nobody testifies its death.
    pub fn kill_osd(&self, osd: u32) -> Result<(), BenchError> {
        self.process(&format!("osd.{osd}")).map(|process| process.kill())
    }

    pub fn start_osd(&self, osd: u32) -> Result<(), BenchError> {
        self.ashlar(&["osd", "start", &osd.to_string()]).map(|_| ())
    }

    /// Waits until `ashlar status` finds every PG with all its copies.
    pub fn wait_in_sync(&self, patience: Duration) -> Result<Duration, BenchError> {
        let begin = Instant::now();
        loop {
            let status = self.ashlar(&["status"])?;
            let pgs = &status["pgs"];
            let total = pgs["total"].as_u64().unwrap_or(0);
            if total > 0 && pgs["active"].as_u64() == Some(total) {
                return Ok(begin.elapsed());
            }
            if begin.elapsed() > patience {
                let what = format!("getting all PGs in sync ({pgs})");
                return Err(BenchError::Late { what, waited: patience });
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Resident memory of each daemon: name, bytes now, bytes at most.
    pub fn memory(&self) -> Vec<(String, u64, u64)> {
        let memory = |daemon: Daemon| resident(daemon.pid).map(|(now, most)| (daemon.name, now, most));
        self.daemons().into_iter().filter_map(memory).collect()
    }
}

/// Sets a top-level key in a configuration file that `ashlar` wrote. `value` is in TOML syntax.
pub fn set_config_key(path: &Path, key: &str, value: &str) -> Result<(), BenchError> {
    let text = std::fs::read_to_string(path).map_err(BenchError::file("read", path))?;
    let assignment = format!("{key} = ");
    let rest: String = text.split_inclusive('\n').filter(|line| !line.starts_with(&assignment)).collect();
    std::fs::write(path, format!("{assignment}{value}\n{rest}")).map_err(BenchError::file("write", path))
}

fn strings(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}
