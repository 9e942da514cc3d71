//! A guest on a gateway's vhost-user socket.

use crate::nbd_beside_iscsi::listed;
use ashlar_guest::{Guest, Request};
use ashlar_test_kit::{Cluster, Nbd, Stop, freeze, kill, signal, wait_until};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

pub fn attach(cluster: &Cluster, options: &[&str]) -> PathBuf {
    cluster.ok(&[&["volume", "attach", "--vhost-user"], options].concat()).trim_end().into()
}

fn reconnect(guest: &mut Guest, socket: &Path) {
    wait_until("the socket is not served", PATIENCE, || guest.connect(socket).map_err(|error| error.to_string()));
}

#[test]
fn a_guest_outlives_its_gateway_sees_the_volume_grow_and_goes_with_the_attachment() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let socket = attach(&cluster, &["v"]);
    let mut guest = Guest::on(&socket);
    let serial = guest.run(&Request::identify()).data;

    // The gateway dies with writes that it has taken, and a later request that it has returned.
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    (0..8).for_each(|n| _ = guest.queues[0].submit(&Request::write(u64::from(n) * 4096, &[n + 1; 4096])));
    let flush = guest.queues[0].submit(&Request::flush());
    assert_eq!(guest.queues[0].answer().head, flush);
    kill(cluster.pid("gateway").expect("it runs"));
    signal(osd, Signal::CONT);
    guest.await_end();
    cluster.up_again(&[]);
    reconnect(&mut guest, &socket);
    (0..8).for_each(|_| assert_eq!(guest.queues[0].answer().status, 0));
    let written: Vec<u8> = (1..=8).flat_map(|n| [n; 4096]).collect();
    assert_eq!(guest.run(&Request::read(0, 32768)).data, written);
    assert_eq!(guest.run(&Request::identify()).data, serial);

    cluster.ok(&["volume", "extend", "v", "--size", "12MiB"]);
    guest.await_capacity(12 << 20);
    cluster.ok(&["volume", "set", "v", "--size", "4MiB", "--shrink", "--force"]);
    guest.await_capacity(4 << 20);
    cluster.ok(&["volume", "extend", "v", "--size", "12MiB"]);
    guest.await_capacity(12 << 20);
    assert_eq!(guest.run(&Request::write(11 << 20, &[9; 512])).status, 0);

    cluster.ok(&["snapshot", "create", "v@s"]);
    let mut reader = Guest::on(&attach(&cluster, &["v@s"]));
    assert_eq!(reader.run(&Request::read(11 << 20, 512)).data, [9; 512]);
    assert_eq!(reader.run(&Request::write(0, &[1; 512])).status, 1);
    assert_ne!(reader.run(&Request::identify()).data, serial);

    let user = rustix::process::getuid().as_raw();
    cluster.ok(&["volume", "access", "v", "--allow", &format!("uid:{}", user + 1)]);
    guest.await_end();
    wait_until("there is no new socket", PATIENCE, || socket.exists().then_some(()).ok_or_else(String::new));
    guest.connect(&socket).expect_err("of another user");
    cluster.ok(&["volume", "access", "v", "--allow", &format!("uid:{user}")]);
    reconnect(&mut guest, &socket);

    cluster.ok(&["volume", "detach", "v"]);
    guest.await_end();
    assert!(!socket.exists());
    assert_eq!(attach(&cluster, &["v"]), socket);
}

#[test]
fn a_guests_volume_is_served_over_nbd_only_to_those_on_its_list() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("other", "8MiB").address;
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["snapshot", "create", "v@s"]);
    let mut guest = Guest::on(&attach(&cluster, &["v"]));
    attach(&cluster, &["v@s"]);
    for export in ["v", "v@s", &format!("id:{}", cluster.json(&["volume", "show", "v"])["id"])] {
        let refusal = Nbd::connect(&address, export).expect_err("it has no list").to_string();
        assert!(refusal.contains("0x80000002") && refusal.contains("vhost-user"), "{refusal}");
    }
    assert_eq!(listed(&address), ["other"]);

    let user = format!("uid:{}", rustix::process::getuid().as_raw());
    cluster.ok(&["volume", "access", "v", "--allow", &user, "--allow", "127.0.0.1"]);
    wait_until("it is not served", PATIENCE, || Nbd::connect(&address, "v").map(drop).map_err(|e| e.to_string()));
    let mut nbd = Nbd::open(&address, "v");
    cluster.ok(&["volume", "access", "v", "--allow-all"]);
    assert_eq!(nbd.receive().expect_err("closed").kind(), std::io::ErrorKind::UnexpectedEof);
    assert_eq!(guest.run(&Request::write(0, &[1; 512])).status, 0);
}

/// How many connections go on: of NBD, and of vhost-user.
fn restart(cluster: &Cluster) -> [u64; 2] {
    let restarted = cluster.json(&["gateway", "restart"]);
    ["connections", "vhost_user_connections"].map(|field| restarted[0][field].as_u64().expect("a number"))
}

/// Writes 16 blocks at a time and reads them back, until `is_done`. The driver fails if a request is returned twice.
fn write_rounds(guest: &mut Guest, rounds: &AtomicU64, is_done: &AtomicBool) {
    for round in (0u64..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
        let block = round.to_be_bytes().repeat(512);
        (0..16).for_each(|number| _ = guest.queues[0].submit(&Request::write(number * 4096, &block)));
        (0..16).for_each(|_| assert_eq!(guest.queues[0].answer().status, 0));
        assert!(guest.run(&Request::read(0, 16 * 4096)).data == block.repeat(16));
        rounds.fetch_add(1, Ordering::SeqCst);
    }
}

/// How many descriptors of guests' memory a process has.
fn memory_files(pid: i32) -> usize {
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten();
    let targets = open.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("/memfd:guest")).count()
}

#[test]
fn a_guest_stays_connected_while_its_gateway_is_restarted_unless_its_volume_was_taken() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [mut guest, mut fenced] = ["v", "taken"].map(|name| {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
        Guest::on(&attach(&cluster, &[name]))
    });
    attach(&cluster, &["taken", "--force"]);
    let (rounds, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let go_on = || {
        let before = rounds.load(Ordering::SeqCst);
        let is_further = || (rounds.load(Ordering::SeqCst) > before + 1).then_some(()).ok_or_else(String::new);
        wait_until("the guest doesn't write on", PATIENCE, is_further);
    };
    std::thread::scope(|threads| {
        let _done = Stop(&is_done);
        threads.spawn(|| write_rounds(&mut guest, &rounds, &is_done));
        for _ in 0..2 {
            go_on();
            assert_eq!(restart(&cluster), [0, 1]);
        }
        go_on();
    });
    fenced.await_end();

    cluster.ok(&["volume", "extend", "v", "--size", "12MiB"]);
    guest.await_capacity(12 << 20);
    cluster.ok(&["volume", "detach", "v"]);
    guest.await_end();
    let pid = cluster.pid("gateway").expect("it runs");
    let is_free = || Some(memory_files(pid)).filter(|files| *files > 0).map_or(Ok(()), |files| Err(files.to_string()));
    wait_until("the gateway keeps its guests' memory", PATIENCE, is_free);
}

#[test]
fn a_restart_that_disconnects_a_guest_fails() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (mut guest, osd) = (Guest::on(&attach(&cluster, &["v"])), cluster.pid("osd.1").expect("it runs"));
    freeze(osd);
    guest.queues[0].submit(&Request::write(0, &[1; 4096]));
    // The reply to the flush shows that the gateway has taken the write.
    let flush = guest.queues[0].submit(&Request::flush());
    assert_eq!(guest.queues[0].answer().head, flush);
    let restart = cluster.command(&["gateway", "restart"]).output().expect("it runs");
    signal(osd, Signal::CONT);
    let error = String::from_utf8_lossy(&restart.stderr);
    assert!(!restart.status.success() && error.contains("has lost 1 of its connections"), "{error}");
    guest.await_end();
}

#[test]
fn a_restart_keeps_the_connections_of_both_protocols_to_one_volume() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("other", "8MiB").address;
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let user = format!("uid:{}", rustix::process::getuid().as_raw());
    let socket = attach(&cluster, &["v", "--allow", &user, "--allow", "127.0.0.1"]);
    let (mut guest, mut nbd) = (Guest::on(&socket), Nbd::open(&address, "v"));
    assert_eq!(restart(&cluster), [1, 1]);
    assert!(nbd.flush().is_ok());
    assert_eq!(guest.run(&Request::write(0, &[1; 512])).status, 0);
}
