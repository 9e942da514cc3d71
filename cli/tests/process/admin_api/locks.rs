//! Locked snapshots in the administration API.

use super::client::{GIB, NONE, Site};
use serde_json::json;

#[test]
fn a_system_administrator_sets_a_lock_that_only_the_security_administrator_lifts() {
    let site = Site::up(&["--osds", "1"]);
    let owner = site.user("owner", "member", Some(&site.project("shop")));
    let system = site.user("system", "system_administrator", None);
    let security = site.user("security", "security_administrator", None);
    let volume = owner.create("POST /volumes", json!({"name": "orders", "size": GIB}));
    let snapshot = format!("{volume}/snapshots/{}", owner.snapshot(&volume, "monday"));
    let (lock, unlock) = (format!("PUT {snapshot}/lock"), format!("DELETE {snapshot}/lock"));

    for bad in [json!({"seconds": 0}), json!({"seconds": 60, "mode": "forever"}), json!({})] {
        system.refused(&lock, bad, "invalid");
    }
    system.ok(&lock, json!({"seconds": 3600}));
    system.refused(&lock, json!({"seconds": 60}), "conflict");
    assert_eq!(owner.get(&volume)["snapshots"][0]["lock"]["mode"], "governance");
    assert_eq!(security.get("/locks?search=ORDERS")["items"][0]["lock"]["mode"], "governance");
    system.until("/protection", |page| page["items"][0]["snapshot_lock"]["until"].is_u64());
    for client in [&owner, &system] {
        client.refused(&unlock, NONE, "forbidden");
        for request in [format!("DELETE {snapshot}"), format!("DELETE {volume}?snapshots=true")] {
            let reply = client.send(&request, NONE);
            assert!(reply.body["error"]["message"].to_string().contains("locked"), "{request}: {reply:?}");
        }
    }
    security.ok(&unlock, NONE);
    assert_eq!((&security.get("/locks")["total"], &owner.get(&volume)["snapshots"][0]["lock"]), (&json!(0), &NONE));

    system.ok(&lock, json!({"seconds": 3600, "mode": "compliance"}));
    security.refused(&unlock, NONE, "conflict");
}
