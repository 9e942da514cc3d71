//! One volume over iSCSI through two gateways: QEMU's initiators, gateways that are stopped in the middle of a write, and who takes the volume over NBD meanwhile.

use crate::gateways::attach_to_both;
use crate::iscsi_host::{Host, both_ways};
use ashlar_test_kit::process::Process;
use ashlar_test_kit::{Cluster, Daemons, Nbd, missing, run, run_ok, signal, skipped, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);
const MIB: usize = 1 << 20;

struct Paths {
    cluster: Cluster,
    /// The volume through each of its gateways; the first one has it.
    uris: [String; 2],
}

/// `None`: this machine lacks something, which was said.
fn two_paths(test: &str) -> Option<Paths> {
    if missing(test, &["qemu-io"]) {
        return None;
    }
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let attached = attach_to_both(&cluster);
    let uri = |path: usize| {
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        format!("iscsi://{}/{}/0", text(&attached["portals"][path]), text(&attached["target"]))
    };
    let uris = [uri(0), uri(1)];
    let read = run(Command::new("qemu-io").args(["-f", "raw", "-c", "read 0 512", &uris[0]]));
    if read.stderr.contains("Unknown protocol") || read.stderr.contains("Unable to load") {
        skipped(test, "this QEMU has no iSCSI block driver");
        return None;
    }
    assert!(read.ok, "{}", read.stderr);
    Some(Paths { cluster, uris })
}

impl Paths {
    /// QEMU says nothing of a pattern that differs but in its text.
    fn io(&self, path: usize, command: &str) -> String {
        let said =
            run_ok(Command::new("timeout").args(["20", "qemu-io", "-f", "raw", "-c", command, &self.uris[path]]));
        assert!(!said.contains("failed"), "{command} through gateway {path}: {said}");
        said
    }

    /// Gateways say so once a second, and end the sessions of who has lost the volume then.
    fn wait_for_sessions(&self, there_are_any: bool) {
        self.cluster.wait_for("sessions are not as they should be", PATIENCE, &["iscsi", "sessions"], |sessions| {
            sessions.as_array().is_some_and(|sessions| sessions.is_empty() != there_are_any)
        });
    }

    /// Takes the volume from whoever has it over iSCSI, and writes all of it.
    fn take_over_nbd(&self, gateway: &str) -> Nbd {
        let export = self.cluster.attach(&["v", "--force", "--gateway", gateway]);
        let mut nbd = Nbd::open(&export.address, "v");
        for offset in (0..nbd.size).step_by(MIB) {
            nbd.must_write(offset, &[2; MIB]);
        }
        nbd
    }
}

fn assert_unchanged(nbd: &mut Nbd) {
    for offset in (0..nbd.size).step_by(MIB) {
        let data = nbd.must_read(offset, u32::try_from(MIB).expect("short"));
        assert!(data == [2; MIB], "something has landed behind {offset}");
    }
}

/// A client that stays, and takes one command after the other.
struct Client {
    _process: Process,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Client {
    fn open(uri: &str) -> Client {
        let mut command = Command::new("qemu-io");
        let command = command.args(["-f", "raw", uri]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("qemu-io runs");
        let (commands, answers) = (process.stdin.take().expect("a pipe"), process.stdout.take().expect("a pipe"));
        let mut client = Client { _process: Process(process), commands, answers: BufReader::new(answers) };
        client.ask("read 0 512");
        assert!(client.answer().contains("read 512/512"));
        client
    }

    fn ask(&mut self, command: &str) {
        writeln!(self.commands, "{command}").expect("it listens");
        self.commands.flush().expect("it listens");
    }

    /// Its first line; the second one is about time.
    fn answer(&mut self) -> String {
        let mut lines = [String::new(), String::new()];
        for line in &mut lines {
            self.answers.read_line(line).expect("it answers");
        }
        lines[0].clone()
    }
}

#[test]
fn a_write_that_a_stopped_gateway_holds_never_lands_on_newer_data() {
    let Some(paths) = two_paths("a_write_that_a_stopped_gateway_holds_never_lands_on_newer_data") else { return };
    let mut client = Client::open(&paths.uris[0]);
    let gateway = paths.cluster.pid("gateway").expect("it runs");
    signal(gateway, Signal::STOP);
    client.ask("write -P 1 0 4k");
    paths.io(1, "write -P 2 0 4k"); // the same host's second path
    paths.io(1, "write -P 3 0 4k");
    drop(client);
    signal(gateway, Signal::CONT);
    paths.wait_for_sessions(false);
    paths.io(1, "read -P 3 0 4k");
    // It takes the volume back for somebody else.
    paths.io(0, "write -P 4 4k 4k");
    paths.io(0, "read -P 3 0 4k");
}

#[test]
fn a_client_that_waits_has_its_write_done_when_its_gateway_goes_on() {
    let Some(paths) = two_paths("a_client_that_waits_has_its_write_done_when_its_gateway_goes_on") else { return };
    let mut client = Client::open(&paths.uris[0]);
    let gateway = paths.cluster.pid("gateway").expect("it runs");
    signal(gateway, Signal::STOP);
    client.ask("write -P 1 0 4k");
    paths.io(1, "write -P 2 4k 4k");
    signal(gateway, Signal::CONT);
    assert!(client.answer().contains("wrote 4096/4096"));
    paths.io(1, "read -P 1 0 4k");
    paths.io(0, "read -P 2 4k 4k");
}

#[test]
fn who_had_a_volume_writes_nothing_when_it_is_attached_for_another_host() {
    let Some(paths) = two_paths("who_had_a_volume_writes_nothing_when_it_is_attached_for_another_host") else { return };
    let mut clients = [0, 1].map(|path| Client::open(&paths.uris[path]));
    paths.cluster.ok(&["volume", "detach", "v"]);
    paths.cluster.ok(&["volume", "attach", "v", "--iscsi", "--initiator", "iqn.2026-12.example:other"]);
    clients.iter_mut().for_each(|client| client.ask("write -P 1 0 4k"));
    paths.wait_for_sessions(false);
    drop(clients);
    let mut nbd = paths.cluster.attach(&["v", "--force"]).connect();
    assert_eq!(nbd.read(0, 4096).expect("connected"), Ok(vec![0; 4096]));
}

#[test]
fn a_host_that_has_given_a_shared_volume_up_writes_nothing_more_and_the_others_go_on() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    cluster.ok(&["volume", "detach", "v"]);
    let names = ["goes", "stays"];
    for name in names {
        let initiator = format!("iqn.2026-12.example:{name}");
        cluster.ok(&["volume", "attach", "v", "--iscsi", "--shared", "--initiator", &initiator]);
    }
    let [mut goes, mut stays] = names.map(|name| Host::new(name, &target, &portals));
    assert_eq!((stays.write(0, 1), goes.write(1, 2)), (0, 0));
    cluster.ok(&["volume", "detach", "v", "--initiator", "iqn.2026-12.example:goes"]);
    assert!(!goes.can_write(0, 3));
    assert_eq!((stays.read(0), stays.write(1, 4)), (vec![1; 4096], 0));
    cluster.refuses(
        &["volume", "detach", "v", "--initiator", "iqn.2026-12.example:goes"],
        "v is not attached for iqn.2026-12.example:goes",
    );
    cluster.ok(&["volume", "detach", "v", "--initiator", "iqn.2026-12.example:stays"]);
    assert_eq!(cluster.json(&["iscsi", "targets"]), serde_json::json!([]), "nobody has it any more");
}

#[test]
fn a_volume_goes_on_at_its_second_gateway_when_the_first_is_killed() {
    let Some(paths) = two_paths("a_volume_goes_on_at_its_second_gateway_when_the_first_is_killed") else { return };
    paths.io(0, "write -P 1 0 64k");
    signal(paths.cluster.pid("gateway").expect("it runs"), Signal::KILL);
    paths.io(1, "read -P 1 0 64k");
    paths.io(1, "write -P 2 0 64k");
    let listed = paths.cluster.json(&["iscsi", "targets"]);
    assert_eq!(listed[0]["gateways"], serde_json::json!(["gateway.2", "gateway.1"]), "who has it stands first");
}

#[test]
fn nothing_of_what_is_written_over_iscsi_lands_after_a_forced_attach_over_nbd() {
    let test = "nothing_of_what_is_written_over_iscsi_lands_after_a_forced_attach_over_nbd";
    if missing(test, &["qemu-img"]) {
        return;
    }
    let Some(paths) = two_paths(test) else { return };
    let mut writer = Daemons::default();
    let options = ["bench", "-w", "-c", "100000000", "-d", "16", "-s", "4096", "--pattern=1", "-f", "raw"];
    writer.start("writer", Command::new("qemu-img").args(options).arg(&paths.uris[0]).stderr(Stdio::null()));
    paths.wait_for_sessions(true);
    // The same process serves both.
    let mut nbd = paths.take_over_nbd("gateway.1");
    paths.wait_for_sessions(false);
    assert_unchanged(&mut nbd);
}

#[test]
fn a_write_that_a_stopped_gateway_holds_never_lands_after_a_forced_attach_over_nbd() {
    let test = "a_write_that_a_stopped_gateway_holds_never_lands_after_a_forced_attach_over_nbd";
    let Some(paths) = two_paths(test) else { return };
    let mut client = Client::open(&paths.uris[0]);
    paths.wait_for_sessions(true);
    let gateway = paths.cluster.pid("gateway").expect("it runs");
    signal(gateway, Signal::STOP);
    client.ask("write -P 1 0 4k");
    let mut nbd = paths.take_over_nbd("gateway.2");
    signal(gateway, Signal::CONT);
    paths.wait_for_sessions(false);
    assert_unchanged(&mut nbd);
}

#[test]
fn a_host_that_stays_logged_in_sees_its_volume_grow_and_shrink() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "64MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    let mut host = Host::new("a", &target, &portals);
    assert_eq!(host.write(0, 1), 0);
    cluster.ok(&["volume", "extend", "v", "--size", "128MiB"]);
    let mut read_capacity = [0; 16];
    read_capacity[0] = 0x25;
    let last_sector: u32 = (128 << 20) / 512 - 1;
    wait_until("the size is the old one", PATIENCE, || match host.ask(read_capacity, &[], 8).1 {
        told if told.starts_with(&last_sector.to_be_bytes()) => Ok(()),
        told => Err(format!("{told:?}")),
    });
    assert_eq!(host.write(last_sector / 8, 2), 0);
    cluster.ok(&["volume", "set", "v", "--size", "32MiB", "--shrink", "--force"]);
    assert_eq!(host.capacity_at(0), 32 << 20);
    cluster.ok(&["volume", "extend", "v", "--size", "128MiB"]);
    assert_eq!(host.write(last_sector / 8, 3), 0);
}

#[test]
fn every_path_reports_the_new_size_as_soon_as_a_volume_is_extended() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    let mut host = Host::new("a", &target, &portals);
    assert_eq!([0, 1].map(|path| host.capacity_at(path)), [8 << 20; 2]);
    // The other gateway has never owned the volume at first, and has lost it in the later rounds.
    for (owner, mib) in [(0, 12u32), (1, 16), (0, 20)] {
        host.prefer(owner);
        assert_eq!(host.write(0, 1), 0);
        cluster.ok(&["volume", "extend", "v", "--size", &format!("{mib}MiB")]);
        assert_eq!([0, 1].map(|path| host.capacity_at(path)), [u64::from(mib) << 20; 2]);
        assert_eq!(host.write(mib * 256 - 1, 2), 0);
    }
}

#[test]
fn a_former_owner_serves_the_blocks_that_were_added_since() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    let mut host = Host::new("a", &target, &portals);
    assert_eq!([0, 1].map(|path| host.write_at(path, 0, 1)), [0; 2]);
    for (former_owner, mib) in [(0, 12u8), (1, 16)] {
        cluster.ok(&["volume", "extend", "v", "--size", &format!("{mib}MiB")]);
        assert_eq!(host.capacity_at(former_owner), u64::from(mib) << 20);
        let last_block = u32::from(mib) * 256 - 1;
        assert_eq!(host.write_at(former_owner, last_block, mib), 0);
        host.prefer(former_owner);
        assert_eq!(host.read(last_block), [mib; 4096]);
    }
}
