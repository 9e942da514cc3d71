//! A cluster of its own for one test.

pub use super::ports::free_port;
use super::ports::{free_ports, reserve_usual_ports};
use super::tools::{Ran, run, wait_until};
use ashlar_types::erasure::Code;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{PidfdFlags, pidfd_open, pidfd_send_signal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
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

    /// Three OSDs of 2 GiB, or what the options say; with ports that no other test takes while it is down.
    pub fn up(options: &[&str]) -> Cluster {
        let cluster = Cluster::nothing();
        cluster.keep_ports();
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

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments).env("ASHLAR_CLUSTER", self.dir());
        command
    }

    pub fn run(&self, arguments: &[&str]) -> Ran {
        run(&mut self.command(arguments))
    }

    /// Its output; it must succeed.
    pub fn ok(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments);
        assert!(ran.ok, "ashlar {arguments:?}: {}\n{}{}\n{}", ran.status, ran.stdout, ran.stderr, self.logs());
        ran.stdout
    }

    /// Its error; it must fail with one clear line and nothing on stdout.
    pub fn fails(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments);
        assert!(!ran.ok, "ashlar {arguments:?} succeeded: {}", ran.stdout);
        assert_eq!(ran.stdout, "", "ashlar {arguments:?}");
        // Another test's cluster may have taken a port in between, which `up` tells.
        let is_of_a_port = |line: &str| line.contains("is taken by another program");
        let is_of_a_wait = |line: &str| !line.starts_with("ashlar: ") && line.to_lowercase().contains("interrupt");
        let lines: Vec<&str> = ran.stderr.lines().filter(|line| !is_of_a_port(line) && !is_of_a_wait(line)).collect();
        assert_eq!(lines.len(), 1, "ashlar {arguments:?}: {}", ran.stderr);
        assert!(lines[0].starts_with("ashlar: "), "{}", ran.stderr);
        assert!(!lines[0].contains("panicked"), "{}", ran.stderr);
        lines[0].to_owned()
    }

    pub fn json(&self, arguments: &[&str]) -> Value {
        let mut all = arguments.to_vec();
        all.push("--json");
        let text = self.ok(&all);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("ashlar {all:?}: {error}: {text}"))
    }

    /// A new volume, attached.
    pub fn volume(&self, name: &str, size: &str) -> Export {
        self.ok(&["volume", "create", name, "--size", size]);
        self.attach(&[name])
    }

    /// Attaches a disk for a new guest, for which this process then stands.
    pub fn attach(&self, options: &[&str]) -> Export {
        let mut arguments = vec!["volume", "attach"];
        arguments.extend(options);
        let attached = self.json(&arguments);
        let text = |field: &str| attached[field].as_str().unwrap_or_else(|| panic!("{field} in {attached}")).to_owned();
        let snapshot = attached["snapshot"].as_str().map(|snapshot| format!("@{snapshot}")).unwrap_or_default();
        self.readmit(Path::new(&text("nbd_socket")), &format!("{}{snapshot}", text("volume")));
        Export { uri: text("uri"), unix_uri: text("unix_uri"), address: text("nbd_address") }
    }

    /// The gateway fences this process if it has lost a connection to the disk as an earlier guest.
    fn readmit(&self, nbd_socket: &Path, disk: &str) {
        let guests = std::fs::read_to_string(nbd_socket.with_added_extension("guests")).unwrap_or_default();
        let config = nbd_socket.with_file_name("config.toml");
        if guests.contains(&format!("\"pid\":{},", std::process::id())) && config.exists() {
            // A gateway that is down or busy may refuse. A test that needs it then fails when it connects.
            self.run(&["gateway", "readmit", disk, "--config", &config.to_string_lossy()]);
        }
    }

    pub fn status(&self) -> Value {
        self.json(&["status"])
    }

    /// Of all OSDs. One that has just started says soon what it uses.
    pub fn used_bytes(&self) -> u64 {
        let mut used = 0;
        wait_until("every OSD says what it uses", Duration::from_secs(20), || {
            let osds = self.json(&["osd", "list"]);
            let each = osds.as_array().expect("a list").iter().map(|osd| osd["used"].as_u64().ok_or(osd));
            used = each.sum::<Result<u64, _>>().map_err(ToString::to_string)?;
            Ok(())
        });
        used
    }

    /// All placement groups have all their members in sync.
    pub fn wait_in_sync(&self, patience: Duration) {
        wait_until("not in sync", patience, || {
            let status = self.status();
            let pgs = &status["pgs"];
            if pgs["active"] == pgs["total"] && pgs["total"] != 0 { Ok(()) } else { Err(pgs.to_string()) }
        });
    }

    /// The processes of the folder that live.
    pub fn pids(&self) -> Vec<(String, i32)> {
        let Ok(entries) = std::fs::read_dir(self.dir().join("run")) else { return Vec::new() };
        let mut pids = Vec::new();
        for path in entries.flatten().map(|entry| entry.path()) {
            let Some(name) = path.file_name().and_then(|n| n.to_str()).and_then(|n| n.strip_suffix(".pid")) else {
                continue;
            };
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let Some(pid) = text.split(' ').next().and_then(|text| text.trim().parse().ok()) else { continue };
            if is_of_folder(pid, self.dir()) {
                pids.push((name.to_owned(), pid));
            }
        }
        pids.sort();
        pids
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

    /// The status, once it names no problem. On a busy machine an OSD may be found silent or slow, which is told for up to 36 s.
    pub fn wait_healthy(&self) -> Value {
        let mut status = Value::Null;
        wait_until("not healthy", Duration::from_secs(90), || {
            status = self.status();
            if status["healthy"] == true { Ok(()) } else { Err(status["problems"].to_string()) }
        });
        status
    }

    /// Every disk of the stopped cluster is without a fault.
    pub fn fsck_all(&self) {
        let text = std::fs::read_to_string(self.dir().join("cluster.toml")).expect("written by up");
        let disks =
            text.lines().filter_map(|line| line.strip_prefix("disk = \"")).map(|rest| rest.trim_end_matches('"'));
        let mut count = 0;
        for disk in disks {
            self.ok(&["osd", "fsck", disk]);
            count += 1;
        }
        assert!(count > 0, "{text}");
    }

    /// The ends of the daemons' logs, for a failed test's reader.
    pub fn logs(&self) -> String {
        let Ok(entries) = std::fs::read_dir(self.dir().join("logs")) else { return String::new() };
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        let mut text = String::new();
        for path in paths {
            let log = std::fs::read(&path).unwrap_or_default();
            let log = String::from_utf8_lossy(&log).into_owned();
            let lines: Vec<&str> = log.lines().collect();
            text.push_str(&format!("--- {}\n", path.display()));
            text.push_str(&lines[lines.len().saturating_sub(25)..].join("\n"));
            text.push('\n');
        }
        text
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

/// An attached volume.
#[derive(Clone, Debug)]
pub struct Export {
    pub uri: String,
    pub unix_uri: String,
    pub address: String,
}

/// More than any test's cluster has OSDs.
const OSD_PORTS: u16 = 8;

/// Daemons that a test has started by itself; killed when dropped.
#[derive(Debug, Default)]
pub struct Daemons(BTreeMap<String, Child>);

impl Daemons {
    pub fn start(&mut self, name: &str, command: &mut Command) {
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("the program is built");
        self.0.insert(name.to_owned(), child);
    }

    pub fn kill(&mut self, name: &str) {
        let mut child = self.0.remove(name).expect("it was started");
        // It may have ended by itself, when its disk did.
        let _ = child.kill();
        child.wait().expect("our own child");
    }

    pub fn kill_all(&mut self) {
        let names: Vec<String> = self.0.keys().cloned().collect();
        names.iter().for_each(|name| self.kill(name));
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        self.kill_all();
    }
}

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

/// The program under test.
pub fn binary() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_ashlar"))
}

pub fn signal(pid: i32, signal: rustix::process::Signal) {
    if let Some(pid) = rustix::process::Pid::from_raw(pid) {
        // It may have ended by itself.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// SIGSTOP; returns when it has taken effect.
pub fn freeze(pid: i32) {
    signal(pid, rustix::process::Signal::STOP);
    wait_until("the process still runs", Duration::from_secs(60), || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).map_err(|error| error.to_string())?;
        status.contains("State:\tT").then_some(()).ok_or(status)
    });
}

/// SIGKILL; returns when the process has ended, and given back what it held.
pub fn kill(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).expect("a process of ours");
    // It may have ended by itself.
    let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else { return };
    let _ = pidfd_send_signal(&process, rustix::process::Signal::KILL);
    poll(&mut [PollFd::new(&process, PollFlags::IN)], None).expect("it ends");
}

/// Whether a process was started for this folder: never signal a stranger.
fn is_of_folder(pid: i32, folder: &Path) -> bool {
    let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&command).contains(&*folder.to_string_lossy())
}
