//! The daemons on their hosts, and the operator's command line. How they come to be: setup.rs.

use super::network::{Host, Network};
use super::setup::FIRST;
use super::{HostsError, Result, run, start, system, wait_until};
use crate::process::{Process, tail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// With its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    Mds(u8),
    Osd(u8),
    Gateway(u8),
}

impl Daemon {
    pub fn all() -> impl Iterator<Item = Daemon> {
        (1..=3).map(Daemon::Mds).chain((1..=6).map(Daemon::Osd)).chain((1..=2).map(Daemon::Gateway))
    }

    pub fn host(self) -> Host {
        match self {
            Daemon::Mds(id) => Host::Storage(id),
            Daemon::Osd(id) => Host::Storage(id.div_ceil(2)),
            Daemon::Gateway(id) => Host::Gateway(id),
        }
    }

    fn subcommand(self) -> &'static str {
        match self {
            Daemon::Mds(_) => "mds",
            Daemon::Osd(_) => "osd",
            Daemon::Gateway(_) => "gateway",
        }
    }
}

#[derive(Debug)]
pub struct Cluster {
    running: BTreeMap<Daemon, Process>,
    pub network: Network,
    ashlar: PathBuf,
    folder: PathBuf,
}

impl Cluster {
    /// A healthy cluster in this folder, with a pool that keeps a copy in each rack. `disks`: six empty files or devices.
    pub fn new(network: Network, ashlar: &Path, folder: &Path, disks: &[PathBuf]) -> Result<Cluster> {
        let mut cluster =
            Cluster { running: BTreeMap::new(), network, ashlar: ashlar.to_owned(), folder: folder.to_owned() };
        cluster.install(disks)?;
        cluster.wait_in_sync()?;
        cluster.ask("pool create default --replicas 3 --failure-domain rack")?;
        // Tests and benchmarks kill the same daemons many times, and wait for health in between.
        cluster.ask("health mute DAEMON_CRASHING --for 1d")?;
        cluster.wait_healthy()?;
        Ok(cluster)
    }

    pub fn mds_addresses() -> Vec<String> {
        (1..=3).map(|rack| format!("{}:7400", Host::Storage(rack).ip())).collect()
    }

    /// The directory with a host's configuration files and sockets.
    pub fn folder_of(&self, host: Host) -> PathBuf {
        self.folder.join(host.to_string())
    }

    /// `ashlar LINE` on a host or at the switch, with the folder of `of`.
    fn ashlar(&self, at: Option<Host>, of: Host, line: &str) -> Command {
        let mut command = self.network.command(at, &self.ashlar);
        command.args(line.split(' ')).env("ASHLAR_CLUSTER", self.folder_of(of)).env_remove("ASHLAR_CREDENTIALS");
        command
    }

    /// `ashlar LINE` on a host, with that host's credentials.
    pub fn on_host(&self, host: Host, line: &str) -> Command {
        self.ashlar(Some(host), host, line)
    }

    /// `ashlar LINE`, as the operator.
    pub fn ask(&self, line: &str) -> Result<Value> {
        json(&mut self.ashlar(None, FIRST, line))
    }

    /// The report of `ashlar health`, whatever its exit status.
    pub fn health(&self) -> Result<Value> {
        let output = self.ashlar(None, FIRST, "health --json").output().map_err(system("ashlar health"))?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        serde_json::from_slice(&output.stdout).map_err(|_| HostsError::Command { command: "health".into(), said })
    }

    /// A new volume, served by this gateway; its NBD URI.
    pub fn volume(&self, name: &str, bytes: u64, gateway: u8) -> Result<String> {
        self.ask(&format!("volume create {name} --size {bytes}"))?;
        let attach = format!("volume attach {name} --gateway {}", Host::Gateway(gateway));
        json(&mut self.ashlar(Some(Host::Gateway(gateway)), FIRST, &attach))?;
        Ok(format!("nbd+unix:///{name}?socket={}", self.nbd_socket(gateway).display()))
    }

    /// The rack of the metadata leader.
    pub fn leader(&self) -> Result<u8> {
        let status = self.ask("status")?;
        let leader = (1..).zip(Cluster::mds_addresses()).find(|(_, address)| status["mds_leader"] == **address);
        leader
            .map(|(rack, _)| rack)
            .ok_or_else(|| HostsError::Command { command: "status".into(), said: status.to_string() })
    }

    fn log(&self, daemon: Daemon) -> PathBuf {
        let (Daemon::Mds(id) | Daemon::Osd(id) | Daemon::Gateway(id)) = daemon;
        self.folder.join(format!("{}-{id}.log", daemon.subcommand()))
    }

    pub fn start(&mut self, daemon: Daemon) -> Result<()> {
        let path = self.log(daemon);
        let log = File::options().create(true).append(true).open(&path).map_err(system(path.display()))?;
        let mut command = self.on_host(daemon.host(), daemon.subcommand());
        command.arg("--config").arg(self.config(daemon)).stderr(log);
        self.running.insert(daemon, start(&mut command)?);
        Ok(())
    }

    /// SIGKILL.
    pub fn kill(&mut self, daemon: Daemon) {
        self.running.remove(&daemon);
    }

    /// SIGSTOP: its connections stay open.
    pub fn hang(&self, daemon: Daemon) -> Result<()> {
        signal(&self.running[&daemon], Signal::STOP)
    }

    /// Gives each daemon this share of a core while `work` runs.
    pub fn throttled<T>(&self, share: f64, work: impl FnOnce() -> T) -> T {
        let pids: Vec<Pid> = self.running.values().map(|process| Pid::from_child(&process.0)).collect();
        super::throttle::throttled(&pids, share, work)
    }

    /// Its cable first, so that nobody sees a connection close.
    pub fn lose(&mut self, host: Host) -> Result<()> {
        self.network.set_link(host, false)?;
        self.running.retain(|daemon, _| daemon.host() != host);
        Ok(())
    }

    /// Ends every fault, and waits until all copies are in sync.
    pub fn mend(&mut self) -> Result<()> {
        self.check_running()?;
        self.network.heal()?;
        Host::ALL.into_iter().try_for_each(|host| self.network.set_link(host, true))?;
        for daemon in Daemon::all() {
            match self.running.get(&daemon) {
                Some(process) => signal(process, Signal::CONT)?,
                None => self.start(daemon)?,
            }
        }
        self.wait_in_sync()
    }

    /// No daemon ends by itself.
    fn check_running(&mut self) -> Result<()> {
        for daemon in Daemon::all() {
            let Some(process) = self.running.get_mut(&daemon) else { continue };
            if let Some(status) = process.try_wait().map_err(system("looking after a process"))? {
                return Err(HostsError::Command {
                    command: format!("{daemon:?} ({status})"),
                    said: self.last_words(daemon),
                });
            }
        }
        Ok(())
    }

    /// The end of its log.
    pub fn last_words(&self, daemon: Daemon) -> String {
        tail(&self.log(daemon), 10)
    }

    /// Until `ashlar LINE` succeeds with an answer of which this holds.
    pub fn wait_for(&mut self, what: &str, line: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        wait_until(what, || {
            self.check_running()?;
            Ok(self
                .ask(line)
                .map_or_else(|error| Some(error.to_string()), |answer| (!holds(&answer)).then(|| answer.to_string())))
        })
    }

    /// Reports of cuts may still linger then.
    fn wait_in_sync(&mut self) -> Result<()> {
        self.wait_for("all daemons are up and all copies in sync", "status", |status| {
            let are_up = status["osds"].as_array().is_some_and(|osds| osds.iter().all(|osd| osd["up"] == true));
            are_up
                && status["pgs"]["active"] == status["pgs"]["total"]
                && !status["problems"].to_string().contains("metadata")
        })
    }

    pub fn wait_healthy(&mut self) -> Result<()> {
        self.wait_for("the cluster is healthy", "health", |health| health["healthy"] == true)
    }
}

fn signal(process: &Process, signal: Signal) -> Result<()> {
    kill_process(Pid::from_child(&process.0), signal).map_err(system("sending a signal"))
}

fn json(command: &mut Command) -> Result<Value> {
    let said = run(command.arg("--json"))?;
    serde_json::from_str(&said).map_err(|_| HostsError::Command { command: format!("{command:?}"), said })
}
