//! Live settings and host maintenance.

use crate::placement::of_hosts;
use ashlar_test_kit::{Cluster, wait_until};
use serde_json::json;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn settings_change_live_survive_a_restart_and_refuse_bad_values() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let get = |key| cluster.ok(&["config", "get", key]).trim().to_owned();
    assert_eq!(get("osd_out_after"), "600");
    cluster.ok(&["config", "set", "osd_out_after", "30m"]);
    cluster.ok(&["config", "set", "scrub_window", "22:00-4:00"]);
    assert_eq!(get("recovery_rate_min"), "0");
    cluster.ok(&["config", "set", "recovery_rate_min", "64MiB"]);
    for (key, value, cause) in [
        ("osd_out_after", "soon", "number of seconds"),
        ("osd_out_after", "-1", "number of seconds"),
        ("osd_out_after", "18446744073709551615", "at most a year"),
        ("bin_window", "25:00-26:00", "daily window"),
        ("recovery_rate_min", "fast", "bytes per second"),
        ("recovery_rate_min", "4KiB", "1MiB to 16GiB"),
        ("colour", "red", "osd_out_after"),
    ] {
        let error = cluster.fails(&["config", "set", key, value]);
        assert!(error.contains(cause), "{error}");
    }
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    let all = cluster.json(&["config", "get"]);
    assert_eq!((&all[0]["value"], &all[0]["source"]), (&json!(1800), &json!("cluster")));
    assert_eq!([get("deep_scrub_window"), get("bin_window")], ["22:00-04:00", "00:00-24:00"]);
    assert_eq!(get("recovery_rate_min"), "67108864");
    cluster.ok(&["config", "unset", "osd_out_after"]);
    assert_eq!(get("osd_out_after"), "600");
}

#[test]
fn a_host_in_maintenance_leads_nothing_and_is_rebuilt_only_after_the_expiry() {
    let cluster = of_hosts(4, "600");
    let refusal = |arguments: &[&str]| cluster.fails(&[&["host", "maintenance", "enter"], arguments].concat());
    assert!(refusal(&["nowhere"]).contains("does not exist"));
    assert!(refusal(&["h1", "--for", "8d"]).contains("at most 7d"));
    assert!(refusal(&["h1"]).contains("could lose its majority"));
    let entered = cluster.json(&["host", "maintenance", "enter", "h2", "--force"]);
    assert_eq!((&entered["osds"], &entered["primaries"]), (&json!([2]), &json!(0)));
    assert!(refusal(&["h1", "--force"]).contains("would become unavailable"));
    assert_eq!(cluster.json(&["host", "maintenance", "exit", "h2"])["maintenance"], false);

    cluster.ok(&["host", "maintenance", "enter", "h1", "--force"]);
    assert!(cluster.ok(&["status"]).contains("h1 is in maintenance until"));
    cluster.ok(&["config", "set", "osd_out_after", "1"]);
    cluster.ok(&["osd", "kill", "1"]);
    cluster.ok(&["host", "maintenance", "enter", "h1", "--for", "5s"]);
    wait_until("the OSD is marked out", TIMEOUT, || match cluster.json(&["osd", "list"])[0].take() {
        osd if osd["out"].is_null() => Err(osd.to_string()),
        _ => Ok(()),
    });
    assert_eq!(cluster.json(&["host", "maintenance", "list"]), json!([]));
}
