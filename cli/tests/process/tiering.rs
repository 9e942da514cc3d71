//! A tiering schedule with real daemons.

use crate::schedules::{next_run, wait_for};
use crate::support::sites::SMALL;
use ashlar_test_kit::{Cluster, Stop, kill, wait_until};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);

fn placement<'a>(shown: &'a Value, volume: &str) -> &'a Value {
    let all = shown["placements"].as_array().expect("a list");
    all.iter().find(|placement| placement["volume"] == volume).unwrap_or(&Value::Null)
}

fn wait_in(cluster: &Cluster, volume: &str, pool: &str) {
    wait_for(cluster, "cold", |shown| {
        placement(shown, volume)["pool"] == pool && placement(shown, volume)["plan"] == "stays"
    });
}

fn daemon(cluster: &Cluster, kind: &str) -> i32 {
    cluster.pids().into_iter().find(|(name, _)| name.starts_with(kind)).expect("it runs").1
}

#[test]
fn idle_volumes_move_to_the_cheap_pool_and_return_when_they_are_used() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line("pool create archive --replicas 1");
    let [mut busy, mut quiet] = ["busy", "quiet"].map(|name| {
        cluster.json_line(&format!("volume create {name} --size 8MiB --pool default"));
        let mut nbd = cluster.open(name);
        nbd.must_write(0, &[7; 4096]);
        nbd
    });
    cluster.json_line("volume create detached --size 8MiB --pool default");
    let create = "schedule create cold --fast-pool default --every 1s --cheap-pool";
    for (rest, why) in [
        ("archive", "--idle"),
        ("default --idle 15s", "must differ"),
        ("missing --idle 15s", "missing"),
        ("archive --idle 1s", "at least 10 seconds"),
        ("archive --idle 15s --keep-last 1", "makes no copies"),
    ] {
        let refusal = cluster.run(&format!("{create} {rest}").split(' ').collect::<Vec<_>>()).stderr;
        assert!(refusal.contains(why), "{rest}: {refusal}");
    }
    // These read the whole backup in every run, and look for changes.
    cluster.json_line("schedule create vault --backup --verify --volumes quiet --every 1s --keep-last 1");
    cluster.refuses(&["schedule", "set", "vault", "--idle", "1d"], "--fast-pool");
    cluster.json_line(&format!("{create} archive --idle 15s --max-moves 1"));

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                busy.must_read(0, 4096);
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        next_run(cluster, "cold");
        ["api", "mds"].into_iter().for_each(|kind| kill(daemon(cluster, kind)));
        cluster.up_again(&[]);
        wait_in(cluster, "detached", "archive");
        wait_in(cluster, "quiet", "archive");
        next_run(cluster, "vault");
        let shown = next_run(cluster, "cold");
        assert_eq!(placement(&shown, "quiet")["pool"], "archive", "neither the move nor a backup is use: {shown}");
        let volume = cluster.json_line("volume show busy");
        assert!(volume["pool"] == "default" && volume["id"] == volume["first_id"], "{volume}");

        wait_until("the return of the volume", TIMEOUT, || {
            assert_eq!(quiet.must_read(0, 4096), [7; 4096]);
            let volume = cluster.json_line("volume show quiet");
            if volume["pool"] == "default" { Ok(()) } else { Err(volume.to_string()) }
        });
    });

    kill(daemon(cluster, "gateway"));
    let shown =
        wait_for(cluster, "cold", |shown| shown["state"] == "failing" && placement(shown, "busy")["plan"] == "unknown");
    assert_eq!(placement(&shown, "busy")["pool"], "default");
    assert!(cluster.ok(&["schedule", "show", "cold"]).contains("cannot tell whether it is idle"));
    wait_until("the health warning", TIMEOUT, || {
        let report = cluster.run(&["health", "--json"]).stdout;
        if report.contains("schedule cold is failing") { Ok(()) } else { Err(report) }
    });
}
