//! `ashlar events` against real daemons.

use ashlar_test_kit::process::Process;
use ashlar_test_kit::{Cluster, kill, wait_until};
use serde_json::Value;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

/// A running `events --follow --json`.
struct Follower {
    _process: Process,
    output: PathBuf,
}

impl Follower {
    fn start(cluster: &Cluster) -> Follower {
        let output = cluster.dir().join("followed.jsonl");
        let file = File::create(&output).unwrap();
        let child = cluster.command(&["events", "--follow", "--json"]).stdout(file).spawn().unwrap();
        Follower { _process: Process(child), output }
    }

    fn events(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(&self.output).unwrap();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn wait_for(&self, kind: &str) {
        wait_until(kind, TIMEOUT, || {
            let events = self.events();
            if events.iter().any(|event| event["kind"] == kind) { Ok(()) } else { Err(Value::from(events).to_string()) }
        });
    }
}

#[test]
fn failures_and_clean_stops_are_followed_without_gaps_across_a_restart() {
    let cluster = Cluster::up(&[]);
    let follower = Follower::start(&cluster);
    ["gateway_up", "api_up", "pool_ok"].into_iter().for_each(|kind| follower.wait_for(kind));
    cluster.ok(&["osd", "kill", "2"]);
    kill(cluster.pid("gateway").unwrap());
    ["osd_down", "gateway_down"].into_iter().for_each(|kind| follower.wait_for(kind));
    let text = cluster.ok(&["events", "--subject", "osd.2", "--severity", "warning", "--last", "1"]);
    assert!(text.lines().count() == 1 && text.contains("warning  osd.2 "), "{text}");
    let found = cluster.json(&["events", "--subject", "osd.2", "--severity", "warning", "--last", "1"]);
    assert!(found[0]["kind"] == "osd_down" && text.contains(found[0]["sentence"].as_str().unwrap()), "{found}");
    assert_eq!(cluster.ok(&["events", "--subject", "osd.99"]).trim(), "no events");

    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    cluster.ok(&["mds", "backup", cluster.dir().join("backup").to_str().unwrap()]);
    ["api_stopped", "metadata_backed_up"].into_iter().for_each(|kind| follower.wait_for(kind));
    let followed = follower.events();
    let stored = cluster.json(&["events", "--last", "10000"]);
    assert_eq!(stored.as_array().unwrap()[..followed.len()], followed);
}

#[test]
fn a_restore_keeps_the_events_of_the_backup_and_a_follower_continues() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (follower, backup) = (Follower::start(&cluster), cluster.path("backup"));
    follower.wait_for("pool_ok");
    let saved = follower.events();
    cluster.ok(&["mds", "backup", &backup]);
    follower.wait_for("metadata_backed_up");
    cluster.kill_everything();
    std::fs::remove_dir_all(cluster.dir().join("mds.1/data")).unwrap();
    cluster.ok(&["mds", "restore", &backup]);
    cluster.up_again(&[]);
    follower.wait_for("metadata_restored");
    assert_eq!(cluster.json(&["events", "--last", "10000"]).as_array().unwrap()[..saved.len()], saved);
}
