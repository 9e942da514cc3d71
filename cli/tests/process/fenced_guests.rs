//! A guest that has lost its volume does not get it back by reconnecting, and only its owner reaches a volume.

use crate::nbd_beside_iscsi::listed;
use crate::nbd_restart::stop_gateway;
use ashlar_guest::{Guest, Request};
use ashlar_test_kit::{Cluster, Nbd, missing, run, signal, skipped, wait_until};
use rustix::process::Signal;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Attaches `v`, and returns the gateway's address and the export name in libvirt's XML.
fn attach_for_libvirt(cluster: &Cluster) -> (String, String) {
    let attached = cluster.json(&["volume", "attach", "v", "--libvirt"]);
    let [address, xml] = ["nbd_address", "libvirt_xml"].map(|key| attached[key].as_str().expect("text"));
    let name = xml.split("protocol='nbd' name='").nth(1).and_then(|rest| rest.split('\'').next());
    (address.to_owned(), name.expect("an NBD disk").to_owned())
}

fn assert_refused(address: &str, export: &str, reason: &str) {
    let refusal = Nbd::connect(address, export).expect_err("it is fenced").to_string();
    assert!(refusal.contains(reason), "{export}: {refusal}");
}

/// Writes as another process than the test's.
fn write_as_new_guest(address: &str, export: &str) -> bool {
    run(Command::new("qemu-io").args(["-f", "raw", "-c", "write -P 2 0 4k", &format!("nbd://{address}/{export}")])).ok
}

#[test]
fn a_fenced_guest_stays_fenced_across_crashes_and_restarts_and_a_new_process_uses_the_same_names() {
    if missing("a_fenced_guest_stays_fenced", &["qemu-io"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["snapshot", "create", "v@empty"]);
    let (address, qualified) = attach_for_libvirt(&cluster);
    let names = ["v", qualified.as_str()];
    let connect = || names.map(|name| Nbd::open(&address, name));
    let crash = || {
        stop_gateway(&cluster, Signal::KILL);
        cluster.up_again(&[]);
    };
    let assert_only_new_guests_write = || {
        for name in names {
            assert!(write_as_new_guest(&address, name), "{name}");
            assert_refused(&address, name, "is fenced");
        }
    };
    let _before_crash = connect();
    crash();
    let _unfenced = connect();

    // A takeover for the same gateway keeps the attachment.
    cluster.ok(&["volume", "attach", "v", "--force"]);
    crash();
    assert_only_new_guests_write();

    let config = cluster.path("gateway/config.toml");
    assert_eq!(cluster.json(&["gateway", "readmit", "v", "--config", &config])["guests"], 2);
    let _readmitted = connect();
    cluster.ok(&["snapshot", "revert", "v@empty", "--force"]);
    cluster.ok(&["gateway", "restart"]);
    cluster.ok(&["volume", "attach", "v"]);
    assert_only_new_guests_write();

    // The same process is given the volume again, as by `virsh attach-device`.
    cluster.ok(&["volume", "detach", "v"]);
    let (_, current) = attach_for_libvirt(&cluster);
    Nbd::open(&address, &current).disconnect();

    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "rename", "v", "old"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["volume", "attach", "v"]);
    assert_refused(&address, "v", "is fenced");
    assert_refused(&address, &qualified, "deleted volume or to another cluster");
    assert!(write_as_new_guest(&address, "v") && !write_as_new_guest(&address, &qualified));
}

#[test]
fn a_fenced_vhost_user_guest_stays_fenced_until_it_is_readmitted_and_is_not_offered_the_dirty_log() {
    const LOG_ALL: u64 = 1 << 26;
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let socket = crate::vhost::attach(&cluster, &["v"]);
    let mut guest = Guest::on(&socket);
    assert_eq!(guest.features & LOG_ALL, 0);
    cluster.ok(&["volume", "attach", "v", "--vhost-user", "--force"]);
    guest.await_end();
    stop_gateway(&cluster, Signal::KILL);
    cluster.up_again(&[]);
    wait_until("the guest is not refused as fenced", PATIENCE, || {
        let refusal = guest.connect(&socket).expect_err("it is fenced").to_string();
        cluster.logs().contains("is fenced, because").then_some(()).ok_or(refusal)
    });
    let config = cluster.path("gateway/config.toml");
    cluster.ok(&["gateway", "readmit", "v", "--config", &config]);
    guest.connect(&socket).expect("readmitted");
    assert_eq!(guest.run(&Request::write(0, &[1; 512])).status, 0);
}

#[test]
fn a_detach_names_the_clients_that_it_cuts_off() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let _guest = cluster.volume("used", "8MiB").connect();
    cluster.volume("idle", "8MiB");
    for (name, is_used) in [("used", true), ("idle", false)] {
        let ran = cluster.run(&["volume", "detach", name]);
        assert!(ran.ok && ran.stderr.contains("cuts off") == is_used, "{ran:?}");
    }
}

#[test]
fn another_user_neither_lists_nor_opens_a_volume_unless_that_user_attached_it() {
    if missing("another_user_neither_lists", &["nbdinfo"]) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        return skipped("another_user_neither_lists", "it needs root to act as other users");
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    assert!(run(cluster.command(&["volume", "attach", "v"]).env("SUDO_UID", "65533")).ok);
    let shown = cluster.json(&["volume", "show", "v"]);
    let address = shown["attachments"][0]["nbd_address"].as_str().expect("an address");
    let reaches = |user: u32| {
        let info = |option: &str, export: &str| {
            run(Command::new("nbdinfo").args([option, &format!("nbd://{address}/{export}")]).uid(user).gid(user))
        };
        let opens = info("--size", "v").ok;
        assert_eq!(info("--list", "").stdout.contains("export=\"v\""), opens, "user {user}");
        opens
    };
    assert_eq!([0, 65533, 65534].map(reaches), [true, true, false]);
    assert_eq!(listed(address), ["v"]);
    cluster.ok(&["volume", "access", "v", "--allow-all"]);
    assert!(reaches(65534));
}

#[test]
fn a_local_qemu_stays_fenced_from_a_target_that_is_attached_again_for_the_same_initiator() {
    if missing("a_local_qemu_stays_fenced", &["qemu-io"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let attach = || cluster.json(&["volume", "attach", "v", "--iscsi", "--open", "--force"])["uri"].take();
    let uri = attach().as_str().expect("a URI").to_owned();
    let new_guest = |command: &str| {
        let ran = run(Command::new("qemu-io").args(["-f", "raw", "-c", command, &uri]));
        if ran.ok && !ran.stdout.contains("failed") { Ok(()) } else { Err(format!("{ran:?}")) }
    };
    let mut command = Command::new("qemu-io");
    command.args(["-f", "raw", &uri]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut old = command.spawn().expect("it runs");
    // Its pipe stays open, so the guest runs until it is killed.
    let mut keyboard = old.stdin.take().expect("piped");
    writeln!(keyboard, "write -P 1 0 4k").expect("it reads");
    wait_until("the old guest does not write", PATIENCE, || new_guest("read -P 1 0 4k"));

    stop_gateway(&cluster, Signal::KILL);
    signal(old.id().cast_signed(), Signal::STOP);
    cluster.up_again(&[]);
    attach();
    new_guest("write -P 2 0 4k").expect("a new process");
    writeln!(keyboard, "write -P 9 0 4k").expect("it reads");
    signal(old.id().cast_signed(), Signal::CONT);
    let is_refused = || cluster.logs().contains("refused an iSCSI initiator").then_some(()).ok_or_else(String::new);
    wait_until("the old guest is not refused", PATIENCE, is_refused);
    new_guest("read -P 2 0 4k").expect("the new guest's data");
    old.kill().and_then(|()| old.wait()).expect("our own child");
}
