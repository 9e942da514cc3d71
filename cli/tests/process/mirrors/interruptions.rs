//! Transfers that are slow, killed or damaged.

use super::*;
use crate::support::sites::Sites;
use ashlar_client::Disk;
use ashlar_test_kit::kill;
use ashlar_types::BootId;
use ashlar_wire_control::ControlClient;
use std::sync::Arc;
use std::time::Instant;

fn wait_for_bytes(site: &Cluster, least: usize) -> usize {
    let seen = wait_for(site, "mirror status db", |db| db["transfer_bytes"].as_u64() >= Some(least as u64));
    number(&seen["transfer_bytes"])
}

#[test]
fn a_limited_transfer_stays_invisible_and_resumes_after_each_site_is_killed() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 64 * MIB);
    db.write(east, 0, 64 * KIB);
    // At this rate the transfer outlasts both restarts, even on a slow machine.
    east.ok_line("mirror peer set west --bandwidth 384KiB");
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    let old = db.clone();
    db.write(east, 0, 64 * MIB);
    let started = Instant::now();
    east.ok_line("mirror set db --rpo 5s");
    let mut done = wait_for_bytes(west, 2 * MIB);
    // A slow machine only makes this easier to meet.
    assert!(
        done as f64 <= (started.elapsed().as_secs_f64() + 1.0) * (384 * KIB) as f64,
        "{done} bytes exceed the limit"
    );
    for site in [west, east] {
        site.kill_everything();
        site.up_again(&[]);
        let resumed_at = wait_for_bytes(west, 0);
        let moved = wait_for(west, "mirror status db", |db| db["transfer_bytes"] != resumed_at);
        assert!(resumed_at >= done && number(&moved["transfer_bytes"]) > resumed_at, "it started again: {moved}");
        done = resumed_at;
    }
    old.check(west);
    east.ok_line("mirror peer set west --bandwidth none");
    east.ok_line("mirror sync db");
    db.check(west);
}

#[test]
fn verify_finds_a_stray_block_and_a_full_resync_removes_it() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 16 * MIB);
    db.write(east, 0, 8 * MIB);
    east.ok_line("mirror peer set west --bandwidth 64KiB");
    east.ok_line("mirror enable db --peer west --rpo 1h");
    for command in ["mirror failover db --force", "mirror test-failover db", "volume export db -"] {
        refused(west, command, "first copy is not complete");
    }
    kill(west.pid("api").expect("it runs"));
    write_as_the_worker(west, 13 << 20);
    east.ok_line("mirror peer set west --bandwidth none");
    west.up_again(&[]);
    east.ok_line("mirror sync db");
    for site in [east, west] {
        let output = refused(site, "mirror verify db", "resync db --full");
        assert!(output.contains(&format!("volume db differs within the 4MiB at offset {}", 12 * MIB)), "{output}");
    }
    west.ok_line("mirror resync db --full");
    assert_eq!(west.json_line("mirror verify db")[0]["data_bytes"], 8 * MIB);
    db.check(west);
}

/// Does what a faulty transfer would do.
fn write_as_the_worker(site: &Cluster, offset: u64) {
    let worker = &site.json_line("volume show db")["attachments"][0]["gateway"];
    let control = ControlClient::of_user([text(&site.status()["mds_leader"]).to_owned()]).expect("credentials");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let cluster = ashlar_client::Cluster::connect(Arc::new(control)).await.expect("the cluster is up");
        let disk = Disk::open_attached(&cluster, &"db".parse().expect("a name"), text(worker), BootId(1)).await;
        disk.expect("attached").write(offset, vec![7; 4096].into()).await.expect("written");
    });
}
