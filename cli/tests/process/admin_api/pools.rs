//! Pools, scrubs and encryption in the administration API. The browser tests cover the usual paths.

use super::client::{GIB, NONE, Site, column};
use serde_json::json;

#[test]
fn a_refused_request_leaves_pools_as_they_were() {
    let site = Site::up(&["--osds", "3"]);
    let admin = site.admin();
    for body in [
        json!({"name": "p"}),
        json!({"name": "a/b", "replicas": 1}),
        json!({"name": "p", "replicas": 0}),
        json!({"name": "p", "replicas": 2, "min_size": 3}),
        json!({"name": "p", "replicas": 3, "erasure_code": "2+1"}),
        json!({"name": "p", "erasure_code": "two"}),
        json!({"name": "p", "replicas": 1, "settings": {"over_commit": -1}}),
        json!({"name": "p", "replicas": 1, "settings": {"over_commit": 1e30}}),
        json!({"name": "p", "replicas": 1, "settings": {"retention": u64::MAX}}),
    ] {
        admin.refused("POST /pools", body, "invalid");
    }
    admin.refused("POST /pools", json!({"name": "p", "erasure_code": "2+2"}), "conflict");
    admin.refused("POST /pools", json!({"name": "default", "replicas": 1, "settings": {"retention": 1}}), "conflict");
    assert_eq!(column(&site.cli("pool list"), "name"), ["default"]);

    admin.refused("POST /pools/default/placement", json!({"replicas": 2, "pgs": 3}), "invalid");
    admin.refused("POST /pools/default/placement", json!({}), "invalid");
    admin.refused("GET /pools/default/placement-plan?class=tape", NONE, "conflict");
    admin.refused("GET /pools/none/placement-plan?replicas=1", NONE, "not_found");
    let plan = admin.get("/pools/default/placement-plan?replicas=2");
    assert_eq!(plan["copies_removed"], plan["pgs"], "{plan}");
    assert_eq!(site.cli("pool show default")["replicas"], 3);

    admin.ok("POST /pools", json!({"name": "p", "replicas": 1, "settings": {"retention": 600}}));
    let volume = admin.create("POST /volumes", json!({"name": "db", "size": GIB, "pool": "p"}));
    admin.refused("DELETE /pools/p", NONE, "conflict");
    admin.ok(&format!("DELETE {volume}"), NONE);
    admin.refused("DELETE /pools/p", NONE, "conflict");
    assert_eq!(admin.get("/pools/p")["volumes_in_bin"], 1);

    // With their only OSD down, some PGs cannot be scrubbed.
    admin.refused("POST /scrubs", json!({"pool": "p", "osd": 1}), "invalid");
    admin.refused("POST /scrubs", json!({"osd": 9}), "not_found");
    site.cli("osd kill 3");
    admin.ok("POST /scrubs", json!({"pool": "p", "deep": true}));
    admin.until("/scrubs", |scrubs| scrubs["pools"][1]["summary"]["blocked"].as_u64() > Some(0));
    assert_ne!(admin.ok("DELETE /scrubs?pool=p", NONE)["pgs"], 0);
    assert_eq!(admin.get("/scrubs")["pools"][1]["summary"]["deep_to_go"], 0);
}

#[test]
fn an_administrator_encrypts_and_labels_the_volume_of_a_project() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, member) = (site.admin(), site.user("ann", "member", Some(&site.project("shop"))));
    member.refused("POST /volumes", json!({"name": "db", "size": GIB, "encrypt": true}), "invalid");
    let volume = member.create("POST /volumes", json!({"name": "db", "size": GIB}));
    admin.refused(&format!("POST {volume}/rekey"), NONE, "conflict");
    admin.ok(&format!("POST {volume}/encrypt"), NONE);
    member.until(&volume, |detail| detail["volume"]["encrypted"] == true);
    admin.ok(&format!("POST {volume}/encrypt"), NONE);
    assert_eq!(column(&admin.get("/encryption")["versions"], "backed_up"), [false]);

    let labels = format!("POST {volume}/labels");
    admin.ok(&labels, json!({"set": {"tier": "gold", "old": ""}}));
    admin.refused(&labels, json!({"set": {"tier": "tin", "two words": ""}}), "invalid");
    admin.refused(&labels, json!({"set": {"tier": "tin"}, "remove": ["tier"]}), "invalid");
    admin.ok(&labels, json!({"remove": ["old"]}));
    assert_eq!(admin.get(&volume)["labels"], json!({"tier": "gold"}));
}
