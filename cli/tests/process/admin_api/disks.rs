//! Hosts, OSDs and disks of a cluster of `ashlar up`. The browser tests cover the hosts of `init` and `join`.

use super::client::{Client, GIB, NONE, Site, column};
use ashlar_test_kit::text;
use serde_json::{Value, json};

fn new_file(admin: &Client, host: &str) -> Value {
    let report = admin.ok(&format!("POST {host}/scan"), NONE);
    json!({"id": column(&report["disks"], "id").pop(), "size": GIB})
}

#[test]
fn a_disk_is_added_replaced_and_removed_and_no_request_runs_twice() {
    let site = Site::up(&["--osd-size", "1GiB"]);
    let admin = site.admin();
    let osds = || column(&site.cli("osd list"), "id");
    let (before, first) = (osds().len(), admin.get("/osds/1"));
    assert_eq!(first["address"], site.cli("osd list")[0]["address"]);
    let host = format!("/hosts/{}", text(&first["host"]));
    for path in [format!("{host}/history"), "/osds/1/history".to_owned()] {
        admin.until(&path, |history| history["used"][119].as_u64() > Some(0));
    }
    for request in ["GET /hosts/none", "GET /osds/99/history", "POST /hosts/a%2Fb/scan", "DELETE /hosts/none"] {
        admin.refused(request, NONE, "not_found");
    }

    let add = format!("POST {host}/disks");
    admin.refused(&add, json!({"id": site.cluster.dir().join("other"), "size": GIB}), "conflict");
    admin.refused(&add, json!({"id": new_file(&admin, &host)["id"], "size": 4096}), "conflict");
    let in_use = admin.get("/osds/1")["devices"][0]["id"].clone();
    admin.refused(&add, json!({"id": in_use, "size": GIB, "wipe": true}), "conflict");
    let file = new_file(&admin, &host);
    assert_eq!(admin.ok(&add, file.clone())["osds"], json!([before + 1]));
    admin.refused(&add, file, "conflict");
    assert_eq!(osds().len(), before + 1);

    admin.refused("DELETE /osds/1", NONE, "conflict");
    admin.refused("POST /osds/1/replacement", json!({}), "invalid");
    site.cli("osd place 1 --rack r1");
    site.cli("osd kill 1");
    admin.ok("POST /osds/1/replacement", json!({"disk": new_file(&admin, &host)}));
    assert_eq!(admin.until("/osds/1", |old| old["osd"]["placement"] == "out")["osd"]["up"], false);
    let new = admin.get(&format!("/osds/{}", before + 2));
    assert_eq!((&new["rack"], &new["osd"]["weight"]), (&json!("r1"), &json!(100)));
    admin.ok("DELETE /osds/1", NONE);
    assert!(!osds().contains(&json!(1)) && !site.cluster.dir().join("osd.1").exists());

    assert!(admin.get(&format!("{host}/removal-plan"))["refusal"].is_string());
    admin.refused(&format!("DELETE {host}?force=true"), NONE, "conflict");
    admin.refused("POST /hosts", json!({"name": first["host"]}), "conflict");
    for bad in [json!({"name": "a b"}), json!({"name": "a", "seconds": 0}), json!({"name": "a", "roles": ["root"]})] {
        admin.refused("POST /hosts", bad, "invalid");
    }
}
