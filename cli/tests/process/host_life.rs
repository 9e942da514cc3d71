//! Runs the procedures of docs/guide/hosts.md on three hosts, which have their own loopback addresses and the stand-in for
//! systemd of setup.rs.

use crate::setup::{Host, tokens};
use ashlar_deploy::setup::dashboard;
use ashlar_test_kit::{Nbd, run, run_ok, wait_until};
use ashlar_trust::Credentials;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_wire_control::ControlClient;
use serde_json::json;
use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../docs/guide/hosts.md");
const SYSTEMCTL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/setup/systemctl");
const TIMEOUT: Duration = Duration::from_secs(60);
const CHUNKS: u8 = 16;

struct Site {
    hosts: [Host; 3],
    /// Apart from the hosts, so that a disk outlives a reinstallation.
    disks: TempDir,
}

impl Site {
    /// Each host has a metadata node, a gateway, an API instance and an OSD. The volume `v` is written and attached to host-1.
    fn new(replicas: u8) -> Site {
        let hosts = [1, 2, 3].map(|number| Host::at(&format!("127.0.0.1{number}")));
        let site = Site { hosts, disks: tempfile::tempdir().expect("a directory") };
        let [first, others @ ..] = &site.hosts;
        let init = format!("init --name host-1 {} --hosts host-2,host-3 --mds-nodes 3", first.site());
        for (host, token) in others.iter().zip(tokens(&first.ok(&format!("{init} --start")))) {
            host.ok(&host.join(&token));
        }
        for (host, disk) in site.hosts.iter().zip(["1", "2", "3"]) {
            host.ok(&format!("osd create --disk {} --size 256MiB --start", site.disk(disk)));
        }
        first.ok(&format!("pool create default --replicas {replicas}"));
        first.ok("volume create v --size 64MiB");
        first.ok("volume attach v --gateway host-1");
        let mut nbd = Nbd::open(&first.nbd, "v");
        for chunk in 0..CHUNKS {
            nbd.must_write(u64::from(chunk) << 22, &[chunk + 1; 4096]);
        }
        site.wait_for_daemons(&["host-1", "host-2", "host-3"]);
        site
    }

    fn disk(&self, name: &str) -> String {
        self.disks.path().join(name).display().to_string()
    }

    /// Cuts the power of host-3, and gives it an empty system at the same address.
    fn reinstall_third(&mut self) {
        self.hosts[2].power_off();
        self.hosts[2] = Host { mds: self.hosts[2].mds.clone(), api: self.hosts[2].api.clone(), ..Host::new() };
    }

    /// Runs the `sh` blocks of a section, each line on the host that the last comment names.
    fn follow(&self, heading: &str, disk: &str) {
        let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        let blocks = section.split("```sh\n").skip(1).map(|rest| rest.split_once("```").expect("a closed block").0);
        let (mut host, mut token) = (&self.hosts[0], String::new());
        for line in blocks.flat_map(str::lines).filter(|line| !line.is_empty()) {
            if let Some(rest) = line.strip_prefix("# On host-") {
                host = &self.hosts[rest[..1].parse::<usize>().expect("a number") - 1];
            } else if let Some(units) = line.strip_prefix("systemctl stop ") {
                for unit in units.split(' ') {
                    run_ok(Command::new(SYSTEMCTL).args(["stop", unit]).env("ASHLAR_CLUSTER", host.cli.dir()));
                }
            } else {
                let line = line.strip_prefix("ashlar ").expect(line).replace("/dev/disk/by-id/DISK", disk);
                let line = line.replace("10.0.0.2", "127.0.0.12").replace("10.0.5.2", "127.0.0.22");
                let printed = once_stopped(host, &line.replace("join TOKEN", &host.join(&token)));
                token = printed.trim().to_owned();
            }
        }
    }

    /// Waits until the monitored daemons are those of exactly these hosts, with a metadata node and a dashboard on each.
    fn wait_for_daemons(&self, hosts: &[&str]) {
        let credentials = Credentials::load(&self.hosts[0].path("credentials/admin.pem")).expect("credentials");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let client = ControlClient::with_credentials([self.hosts[0].mds.clone()], Some(credentials));
        let client = client.expect("an address");
        wait_until("the daemons are not those of the hosts", TIMEOUT, || {
            let reply = runtime.block_on(client.request(ControlRequest::MonitorStatus)).map_err(|e| e.to_string())?;
            let ControlReply::Monitor(status) = reply else { panic!("{reply:?}") };
            let daemons = &status.daemons;
            let has_node = |host: &&str| daemons.iter().any(|it| it.id.mds().is_some() && it.info.host == *host);
            let dashboards = dashboard::instances(&status);
            let has_dashboard = |host: &&str| dashboards.iter().any(|it| it.up && it.host == *host);
            if hosts.iter().all(has_node)
                && hosts.iter().all(has_dashboard)
                && daemons.iter().all(|it| hosts.contains(&it.info.host.as_str()))
            {
                Ok(())
            } else {
                Err(format!("{daemons:?}"))
            }
        });
    }

    fn assert_intact(&self) {
        let mut nbd = Nbd::open(&self.hosts[0].nbd, "v");
        for chunk in 0..CHUNKS {
            assert_eq!(nbd.read(u64::from(chunk) << 22, 4096).expect("answered"), Ok(vec![chunk + 1; 4096]));
        }
    }
}

/// Runs a command, which may first have to wait until the cluster notices that daemons have ended.
fn once_stopped(host: &Host, line: &str) -> String {
    let mut printed = String::new();
    wait_until(line, TIMEOUT, || {
        let output = host.command(line).output().expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        if error.contains("it runs ") || error.contains("which is running on") {
            return Err(error);
        }
        assert!(output.status.success(), "{line}: {error}");
        printed = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(())
    });
    printed
}

#[test]
fn a_host_is_reinstalled_renamed_and_readdressed_with_the_only_copy_on_its_disk() {
    let mut site = Site::new(1);
    let disk = site.disk("3");
    site.hosts[0].refuses("host replace host-3", "it is not dead");
    site.reinstall_third();
    let [h1, h2, h3] = &site.hosts;
    let token = once_stopped(h1, "host replace host-3");
    h1.refuses("host replace host-3 --disks-lost", "data would be lost");
    h1.refuses("host remove host-3 --force", "data would be lost");
    h2.refuses(&format!("osd create --disk {disk} --wipe"), "still has replicas");
    h1.refuses(&format!("volume export v {disk} --force"), "still has replicas");

    site.follow("A reinstalled host", &disk);
    site.assert_intact();
    let stranger = Host::new();
    stranger.refuses(&stranger.join(token.trim()), "does not know this token");
    assert_eq!(h3.column(&format!("osd adopt --disk {disk}"), "adopted"), json!([false]));
    assert_eq!(h1.column("mds list", "id"), json!([1, 2, 4]));
    site.wait_for_daemons(&["host-1", "host-2", "host-3"]);

    h1.refuses("host rename host-1 first --restart", "has volumes attached");
    h2.refuses("host rename host-2 host-3 --restart", "is in use");
    h2.refuses("host rename host-2 store-2", "stop its daemons first");
    site.follow("Renaming a host", "");
    h2.ok("host rename host-2 store-2");
    let names = ["host-1", "store-2", "store-3"];
    for (list, field) in [("host list", "name"), ("osd list", "host"), ("gateway list", "name")] {
        assert_eq!(h1.column(list, field), json!(names), "{list}");
    }
    site.wait_for_daemons(&names);

    h2.refuses("host readdress 127.0.0.98 127.0.0.99", "does not have the address");
    h2.refuses("host readdress 127.0.0.12 203.0.113.77", "not an address of this machine");
    site.follow("Changing an address", "");
    h2.ok("host readdress 127.0.0.12 127.0.0.22");
    wait_until("the old address is still listed", TIMEOUT, || {
        let all = format!("{} {}", h1.column("mds list", "address"), h1.column("osd list", "address"));
        let all = format!("{all} {}", h1.json("status")["dashboards"]);
        if all.matches("127.0.0.22:").count() == 3 { Ok(()) } else { Err(all) }
    });
    site.assert_intact();
}

#[test]
fn a_dead_host_is_replaced_a_disk_is_moved_and_a_host_is_removed() {
    let mut site = Site::new(2);
    site.hosts[0].cli.wait_in_sync(TIMEOUT);
    site.reinstall_third();
    let [h1, h2, h3] = &site.hosts;
    let (new, moved) = (site.disk("new"), site.disk("moved"));
    File::create(&new).and_then(|file| file.set_len(256 << 20)).expect("created");
    site.follow("Replacing a dead host", &new);
    assert_eq!(h1.column("osd list", "id"), json!([1, 2, 4]));
    h3.refuses(&format!("osd adopt --disk {}", site.disk("3")), "was removed");

    fs::rename(&new, &moved).expect("renamed");
    h2.refuses(&format!("osd adopt --disk {moved}"), "is running on host-3");
    site.follow("Moving a disk", &moved);
    assert_eq!(h1.column("osd list", "host"), json!(["host-1", "host-2", "host-2"]));
    assert!(!h3.path("osd-4.toml").exists());

    h1.cli.wait_in_sync(TIMEOUT);
    h1.refuses("host remove host-1", "lock itself out");
    h2.refuses("host remove host-1", "has volumes attached");
    h1.refuses("host remove host-2", "no other OSD can take");
    h1.refuses("host remove host-9", "there is no host");
    h1.ok("pool set default --replicas 1");
    site.follow("Removing a host", "");
    assert!(h1.ok("host remove host-2").contains("already been removed"));
    assert_eq!(h1.column("osd list", "id"), json!([1]));
    assert_eq!(h1.column("mds list", "id"), json!([1, 4]));
    for list in ["host list", "gateway list"] {
        assert_eq!(h1.column(list, "name"), json!(["host-1", "host-3"]), "{list}");
    }
    assert!([h1, h3].iter().all(|host| !host.read("gateway.toml").contains(&h2.mds)));
    site.wait_for_daemons(&["host-1", "host-3"]);
    site.assert_intact();

    // The name is free again, but not for the old certificates.
    let successor = Host::new();
    successor.ok(&successor.join(h1.ok("host add host-2 --roles admin").trim()));
    successor.ok("host list");
    fs::copy(h2.path("credentials/admin.pem"), successor.path("old.pem")).expect("copied");
    let refused = run(successor.command("host list").env("ASHLAR_CREDENTIALS", successor.path("old.pem")));
    assert!(refused.stderr.contains("is revoked"), "{refused:?}");
    h3.ok(&format!("osd create --disk {} --wipe", site.disk("3")));
}
