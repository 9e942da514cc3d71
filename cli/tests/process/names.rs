//! Renames, labels and the deletion of pools.

use ashlar_test_kit::{Cluster, Nbd, kill, wait_until};
use serde_json::json;
use std::time::Duration;

const DATA: [u8; 4096] = [7; 4096];
const TIMEOUT: Duration = Duration::from_secs(60);

fn assert_data(nbd: &mut Nbd) {
    assert_eq!(nbd.must_read(0, 4096), DATA);
}

fn wait_for_data(cluster: &Cluster, is_expected: impl Fn(u64) -> bool) {
    wait_until("an OSD reports another amount of data", TIMEOUT, || {
        let status = cluster.status();
        let mut osds = status["osds"].as_array().expect("a list").iter();
        osds.all(|osd| osd["space"]["data"].as_u64().is_some_and(&is_expected)).then_some(()).ok_or(status.to_string())
    });
}

#[test]
fn data_and_labels_survive_renames_and_a_restart() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let mut nbd = cluster.open("v");
    nbd.must_write(0, &DATA);
    cluster.ok(&["snapshot", "create", "v@s"]);
    cluster.ok(&["volume", "label", "v", "team=db", "note=a=b c", "old=1"]);
    cluster.ok(&["volume", "label", "v", "--remove", "old"]);
    cluster.refuses(&["volume", "label", "v", "a b=c"], "invalid label key");
    assert_eq!(cluster.json(&["pool", "rename", "default", "fast"])["name"], "fast");
    assert_eq!(cluster.json(&["volume", "show", "v"])["pool"], "fast");
    assert_data(&mut nbd);
    cluster.ok(&["pool", "rename", "fast", "default"]);
    let refusal = cluster.fails(&["volume", "rename", "v", "w"]);
    assert!(refusal.contains("attached") && !refusal.contains("--force"), "{refusal}");
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "rename", "v", "w"]);
    cluster.ok(&["snapshot", "rename", "w@s", "t"]);

    cluster.kill_everything();
    cluster.up_again(&[]);
    cluster.refuses(&["volume", "show", "v"], "does not exist");
    assert_eq!(cluster.json(&["volume", "list"])[0]["labels"], json!({ "team": "db", "note": "a=b c" }));
    assert!(cluster.ok(&["volume", "show", "w"]).contains("team=db"));
    assert_data(&mut cluster.open("w"));
    assert_data(&mut cluster.open("w@t"));
    let entries = cluster.json(&["audit", "list", "--match", "VolumeRename"]);
    assert_eq!(entries[1]["change"], json!({ "action": "VolumeRename", "args": { "name": "v", "to": "w" } }));
}

#[test]
fn an_osd_that_missed_the_deletion_of_a_pool_frees_its_data() {
    let cluster = Cluster::up(&["--osds", "3"]);
    let create = || {
        let id = cluster.json(&["pool", "create", "p", "--replicas", "3"])["id"].clone();
        cluster.ok(&["volume", "create", "v", "--size", "8MiB", "--pool", "p"]);
        let mut nbd = cluster.open("v");
        nbd.must_write(0, &DATA);
        assert_data(&mut nbd);
        nbd.disconnect();
        cluster.ok(&["volume", "detach", "v"]);
        id
    };
    let first = create();
    wait_for_data(&cluster, |bytes| bytes > 0);
    cluster.refuses(&["pool", "delete", "p"], "it has volume v");

    kill(cluster.pid("osd.3").expect("running"));
    cluster.ok(&["volume", "delete", "v"]);
    cluster.ok(&["pool", "delete", "p"]);
    assert_eq!(cluster.json(&["pool", "list"]).as_array().map(Vec::len), Some(1));
    cluster.up_again(&[]);
    cluster.wait_healthy();
    wait_for_data(&cluster, |bytes| bytes == 0);
    assert_ne!(create(), first, "pool ids are not reused");
}
