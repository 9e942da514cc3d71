//! The refusals of mirror procedures in the administration API. The dashboard's tests cover those that succeed.

use super::backups::ends;
use super::client::{NONE, Site, column};
use ashlar_test_kit::{free_address, text};
use serde_json::json;

#[test]
fn a_procedure_that_would_lose_data_or_fence_clients_needs_force() {
    let [east, west] = [(); 2].map(|()| Site::up(&["--osds", "1", "--mirror-listen", &free_address()]));
    let (primary, replica) = (east.admin(), west.admin());
    let token = primary.ok("POST /mirror-tokens", json!({"name": "west"}))["token"].take();
    replica.refused("POST /mirror-peers", json!({"name": "east", "token": "nonsense"}), "invalid");
    replica.ok("POST /mirror-peers", json!({"name": "east", "token": token}));
    for site in [&east, &west] {
        assert!(!format!("{}{}", site.cli("audit list"), site.cluster.logs()).contains(text(&token)));
        site.cli("volume create taken --size 8MiB");
    }

    east.cli("volume create db --size 8MiB");
    let new = |volume, peer, rpo| json!({"volumes": [volume], "peer": peer, "rpo_seconds": rpo});
    primary.refused("POST /mirrors", new("db", "north", 30), "not_found");
    primary.refused("POST /mirrors", new("db", "west", 1), "invalid");
    ends(&primary, &primary.ok("POST /mirrors", new("taken", "west", 30)), "failed");
    ends(&primary, &primary.ok("POST /mirrors", new("db", "west", 30)), "done");
    let page = replica.until("/mirrors", |page| column(&page["items"], "state") == ["mirroring"]);
    let path = format!("/mirrors/{}", text(&page["items"][0]["id"]));
    let start = format!("POST {path}/procedures");

    primary.refused("DELETE /mirror-peers/west", NONE, "conflict");
    primary.refused(&format!("POST {path}/tests/test"), json!({}), "conflict");
    primary.refused(&start, json!({"procedure": "sync", "force": true}), "invalid");
    assert!(replica.get(&format!("{path}/loss"))["since"].is_u64());
    assert!(ends(&replica, &replica.ok(&start, json!({"procedure": "failover"})), "failed").contains("could be lost"));
    east.cluster.attach(&["db"]);
    assert!(ends(&primary, &primary.ok(&start, json!({"procedure": "hand_over"})), "failed").contains("attached"));

    assert_eq!(east.cli("mirror pause db")[0]["paused"], true);
    ends(&primary, &primary.ok(&start, json!({"procedure": "hand_over", "force": true})), "done");
    let promoted = west.cli("mirror status db");
    assert!(promoted["role"] == "primary" && promoted["paused"] == false, "{promoted}");
}
