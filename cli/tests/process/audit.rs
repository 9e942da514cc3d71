//! The audit trail of a running cluster, and its export.

use crate::admin_api::client::Site;
use ashlar_test_kit::{Cluster, Daemons, wait_for_text};
use ashlar_types::control::ControlRequest;
use ashlar_wire_control::{ControlClient, on_behalf_of};
use serde_json::json;
use std::time::Duration;

#[test]
fn an_export_grows_across_restarts_and_shows_tampering() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let path = cluster.path("trail.jsonl");
    cluster.ok(&["volume", "create", "ledger", "--size", "8MiB"]);
    let first = cluster.json(&["audit", "export", &path]);
    cluster.kill_everything();
    cluster.up_again(&[]);
    cluster.fails(&["volume", "create", "ledger", "--size", "8MiB"]);
    let listed = cluster.json(&["audit", "list", "--match", "ledger"]);
    assert!(listed[0]["refused"] == false && listed[1]["refused"] == true, "{listed}");
    let second = cluster.json(&["audit", "export", &path]);
    let text = std::fs::read_to_string(&path).expect("exported");
    assert!(second["last"] == text.lines().count() && second["last"] != first["last"], "{second}");
    cluster.ok(&["audit", "verify", &path]);
    assert!(Cluster::up(&["--osds", "1"]).fails(&["audit", "verify", &path]).contains("does not continue"));

    let without: String = text.split_inclusive('\n').filter(|line| !line.contains("ledger")).collect();
    for (forged, said) in [
        (text.replace("ledger", "other"), "altered"),
        (without, "missing"),
        (format!("{text}[]\n"), "not a complete audit trail entry"),
    ] {
        std::fs::write(&path, forged).expect("ours");
        assert!(cluster.fails(&["audit", "verify", "--offline", &path]).contains(said), "{said}");
    }
}

#[test]
fn an_export_that_follows_gets_each_change_across_a_restart_of_the_cluster() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("trail.jsonl").display().to_string();
    let mut followers = Daemons::default();
    followers.start("export", &mut cluster.command(&["audit", "export", &path, "--follow"]));
    let create_and_find = |name: &str| {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
        wait_for_text(&path, name, Duration::from_secs(60));
    };
    create_and_find("earlier-volume");
    cluster.refuses(&["audit", "export", &path], "another export");
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    create_and_find("later-volume");
    followers.kill("export");
    assert_eq!(cluster.json(&["audit", "verify", &path])["first"], 1);
}

#[test]
fn a_tenants_entry_outlasts_a_flood_and_is_found_and_exported_across_the_gap() {
    let site = Site::up(&["--osds", "1", "--plaintext"]);
    site.openstack.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1}}));
    let [early, late] = ["early", "late"].map(|name| site.cluster.dir().join(name).display().to_string());
    site.cluster.ok(&["audit", "export", &early]);

    // Each refusal takes about 2 KiB of the trail's 20 MiB.
    let names = Vec::from_iter((0..8).map(|number| format!("{number}{}", "n".repeat(225)).parse().expect("a name")));
    let noise = ControlRequest::VolumeClone { source: "none@s".parse().expect("a name"), names, pool: None };
    let address = site.cli("mds list")[0]["address"].as_str().expect("an address").to_owned();
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let (client, mut senders) = (ControlClient::new([address]).expect("an address"), tokio::task::JoinSet::new());
        for _ in 0..50 {
            let (client, noise) = (client.clone(), noise.clone());
            senders.spawn(on_behalf_of("eve".into(), async move {
                for _ in 0..240 {
                    client.request(noise.clone()).await.expect_err("no such snapshot");
                }
            }));
        }
        senders.join_all().await;
    });

    let found = site.cli("audit list --by admin --match VolumeCreate");
    assert!(found[0]["by"].as_str().is_some_and(|by| by.contains(" for admin (")), "{found}");
    let exported = site.cluster.json(&["audit", "export", &late]);
    assert!(exported["first"] == 1 && exported["dropped"].as_u64() > Some(0), "{exported}");
    assert_eq!(site.cluster.json(&["audit", "verify", "--offline", &late])["dropped"], exported["dropped"]);
    site.cluster.ok(&["audit", "verify", &late]);
    site.cluster.refuses(&["audit", "export", &early], "already discarded");
}
