//! Schedules in the administration API, and in the status and metrics that share its data.

use super::client::{NONE, Site, column};
use crate::metrics::{address_of, wait_for};
use ashlar_test_kit::Nbd;
use serde_json::json;

#[test]
fn a_pause_shows_at_once_and_metadata_backups_need_their_own_routes() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, directory) = (site.admin(), site.cluster.dir().join("saved"));
    site.cli("volume create db --size 8MiB");
    site.cli("schedule create hourly --volumes db --every 1h --keep-last 2");
    site.cli(&format!("schedule create saved --metadata {} --every 1h --keep-last 2", directory.display()));
    admin.until("/schedules", |page| (0..2).all(|nth| page["items"][nth]["last_success_at"].is_u64()));
    assert_eq!(column(&admin.get("/schedules?search=VOLUME+db")["items"], "id"), ["hourly"]);

    admin.until("/protection?search=PROTECTED", |page| page["items"][0]["schedules"] == json!(["hourly"]));
    admin.ok("POST /schedules/hourly/pause", NONE);
    admin.refused("POST /schedules/saved/pause", NONE, "forbidden");
    admin.refused("POST /schedules/hour/pause", NONE, "not_found");
    assert_eq!(column(&admin.get("/schedules")["items"], "state"), ["paused", "waiting"]);
    assert_eq!(site.cli("status")["schedules"]["states"], json!({"paused": 1, "waiting": 1}));
    assert!(site.cluster.ok(&["status"]).contains("schedule 1 paused, 1 waiting; the next run is due at "));
    let mds = address_of(&site.cluster, "mds");
    wait_for(&mds, r#"schedules{state="paused"}"#, |schedules| schedules == 1.0);
    wait_for(&mds, r#"schedule_last_success_timestamp_seconds{schedule="hourly""#, |at| at > 0.0);

    admin.ok("POST /schedules/hourly/resume", NONE);
    assert_eq!(column(&admin.get("/schedules")["items"], "state"), ["waiting", "waiting"]);
}

#[test]
fn bad_settings_are_refused_and_the_preview_names_what_the_next_run_deletes() {
    let site = Site::up(&["--osds", "1"]);
    let admin = site.admin();
    let export = site.cluster.volume("db", "8MiB");
    let settings = json!({"volumes": ["db"], "cron": "@yearly", "keep_last": 3});
    let new = json!({"name": "kept", "action": "backup", "settings": settings});
    admin.ok("POST /schedules", new.clone());
    admin.refused("POST /schedules", new, "conflict");
    for bad in [
        json!({"keep_last": 0}),
        json!({"cron": "61 * * * *"}),
        json!({"cron": "@daily", "every_seconds": 60}),
        json!({"time_zone": "Moon"}),
        json!({"volumes": []}),
        json!({"volumes": ["db"], "pool": "default"}),
        json!({"directory": site.cluster.dir()}),
        json!({"idle_seconds": 60}),
    ] {
        admin.refused("PUT /schedules/kept", bad, "invalid");
    }
    let settings = json!({"directory": site.cluster.dir(), "cron": "@yearly", "keep_last": 1});
    admin.refused("POST /schedules", json!({"name": "saved", "action": "backup", "settings": settings}), "forbidden");

    let mut disk = Nbd::open(&export.address, "db");
    for byte in 1..=3 {
        disk.must_write(0, &[byte; 512]);
        site.cli("schedule run kept --wait");
    }
    let times = || column(&site.cli("backup list")["backups"], "taken_at");
    let (before, preview) = (times(), admin.ok("POST /schedules/kept/preview", json!({"keep_last": 1})));
    assert_eq!(column(&preview["copies"], "taken_at"), before[..2]);
    admin.ok("PUT /schedules/kept", json!({"keep_last": 1}));
    site.cli("schedule run kept --wait");
    assert_eq!(times(), before[2..]);
}
