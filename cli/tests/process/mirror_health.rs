//! The achieved RPO in status, health, metrics and events.

use crate::metrics::{address_of, wait_for};
use crate::support::advice;
use crate::support::sites::Sites;
use ashlar_test_kit::{Cluster, eventually, kill};
use serde_json::{Value, json};

fn status_when(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || {
        let status = cluster.status();
        if holds(&status) { Ok(status) } else { Err(format!("{} {}", status["mirror_peers"], status["problems"])) }
    })
}

/// The codes of a problem's symptoms, if the report has that problem.
fn symptoms(report: &Value, cause: &str) -> Option<Value> {
    let problem = report["problems"].as_array()?.iter().find(|problem| problem["code"] == cause)?;
    Some(problem["symptoms"].as_array()?.iter().map(|symptom| symptom["code"].clone()).collect())
}

fn meets_rpo(status: &Value) -> bool {
    let peer = &status["mirror_peers"][0];
    status["healthy"] == true && peer["states"] == json!({"mirroring": 1}) && peer["rpo_missed"] == 0
}

fn wait_for_event(cluster: &Cluster, subject: &str, kind: &str) {
    eventually(kind, || {
        let events = cluster.json(&["events", "--subject", subject, "--last", "1"]);
        if events[0]["kind"] == kind { Ok(()) } else { Err(events.to_string()) }
    });
}

#[test]
fn an_rpo_is_missed_while_the_peer_is_down_and_met_again_afterwards() {
    const LAG: &str = r#"mirror_lag_seconds{mirror="db",peer="west"}"#;
    let Sites { east, west } = Sites::up();
    assert_eq!(east.status()["mirror_peers"], json!([]));
    east.ok(&["volume", "create", "db", "--size", "8MiB"]);
    east.ok(&["mirror", "enable", "db", "--peer", "west", "--rpo", "5s", "--wait"]);
    assert_eq!(status_when(&east, "east does not meet the RPO", meets_rpo)["mirror_peers"][0]["primaries"], 1);
    assert_eq!(status_when(&west, "west does not meet the RPO", meets_rpo)["mirror_peers"][0]["primaries"], 0);
    wait_for_event(&west, "db", "mirror_replica");

    kill(west.pid("api").expect("it runs"));
    let is_cut = |report: &Value| symptoms(report, "MIRROR_PEER_UNREACHABLE") == Some(json!(["MIRROR_RPO_MISSED"]));
    let peer = &status_when(&east, "east does not blame the peer", is_cut)["mirror_peers"][0];
    assert!(peer["rpo_missed"] == 1 && peer["lag_seconds_max"].as_f64() > Some(10.0), "{peer}");
    let text = east.ok(&["status"]);
    assert!(text.contains("mirrors  peer west (") && text.contains("1 over the RPO"), "{text}");
    let health = east.run(&["health"]);
    let text = health.stdout;
    assert!(!health.ok && text.contains("mirror db with peer west misses its RPO of 5 seconds"), "{text}");
    status_when(&west, "west does not blame its API", |report| {
        symptoms(report, "API_DOWN") == Some(json!(["MIRROR_NOT_RUNNING", "MIRROR_RPO_MISSED"]))
    });
    let mds = address_of(&east, "mds");
    wait_for(&mds, LAG, |lag| lag > 10.0);
    wait_for(&mds, "mirror_peer_rpo_missed", |mirrors| mirrors == 1.0);
    wait_for(&mds, "mirror_peer_up", |up| up == 0.0);
    wait_for(&mds, r#"health_check{code="MIRROR_PEER_UNREACHABLE""#, |problems| problems == 1.0);
    wait_for_event(&east, "west", "mirror_peer_unreachable");

    advice::follow(&west, &advice::problem(&west, "API_DOWN", "api."), "ashlar up");
    status_when(&east, "east does not recover", meets_rpo);
    status_when(&west, "west does not recover", meets_rpo);
    wait_for(&mds, LAG, |lag| lag <= 10.0);
    wait_for(&mds, "mirror_peer_rpo_missed", |mirrors| mirrors == 0.0);
    wait_for(&mds, "health_status", |severity| severity == 0.0);
    wait_for_event(&east, "west", "mirror_peer_reachable");
}
