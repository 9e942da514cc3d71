//! A guest on a gateway's vhost-user socket.

use crate::support::Cluster;
use crate::support::cluster::{freeze, kill, signal};
use crate::support::tools::wait_until;
use ashlar_guest::{Guest, Request};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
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
