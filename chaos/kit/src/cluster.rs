//! A cluster of its own for one test.

mod commands;
mod volumes;

pub use volumes::Export;

use crate::ports::{free_port, free_ports, reserve_usual_ports};
use crate::process::{pid_files, tail};
use crate::{kill, signal};
use ashlar_types::erasure::Code;
use serde_json::Value;
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Stopped, and its folder removed, when dropped.
#[derive(Debug)]
pub struct Cluster {
    folder: TempDir,
}

impl Cluster {
    /// A folder without a cluster.
    pub fn nothing() -> Cluster {
        Cluster { folder: tempfile::Builder::new().prefix("ashlar-test-").tempdir().expect("a temporary folder") }
    }

    /// A directory that holds only the ports of its future cluster.
    pub fn with_ports() -> Cluster {
        let cluster = Cluster::nothing();
        cluster.keep_ports();
        cluster
    }

    /// Three OSDs of 2 GiB, or what the options say; with ports that no other test takes while it is down.
    pub fn up(options: &[&str]) -> Cluster {
        let cluster = Cluster::with_ports();
        if let Some(pair) = options.windows(2).find(|pair| pair[0] == "--gateways") {
            (2..=pair[1].parse().expect("a number")).for_each(|number| cluster.keep_gateway_ports(number));
        }
        cluster.up_again(options);
        cluster
    }

    /// The same, with the usual ports, or the next free ones.
    pub fn up_at_usual_ports(options: &[&str]) -> Cluster {
        let cluster = Cluster::nothing();
        cluster.up_again(options);
        cluster
    }

    /// Decides the ports before `up` does, as a person may.
    pub fn keep_ports(&self) {
        let identity = format!("{:032x}", u128::from(std::process::id()) << 64 | u128::from(free_port()));
        let socket = self.dir().join("gateway/nbd.sock");
        std::fs::create_dir(self.dir().join("gateway")).expect("ours");
        let text = format!(
            "version = 1\ncluster = \"{identity}\"\nosd_port_first = {}\n\n[gateway]\nname = \"gateway.1\"\nnbd = \"127.0.0.1:{}\"\n\
             nbd_socket = \"{}\"\niscsi = \"127.0.0.1:{}\"\nnvme = \"127.0.0.1:{}\"\n\n\
             [api]\naddress = \"127.0.0.1:{}\"\n\n[[mds]]\nid = 1\naddress = \"127.0.0.1:{}\"\n",
            free_ports(OSD_PORTS),
            free_port(),
            socket.display(),
            free_port(),
            free_port(),
            free_port(),
            free_port(),
        );
        std::fs::write(self.dir().join("cluster.toml"), text).expect("ours");
    }

    fn keep_gateway_ports(&self, number: u8) {
        let socket = self.dir().join(format!("gateway-{number}.sock"));
        let mut file = std::fs::File::options().append(true).open(self.dir().join("cluster.toml")).expect("ours");
        write!(
            file,
            "\n[[more_gateways]]\nname = \"gateway.{number}\"\nnbd = \"127.0.0.1:{}\"\nnbd_socket = \"{}\"\n\
             iscsi = \"127.0.0.1:{}\"\nnvme = \"127.0.0.1:{}\"\n",
            free_port(),
            socket.display(),
            free_port(),
            free_port(),
        )
        .expect("ours");
    }

    pub fn up_again(&self, options: &[&str]) -> Value {
        // `up` searches from the usual ports for every address that cluster.toml lacks.
        let known = std::fs::read_to_string(self.dir().join("cluster.toml")).unwrap_or_default();
        if known.is_empty() || (options.contains(&"--gateways") && !known.contains("[[more_gateways]]")) {
            reserve_usual_ports();
        }
        let mut arguments = vec!["up"];
        let is_new = !self.dir().join("osd.1").exists();
        // Who asks for nothing but one OSD wants the smallest cluster that does.
        let is_smallest = is_new && options == ["--osds", "1"] && pool_code().is_some();
        arguments.extend(if is_smallest { &[] } else { options });
        if is_new && !options.contains(&"--disk") && !options.contains(&"--osd-size") {
            arguments.extend(["--osd-size", "2GiB"]);
        }
        let code = pool_code().filter(|_| is_new && !options.contains(&"--ec")).map(|code| code.to_string());
        arguments.extend(code.iter().flat_map(|code| ["--ec", code]));
        let started = self.json(&arguments);
        // The step `encrypted` of `./check` sets this.
        if is_new && std::env::var_os("ASHLAR_TEST_ENCRYPT").is_some() {
            self.ok(&["pool", "set", "default", "--encrypt", "on"]);
        }
        started
    }

    pub fn dir(&self) -> &Path {
        self.folder.path()
    }

    /// The path of a file in the directory, as an argument for a command.
    pub fn path(&self, name: &str) -> String {
        self.dir().join(name).display().to_string()
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir().join(name)).expect(name)
    }

    #[track_caller]
    pub fn read_toml(&self, name: &str) -> toml::Table {
        self.read(name).parse().expect(name)
    }

    /// Changes the configuration that `up` has written for a daemon, such as `osd.1`. The daemon reads it at its next start.
    pub fn configure(&self, daemon: &str, change: impl FnOnce(&mut toml::Table)) {
        let name = format!("{daemon}/config.toml");
        let mut config = self.read_toml(&name);
        change(&mut config);
        std::fs::write(self.dir().join(name), config.to_string()).expect("writable");
    }

    /// The processes of the directory that live. A dying process has no command line, so it is left out.
    pub fn pids(&self) -> Vec<(String, i32)> {
        let running = |(name, text): (String, String)| {
            let pid: i32 = text.split(' ').next()?.trim().parse().ok()?;
            is_of_folder(pid, self.dir()).then_some((name, pid))
        };
        pid_files(self.dir()).into_iter().filter_map(running).collect()
    }

    pub fn pid(&self, name: &str) -> Option<i32> {
        self.pids().into_iter().find(|(of, _)| of == name).map(|(_, pid)| pid)
    }

    /// SIGKILL to every process at once.
    pub fn kill_everything(&self) {
        let pids = self.pids();
        pids.iter().for_each(|(_, pid)| signal(*pid, rustix::process::Signal::KILL));
        // `pids` can't tell when they have ended: a dying process loses its command line before its locks and ports.
        pids.iter().for_each(|(_, pid)| kill(*pid));
    }

    /// The ends of the daemons' logs, for a failed test's reader.
    pub fn logs(&self) -> String {
        let Ok(entries) = std::fs::read_dir(self.dir().join("logs")) else { return String::new() };
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        let end = |path: &PathBuf| format!("--- {}\n{}\n", path.display(), tail(path, 25));
        paths.iter().map(end).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        self.pids().iter().for_each(|(_, pid)| signal(*pid, rustix::process::Signal::KILL));
    }
}

/// More than any test's cluster has OSDs.
const OSD_PORTS: u16 = 8;

/// `$ASHLAR_TEST_EC`, as `4+2`: new clusters get an erasure-coded pool instead of three copies. The `coded` steps of `./check` set it.
pub fn pool_code() -> Option<Code> {
    std::env::var("ASHLAR_TEST_EC").ok().map(|code| code.parse().expect("$ASHLAR_TEST_EC is like 4+2"))
}

/// What so many bytes of a volume take of all disks of a new cluster.
pub fn raw_bytes(bytes: u64) -> u64 {
    bytes * u64::from(usual_osds()) / pool_code().map_or(1, |code| code.data().into())
}

/// How many OSDs a new cluster needs.
pub fn usual_osds() -> u8 {
    pool_code().map_or(3, Code::shards)
}

/// The binary under test. Cargo and nextest name it in the environment of the integration tests of its package.
pub fn binary() -> PathBuf {
    let path = ["NEXTEST_BIN_EXE_ashlar", "CARGO_BIN_EXE_ashlar"].into_iter().find_map(std::env::var_os);
    path.expect("$CARGO_BIN_EXE_ashlar names the binary").into()
}

/// Whether a process was started for this folder: never signal a stranger.
fn is_of_folder(pid: i32, folder: &Path) -> bool {
    let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&command).contains(&*folder.to_string_lossy())
}
