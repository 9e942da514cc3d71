//! Schedules in the administration API, and in the status and metrics that share its data.

use super::client::{NONE, Site, column};
use crate::metrics::{address_of, wait_for};
use serde_json::json;

#[test]
fn a_pause_shows_at_once_and_metadata_backups_cannot_be_paused() {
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
