//! Policies of attachments and QoS of volumes, from the command line to the gateway.

use crate::support::Cluster;
use serde_json::{Value, json};

fn attachment(cluster: &Cluster) -> Value {
    cluster.json(&["volume", "show", "v"])["attachments"][0].clone()
}

#[test]
fn a_policy_is_kept_with_its_attachment_and_iscsi_is_no_way_around_it() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["volume", "attach", "v", "--shared", "--allow", "10.0.0.0/8", "--allow", "uid:7", "--resizable"]);
    assert_eq!(attachment(&cluster)["allow"], json!(["10.0.0.0/8", "uid:7"]));
    assert!(cluster.fails(&["volume", "attach", "v", "--shared", "--iscsi"]).contains("another access list"));
    cluster.ok(&["volume", "access", "v", "--allow", "cert:host"]);
    let changed = attachment(&cluster);
    assert_eq!((&changed["allow"], &changed["resizable"]), (&json!(["cert:host"]), &json!(true)));
    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "attach", "v", "--iscsi"]);
    assert_eq!(attachment(&cluster)["allow"], json!([]));
    assert!(cluster.fails(&["volume", "access", "v", "--allow", "uid:7"]).contains("is an iSCSI target"));
}
