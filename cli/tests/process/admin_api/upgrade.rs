//! The routes of a rolling upgrade, in a cluster that systemd does not run. tests/installation/upgrade has real hosts.

use super::client::{NONE, Site};
use ashlar_test_kit::{text, wait_until};
use ashlar_types::VERSION;
use serde_json::json;
use std::time::Duration;

#[test]
fn an_upgrade_that_cannot_work_is_refused_and_leaves_no_record() {
    let site = Site::up(&["--osds", "1"]);
    let admin = site.admin();
    for bad in [json!({}), json!({"version": ""}), json!({"version": "1; reboot"}), json!({"version": "1", "run": "x"})]
    {
        admin.refused("POST /upgrade", bad, "invalid");
    }
    for (version, reason) in [(VERSION, "already run"), ("0.0.1", "which is newer"), ("999.0.0", "ashlar-agent")] {
        // A new leader refuses for another reason, until it has heard all daemons.
        wait_until(reason, Duration::from_secs(90), || {
            let reply = admin.send("POST /upgrade", json!({"version": version}));
            assert_eq!(reply.status, 409, "{reply:?}");
            let message = text(&reply.body["error"]["message"]);
            if message.contains(reason) { Ok(()) } else { Err(message.to_owned()) }
        });
    }
    for verb in ["pause", "resume", "cancel"] {
        admin.refused(&format!("POST /upgrade/{verb}"), NONE, "conflict");
    }
    let status = admin.until("/upgrade", |status| status["hosts"][0]["running"] == json!([VERSION]));
    assert_eq!([&status["upgrade"], &status["available"], &status["hosts"][0]["installed"]], [&NONE; 3]);
    assert_eq!(site.cli("upgrade status")["upgrade"], NONE);
    site.cluster.refuses(&["upgrade", "start"], "`ashlar down` and `ashlar up`");
}
