//! The production form: every daemon by hand with its own configuration file, nothing of `up`.

use ashlar_test_kit::{Daemons, History, Nbd, binary, free_address, free_port, run, run_ok, wait_until};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const IDENTITY: &str = "00000000000000000000000000c0ffee";

/// Metadata nodes, three OSDs and a gateway, each started by its configuration file.
pub struct ByHand {
    pub daemons: Daemons,
    pub folder: tempfile::TempDir,
    /// Their addresses, in the order of their ids.
    pub mds: Vec<String>,
    /// For the next daemons and commands.
    pub program: PathBuf,
}

impl ByHand {
    pub fn start(mds_nodes: usize) -> ByHand {
        ByHand::start_with(&binary(), mds_nodes)
    }

    pub fn start_with(program: &Path, mds_nodes: usize) -> ByHand {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mds: Vec<String> = (0..mds_nodes).map(|_| free_address()).collect();
        let mut by_hand = ByHand { daemons: Daemons::default(), folder, mds, program: program.to_owned() };
        (1..=mds_nodes).for_each(|id| by_hand.start_mds(id));
        (1..=3).for_each(|id| by_hand.start_new_osd(id));
        let config = format!(
            "name = \"here\"\nmds = {:?}\nnbd_listen = \"127.0.0.1:{}\"\nnbd_socket = \"{}\"\n",
            by_hand.mds,
            free_port(),
            by_hand.folder.path().join("nbd.sock").display()
        );
        by_hand.run_daemon("gateway", "gateway", &config);
        by_hand.wait_for_osds();
        by_hand.ok(&["pool", "create", "default", "--replicas", "3"]);
        by_hand.ok(&["volume", "create", "v", "--size", "64MiB"]);
        by_hand
    }

    pub fn wait_for_osds(&self) {
        wait_until("three OSDs are up", Duration::from_secs(30), || {
            let osds = self.json(&["osd", "list"]);
            let up = osds.as_array().map_or(0, |all| all.iter().filter(|osd| osd["up"] == true).count());
            if up == 3 { Ok(()) } else { Err(osds.to_string()) }
        });
    }

    fn start_mds(&mut self, id: usize) {
        let mut config = format!(
            "id = {id}\ndata_dir = \"{}\"\nlisten = \"{}\"\ncluster = \"{IDENTITY}\"\n",
            self.folder.path().join(format!("data-{id}")).display(),
            self.mds[id - 1]
        );
        for (peer, address) in (1..).zip(&self.mds) {
            config.push_str(&format!("[[peers]]\nid = {peer}\naddress = \"{address}\"\n"));
        }
        self.run_daemon(&format!("mds-{id}"), "mds", &config);
    }

    /// `osd create` prints the configuration that the daemon takes.
    fn start_new_osd(&mut self, id: usize) {
        let disk = self.folder.path().join(format!("disk-{id}")).display().to_string();
        let host = format!("host-{id}");
        let printed = self.json(&["osd", "create", "--disk", &disk, "--size", "1GiB", "--host", &host]);
        assert_eq!(printed["osd"], id);
        let again = run(Command::new(binary()).args(self.command(&["osd", "create", "--disk", &disk]).get_args()));
        assert!(again.stderr.contains("--wipe"), "a disk in use is not taken: {}", again.stderr);
        let config = printed["config_toml"].as_str().expect("the configuration").to_owned();
        self.run_daemon(&format!("osd-{id}"), "osd", &config);
    }

    pub fn run_daemon(&mut self, name: &str, subcommand: &str, config: &str) {
        let path = self.folder.path().join(format!("{name}.toml"));
        std::fs::write(&path, config).expect("ours");
        let log = std::fs::File::create(self.folder.path().join(format!("{name}.log"))).expect("ours");
        let mut command = Command::new(&self.program);
        command.arg(subcommand).arg("--config").arg(path).stderr(log);
        self.daemons.start(name, &mut command);
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).args(["--cluster", &self.mds.join(",")]);
        command
    }

    pub fn ok(&self, arguments: &[&str]) -> String {
        run_ok(&mut self.command(arguments))
    }

    pub fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&run_ok(self.command(arguments).arg("--json"))).expect("JSON")
    }

    pub fn leader(&self) -> usize {
        let status = self.json(&["status"]);
        let leader = status["mds_leader"].as_str().expect("a leader");
        self.mds.iter().position(|address| address == leader).expect("one of ours") + 1
    }

    /// Waits for the gateway, too, which starts when it likes.
    pub fn attach(&self, name: &str) -> String {
        let mut address = String::new();
        wait_until("the gateway serves", Duration::from_secs(30), || {
            let attach = ["volume", "attach", name, "--gateway", "here", "--shared"];
            let attached = run(self.command(&attach).arg("--json"));
            if !attached.ok {
                return Err(attached.stderr);
            }
            let attached: Value = serde_json::from_str(&attached.stdout).map_err(|error| error.to_string())?;
            address = attached["nbd_address"].as_str().unwrap_or_default().to_owned();
            Ok(())
        });
        address
    }
}

#[test]
fn three_metadata_nodes_lose_their_leader_and_io_goes_on() {
    let mut cluster = ByHand::start(3);
    let refused = run(&mut cluster.command(&["volume", "attach", "v", "--host", "nowhere"]));
    assert!(refused.stderr.contains("--gateway"), "{}", refused.stderr);
    let address = cluster.attach("v");

    // A writer goes on while the leader dies, an OSD dies, and the leader comes back.
    let mut history = History::default();
    history.write_during(&mut Nbd::open(&address, "v"), 4000, Duration::from_secs(30), |more| {
        more("writes are answered", 200);
        let leader = cluster.leader();
        cluster.daemons.kill(&format!("mds-{leader}"));
        more("writes go on without the leader", 200);
        // Another leads, and takes notice of an OSD's death.
        assert_ne!(cluster.leader(), leader);
        cluster.daemons.kill("osd-3");
        more("writes go on without an OSD", 200);
        cluster.start_mds(leader);
        cluster.ok(&["volume", "create", "w", "--size", "1GiB"]);
    });
    history.check(&mut Nbd::open(&address, "v")).expect("every acknowledged write is there");
}
