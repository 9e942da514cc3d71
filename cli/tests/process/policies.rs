//! Policies of attachments and QoS of volumes, from the command line to the gateway.

use ashlar_test_kit::{Cluster, Nbd};
use serde_json::{Value, json};
use std::sync::mpsc;
use std::time::Duration;

fn attachment(cluster: &Cluster) -> Value {
    cluster.json(&["volume", "show", "v"])["attachments"][0].clone()
}

#[test]
fn a_policy_is_kept_with_its_attachment_and_iscsi_is_no_way_around_it() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["volume", "attach", "v", "--shared", "--allow", "10.0.0.0/8", "--allow", "uid:7", "--resizable"]);
    assert_eq!(attachment(&cluster)["allow"], json!(["10.0.0.0/8", "uid:7"]));
    cluster.refuses(&["volume", "attach", "v", "--shared", "--iscsi", "--open"], "another access list");
    cluster.ok(&["volume", "access", "v", "--allow", "cert:host"]);
    let changed = attachment(&cluster);
    assert_eq!((&changed["allow"], &changed["resizable"]), (&json!(["cert:host"]), &json!(true)));
    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "attach", "v", "--iscsi"]);
    assert_eq!(attachment(&cluster)["allow"], json!(["local"]));
    cluster.refuses(&["volume", "access", "v", "--allow", "uid:7"], "is an iSCSI target");
}

#[test]
fn a_write_waits_for_the_limits_of_volume_and_attachment_until_both_are_taken_away() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.refuses(&["qos", "set", "v", "total_iops_sec_max=5"], "needs total_iops_sec");
    cluster.ok(&["qos", "set", "v", "maxReadBytes=1024"]);
    let set = cluster.json(&["qos", "set", "v", "write_bytes_sec=1"]);
    assert_eq!(set["qos"], json!({ "read_bytes_sec": 1 << 20, "write_bytes_sec": 1 }));
    cluster.ok(&["volume", "attach", "v", "--limit", "total_bytes_sec=1"]);
    let attachment = attachment(&cluster);
    assert_eq!(cluster.json(&["qos", "show"])[1]["settings"], json!({ "total_bytes_sec": 1 }));
    let mut nbd = Nbd::open(attachment["nbd_address"].as_str().expect("an address"), "v");
    let (written, answers) = mpsc::channel();
    std::thread::spawn(move || (0..2).try_for_each(|_| written.send(nbd.write(0, &[1; 4096]))));
    let patience = Duration::from_secs(60);
    // The first makes more than an hour of debt.
    assert!(matches!(answers.recv_timeout(patience), Ok(Ok(Ok(())))));
    cluster.ok(&["qos", "clear", "v"]);
    assert!(answers.recv_timeout(Duration::from_millis(500)).is_err(), "the attachment's limit still holds");
    cluster.ok(&["qos", "set", "v", "--attachment", "total_bytes_sec=0"]);
    assert!(matches!(answers.recv_timeout(patience), Ok(Ok(Ok(())))));
    assert_eq!(cluster.json(&["qos", "show"]), json!([]));
}
