//! `ashlar client list`, with a client of each protocol.

use ashlar_guest::{Guest, Request};
use ashlar_test_kit::nbd::CMD_WRITE_ZEROES;
use ashlar_test_kit::{Cluster, Daemons, Nbd, freeze, kill, missing, signal, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// The attachment of a volume, as soon as this holds of it.
pub fn listed(cluster: &Cluster, volume: &str, mut holds: impl FnMut(&Value) -> bool) -> Value {
    wait_until("the list doesn't show it", PATIENCE, || {
        let attachment = cluster.json(&["client", "list", volume])[0].take();
        if holds(&attachment) { Ok(attachment) } else { Err(attachment.to_string()) }
    })
}

#[test]
fn the_earlier_name_attach_gives_the_same_list() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.volume("a", "8MiB");
    let new = listed(&cluster, "a", |a| a["clients_complete"] == true);
    assert_eq!((&new["volume"], cluster.json(&["attach", "list", "a"])), (&json!("a"), json!([new])));
    assert_eq!(cluster.ok(&["attach", "ls"]), cluster.ok(&["client", "ls"]));
    for name in ["attach", "client"] {
        assert_eq!(cluster.ok(&["complete", "--", "ashlar", name, "list", ""]).trim(), "a");
    }
}

#[test]
fn clients_are_listed_with_their_traffic_and_with_what_their_slow_requests_wait_for() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let export = cluster.volume("a", "8MiB");
    cluster.ok(&["volume", "create", "b", "--size", "8MiB"]);
    let socket = crate::vhost::attach(&cluster, &["b"]);
    let mut guest = Guest::on(&socket);
    let mut nbd = Nbd::open(&export.address, "a");
    (0..3).for_each(|_| nbd.must_write(0, &[1; 4096]));
    let client = listed(&cluster, "a", |a| a["clients"][0]["requests"] == 3)["clients"][0].take();
    assert_eq!((&client["protocol"], &client["tls"], &client["errors"]), (&json!("nbd"), &json!(false), &json!(0)));
    assert!(client["peer"].as_str().is_some_and(|peer| peer.starts_with("127.0.0.1:")), "{client}");
    listed(&cluster, "a", |a| {
        // So that there is one in the window, however slow the machine is.
        nbd.must_write(0, &[1; 4096]);
        let [read, write] = ["read", "write"].map(|kind| &a["clients"][0][kind]);
        read["iops"] == 0.0
            && write["bytes_per_second"].as_u64() > Some(0)
            && write["latency_us"]["p99"].as_u64() > Some(0)
    });

    let osd = cluster.pid("osd.1").expect("it runs");
    assert_eq!(guest.run(&Request::read(0, 512)).status, 0);
    freeze(osd);
    guest.queues[0].submit(&Request::write(4096, &[2; 512]));
    // Once the OSD is taken for down, the request waits for its PG.
    let stuck = listed(&cluster, "b", |b| {
        let slow = &b["clients"][0]["slow"][0];
        slow["offset"] == 4096 && ["osd.1", "pg."].iter().any(|what| slow["waited"].to_string().contains(what))
    });
    wait_until("the table doesn't show it", PATIENCE, || {
        let text = cluster.ok(&["client", "list"]);
        let parts = ["vhost-user", "nbd", "write 512B at 4096", "not yet"];
        parts.iter().all(|part| text.contains(part)).then_some(()).ok_or(text)
    });
    signal(osd, Signal::CONT);
    let client = &stuck["clients"][0];
    assert_eq!((&client["protocol"], &client["in_flight"]), (&json!("vhost-user"), &json!(1)));
    assert_eq!(guest.queues[0].answer().status, 0);

    cluster.ok(&["qos", "set", "b", "write_bytes_sec=1024"]);
    // A new connection has the limit from its first request on.
    guest.disconnect();
    let mut guest = Guest::on(&socket);
    (0..4).for_each(|_| _ = guest.queues[0].submit(&Request::write(0, &[3; 65536])));
    listed(&cluster, "b", |b| b["clients"][0]["slow"].to_string().contains("QoS limit"));

    nbd.disconnect();
    listed(&cluster, "a", |a| a["clients"] == json!([]) && a["clients_complete"] == true);
    kill(cluster.pid("gateway").expect("it runs"));
    listed(&cluster, "b", |b| b["clients"] == json!([]) && b["clients_complete"] == false);
}

#[test]
fn long_zeroes_that_keep_their_space_wait_for_a_limit_themselves() {
    const FLAG_NO_HOLE: u16 = 2;
    const END: u32 = (32 << 20) + 512;
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("v", "64MiB").address;
    let connect = || Nbd::open(&address, "v");
    connect().must_write(u64::from(END) - 1024, &[1; 1536]);
    cluster.ok(&["qos", "set", "v", "write_bytes_sec=1024"]);
    // A new connection has the limit from its first request on.
    let mut nbd = connect();
    let cookie = nbd.send(CMD_WRITE_ZEROES, FLAG_NO_HOLE, 0, END, &[]).expect("connected");
    listed(&cluster, "v", |v| v["clients"].to_string().contains("QoS limit"));
    cluster.ok(&["qos", "clear", "v"]);
    assert_eq!(nbd.receive().expect("answered"), (cookie, 0));
    let around = nbd.must_read(u64::from(END) - 1024, 1536);
    assert_eq!(around, [[0; 512], [0; 512], [1; 512]].concat());
}

#[test]
fn a_session_of_iscsi_is_listed_under_its_volume() {
    if missing("a_session_of_iscsi_is_listed_under_its_volume", &["iscsi-perf"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let attached = cluster.json(&["volume", "attach", "v", "--iscsi"]);
    let (name, uri) = ("iqn.2026-12.example:me", attached["uri"].as_str().expect("a URI"));
    let mut initiator = Daemons::default();
    initiator.start("initiator", Command::new("iscsi-perf").args(["-i", name, "-m", "1", uri]));
    let client =
        listed(&cluster, "v", |v| v["clients"][0]["read"]["bytes_per_second"].as_u64() > Some(0))["clients"][0].take();
    assert!(
        client["protocol"] == "iscsi" && client["peer"].as_str().is_some_and(|peer| peer.starts_with(name)),
        "{client}"
    );
    initiator.kill_all();
    listed(&cluster, "v", |v| v["clients"] == json!([]));
}
