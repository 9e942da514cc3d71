//! Who can use a target or a subsystem when the operator has not said so.

use super::{ME, attach, can_log_in, uri};
use crate::gateways::attach_to_both;
use crate::levels::stored_at;
use crate::support::advice::{follow, problem};
use ashlar_memory_disk::nvme::Controller;
use ashlar_test_kit::{Cluster, missing, run_ok, text};
use ashlar_types::Level;
use serde_json::{Value, json};
use std::process::Command;

const STRANGER: &str = "iqn.2026-12.example:stranger";

fn cluster(gateways: &str) -> Cluster {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", gateways]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster
}

/// Whether a host without a secret discovers the target, and whether it can log in.
fn strangers_access(attached: &Value) -> [bool; 2] {
    let (portal, target) = (format!("iscsi://{}", text(&attached["portal"])), text(&attached["target"]));
    let listed = run_ok(Command::new("iscsi-ls").args(["-i", STRANGER, &portal]));
    [listed.contains(target), can_log_in(STRANGER, &format!("{portal}/{target}/0"))]
}

#[test]
fn a_target_needs_the_printed_secret_unless_it_is_opened() {
    if missing("a_target_needs_the_printed_secret_unless_it_is_opened", &["iscsi-inq", "iscsi-ls"]) {
        return;
    }
    let cluster = cluster("1");
    let first = attach(&cluster, "v", &[]);
    assert!(can_log_in(ME, &uri(&first)));
    assert_eq!(strangers_access(&first), [true, false]);
    let password = format!("node.session.auth.password -v {}", text(&first["chap_secret"]));
    assert!(first["commands"].to_string().contains(&password), "{first}");

    let taken = attach(&cluster, "v", &["--force"]);
    assert_eq!([&taken, &first].map(|attached| can_log_in(ME, &uri(attached))), [true, false]);
    assert_eq!(strangers_access(&attach(&cluster, "v", &["--force", "--chap", "me"])), [true, false]);
    assert_eq!(strangers_access(&attach(&cluster, "v", &["--force", "--open"])), [true, true]);

    let guest = attach(&cluster, "v", &["--force", "--libvirt"]);
    let name = text(&guest["initiators"][0]);
    assert!(text(&guest["libvirt_xml"]).contains(&format!("<iqn name='{name}'/>")), "{guest}");
    assert!(can_log_in(name, &uri(&guest)));
    assert_eq!(strangers_access(&guest), [false, false]);
    assert_ne!(attach(&cluster, "v", &["--force", "--libvirt"])["initiators"], guest["initiators"]);
    cluster.refuses(&["volume", "attach", "v", "--iscsi", "--open", "--chap", "me"], "--open");
}

#[test]
fn a_repeated_command_without_options_opens_nothing_and_keeps_the_secret() {
    let cluster = cluster("2");
    attach_to_both(&cluster);
    cluster.ok(&["volume", "detach", "v"]);
    let first = attach(&cluster, "v", &["--shared"]);
    for options in [&["--shared"][..], &["--shared", "--gateway", "gateway.2"]] {
        assert_eq!(text(&attach(&cluster, "v", options)["chap_secret"]), first["chap_secret"]);
    }

    cluster.ok(&["volume", "detach", "v"]);
    let named = attach(&cluster, "v", &["--shared", "--initiator", ME, "--chap", "me"]);
    assert_eq!(text(&attach(&cluster, "v", &["--shared", "--initiator", ME])["chap_secret"]), named["chap_secret"]);
    attach(&cluster, "v", &["--shared", "--gateway", "gateway.2"]);
    assert_eq!(cluster.json(&["iscsi", "targets"])[0]["initiators"], json!([{"name": ME, "chap_user": "me"}]));
}

#[test]
fn a_subsystem_needs_the_printed_secret_unless_it_is_opened() {
    let cluster = cluster("1");
    let attach = |options: &[&str]| cluster.json(&[&["volume", "attach", "v", "--nvme", "--force"], options].concat());
    let admits_stranger = |attached: &Value| {
        let (portal, nqn) = (text(&attached["portals"][0]), text(&attached["nqn"]));
        Controller::connect(portal, nqn, "nqn.2026-12.example:stranger", true).is_ok()
    };
    assert!(admits_stranger(&attach(&["--open"])));
    let closed = attach(&[]);
    assert!(text(&closed["commands"][0]).contains(&format!("--dhchap-secret {}", text(&closed["dhchap_secret"]))));
    assert!(!admits_stranger(&closed));
}

#[test]
fn what_was_open_at_level_7_stays_until_the_advice_of_health_closes_it() {
    if missing("what_was_open_at_level_7_stays_until_the_advice_of_health_closes_it", &["iscsi-inq", "iscsi-ls"]) {
        return;
    }
    let cluster = &stored_at(Level::SEVEN);
    cluster.ok(&["up", "--osds", "1", "--osd-size", "256MiB", "--tls"]);
    let create_and_attach = |volume: &str, options: &str| {
        cluster.ok(&["volume", "create", volume, "--size", "8MiB"]);
        cluster.json_line(&format!("volume attach {volume} {options}"))
    };
    let old = [
        ("alone", "--iscsi --read-only"),
        ("shared", "--iscsi --shared"),
        ("fast", "--nvme"),
        ("both", "--nvme --shared"),
        ("plain", "--nbd"),
    ];
    let attached = old.map(|(volume, options)| create_and_attach(volume, options));
    create_and_attach("named", &format!("--iscsi --initiator {ME}"));
    cluster.ok(&["upgrade", "finish"]);
    create_and_attach("meant", "--iscsi --open");
    create_and_attach("new", "--nbd");

    let problems = old.map(|(volume, _)| problem(cluster, "ATTACHMENT_OPEN", volume));
    assert_eq!([0, 1].map(|nth| strangers_access(&attached[nth])), [[true, true]; 2]);
    for problem in &problems {
        follow(cluster, problem, "volume");
    }
    assert_eq!([0, 1].map(|nth| strangers_access(&attached[nth])[1]), [false; 2]);
    assert_eq!(cluster.json(&["volume", "show", "alone"])["attachments"][0]["read_only"], true);
    let report = cluster.run(&["health"]).stdout;
    assert!(!report.contains("ATTACHMENT_OPEN"), "{report}");
}
