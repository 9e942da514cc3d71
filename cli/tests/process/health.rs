//! `ashlar health` on a local cluster: its output, exit status and mutes.

use ashlar_test_kit::{Cluster, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until the first problem has this code and a subject that starts like this, and returns it.
pub fn first_problem(cluster: &Cluster, code: &str, subject: &str) -> Value {
    let mut first = Value::Null;
    wait_until(&format!("{code} {subject} is not the first problem"), TIMEOUT, || {
        let ran = cluster.run(&["health", "--json"]);
        first = serde_json::from_str::<Value>(&ran.stdout).map_err(|_| format!("{ran:?}"))?["problems"][0].clone();
        assert_eq!(ran.ok, first.is_null(), "{ran:?}");
        let is_subject = first["subject"].as_str().is_some_and(|found| found.starts_with(subject));
        (first["code"] == code && is_subject).then_some(()).ok_or(ran.stdout)
    });
    first
}

#[test]
fn a_muted_problem_is_listed_but_healthy_until_it_is_unmuted_expires_or_gets_worse() {
    let cluster = Cluster::up(&[]);
    cluster.wait_healthy();
    cluster.ok(&["osd", "kill", "3"]);
    first_problem(&cluster, "OSD_DOWN", "osd.3");
    let reason = "<b>\"disk\"</b> 交換";
    let mute = |time| cluster.ok(&["health", "mute", "osd_down", "osd.3", "--for", time, "--reason", reason]);
    assert!(mute("1h").contains("matches 1 problem"));
    assert_eq!(cluster.wait_healthy()["muted"][0]["mute"]["reason"], reason);
    assert!(cluster.ok(&["status"]).contains("muted      osd.3 is down"));
    assert!(cluster.ok(&["health", "mutes"]).contains(reason));
    cluster.ok(&["health", "unmute", "OSD_DOWN", "osd.3"]);
    assert_eq!(cluster.status()["healthy"], false);
    mute("1s");
    first_problem(&cluster, "OSD_DOWN", "osd.3");
    mute("1h");
    cluster.ok(&["osd", "kill", "2"]);
    assert_eq!(first_problem(&cluster, "OSD_DOWN", "osd.2")["severity"], "error");
    assert_eq!(cluster.status()["muted"], json!([]));
}

#[test]
fn bad_arguments_get_one_error_and_change_nothing() {
    let cluster = Cluster::up(&["--osds", "1"]);
    for (line, cause) in [
        ("mute OSD_DWON", "is not a health code"),
        ("mute OSD_DOWN --for 0s", "at most 366d"),
        ("mute OSD_DOWN --for 367d", "at most 366d"),
        ("mute MDS_NO_LEADER", "cannot mute"),
        ("unmute OSD_DOWN", "does not exist"),
        ("clear 9", "osd.9"),
        ("forget nobody", "expected a daemon"),
        ("forget api.nobody", "does not exist"),
    ] {
        let error = cluster.fails(&["health"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        assert!(error.contains(cause), "{line}: {error}");
    }
    assert_eq!(cluster.json(&["health", "mutes"]), json!([]));
}
