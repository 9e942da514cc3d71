//! A tiering schedule with real daemons.

use crate::schedules::{ask, next_run, wait_for};
use crate::support::Cluster;
use crate::support::cluster::kill;
use crate::support::nbd::Nbd;
use crate::support::sites::SMALL;
use crate::support::tools::{Stop, wait_until};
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
    ask(cluster, "pool create archive --replicas 1");
    let [mut busy, mut quiet] = ["busy", "quiet"].map(|name| {
        ask(cluster, &format!("volume create {name} --size 8MiB --pool default"));
        let mut nbd = Nbd::connect(&cluster.attach(&[name]).address, name).expect("the gateway answers");
        nbd.write(0, &[7; 4096]).expect("a reply").expect("written");
        nbd
    });
    ask(cluster, "volume create detached --size 8MiB --pool default");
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
    ask(cluster, "schedule create vault --backup --verify --volumes quiet --every 1s --keep-last 1");
    assert!(cluster.fails(&["schedule", "set", "vault", "--idle", "1d"]).contains("--fast-pool"));
    ask(cluster, &format!("{create} archive --idle 15s --max-moves 1"));

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                busy.read(0, 4096).expect("a reply").expect("read");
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
        let volume = ask(cluster, "volume show busy");
        assert!(volume["pool"] == "default" && volume["id"] == volume["first_id"], "{volume}");

        wait_until("the return of the volume", TIMEOUT, || {
            assert_eq!(quiet.read(0, 4096).expect("a reply").expect("read"), [7; 4096]);
            let volume = ask(cluster, "volume show quiet");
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
