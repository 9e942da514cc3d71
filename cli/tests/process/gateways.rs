//! Several gateways on one machine.

use ashlar_test_kit::{Cluster, kill, missing, run, wait_until};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Whether an initiator reaches the disk there.
fn answers(portal: &Value, target: &Value) -> bool {
    let (portal, target) = (portal.as_str().expect("an address"), target.as_str().expect("a name"));
    let uri = format!("iscsi://{portal}/{target}/0");
    run(Command::new("timeout").args(["10", "iscsi-inq", "-i", "iqn.2026-12.example:me", &uri])).ok
}

/// The volume "v" over iSCSI, as soon as both gateways have said where they serve it.
pub fn attach_to_both(cluster: &Cluster) -> Value {
    let mut attached = Value::Null;
    wait_until("the second gateway is no portal", PATIENCE, || {
        attached = cluster.json(&["volume", "attach", "v", "--iscsi", "--open"]);
        if attached["portals"].as_array().is_some_and(|portals| portals.len() == 2) {
            return Ok(());
        }
        cluster.ok(&["volume", "detach", "v"]);
        Err(attached.to_string())
    });
    attached
}

#[test]
fn both_of_two_gateways_serve_a_volume_and_one_that_was_killed_comes_back() {
    if missing("both_of_two_gateways_serve_a_volume_and_one_that_was_killed_comes_back", &["iscsi-inq"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let attached = attach_to_both(&cluster);
    let (portals, target) = (&attached["portals"], &attached["target"]);
    assert!(answers(&portals[0], target) && answers(&portals[1], target));

    kill(cluster.pid("gateway.2").expect("it runs"));
    assert!(answers(&portals[0], target) && !answers(&portals[1], target));
    let gateways = &cluster.status()["gateways"];
    assert_eq!((&gateways[0]["up"], &gateways[1]["up"]), (&true.into(), &false.into()));
    let up = cluster.up_again(&[]);
    assert_eq!(up["started"], serde_json::json!(["gateway.2"]));
    wait_until("the second gateway doesn't answer", PATIENCE, || {
        answers(&up["gateways"][1]["iscsi_address"], target).then_some(()).ok_or_else(|| up.to_string())
    });
}

#[test]
fn a_gateway_goes_when_no_volume_is_attached_to_it() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let first = cluster.up_again(&[])["gateways"].clone();
    let both = cluster.up_again(&["--gateways", "2"])["gateways"].clone();
    assert_eq!((both.as_array().map(Vec::len), &both[0]), (Some(2), &first[0]), "the first stays as it was");
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["volume", "attach", "v", "--gateway", "gateway.2"]);
    cluster.refuses(&["volume", "attach", "v", "--force", "--gateway", "gatway.1"], "gateway list");
    cluster.refuses(&["up", "--gateways", "1"], "v is attached to gateway.2");
    assert!(cluster.pid("gateway.2").is_some());
    cluster.ok(&["volume", "detach", "v", "--gateway", "gateway.2"]);
    assert_eq!(cluster.up_again(&["--gateways", "1"])["gateways"], first);
    assert_eq!(cluster.pid("gateway.2"), None);
    cluster.ok(&["down"]);
    assert_eq!(cluster.pids(), []);
}

#[test]
fn volumes_go_to_the_least_loaded_gateway() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    assert_ne!(cluster.volume("a", "8MiB").address, cluster.volume("b", "8MiB").address);
    let listed = cluster.json(&["gateway", "list"]);
    assert!(
        listed.as_array().expect("a list").iter().all(|gateway| gateway["up"] == true && gateway["attachments"] == 1),
        "{listed}"
    );
    cluster.refuses(&["volume", "attach", "a", "--force", "--host", "nowhere"], "no gateway on host");
    cluster.attach(&["a", "--force", "--host", listed[0]["host"].as_str().expect("told")]);
}
