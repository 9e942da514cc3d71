//! The commands that manage NVMe/TCP subsystems.

use ashlar_test_kit::{Cluster, reserve_usual_ports, run, text};
use ashlar_types::nvme::{Key, KeyKind};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const ONE: &str = "nqn.2026-12.example:One";
const TWO: &str = "nqn.2026-12.example:two";

fn cluster(gateways: &str) -> Cluster {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", gateways]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster
}

fn attach<'a>(options: &[&'a str]) -> Vec<&'a str> {
    [&["volume", "attach", "v", "--nvme"], options].concat()
}

#[test]
fn a_shell_runs_one_connect_command_for_each_path() {
    let cluster = cluster("2");
    let host = "nqn.2026-12.example:it's;$HOME";
    let options = ["--host-nqn", host, "--dhchap-mutual", "--tls", "--shared", "--gateway"];
    let at = |gateway| attach(&[&options[..], &[gateway]].concat());
    let first = cluster.json(&at("gateway.1"));
    let printed = cluster.ok(&at("gateway.2"));
    assert!(printed.trim_end().ends_with(&format!("/dev/disk/by-id/nvme-uuid.{}", text(&first["uuid"]))), "{printed}");

    let [nqn, secret, controller, tls] =
        ["nqn", "dhchap_secret", "dhchap_ctrl_secret", "tls_key"].map(|key| text(&first[key]));
    assert_ne!(secret, controller);
    let up = cluster.up_again(&[]);
    let expected = [0, 1].map(|path| {
        let (address, port) = text(&up["gateways"][path]["nvme_address"]).split_once(':').unwrap();
        format!(
            "connect --transport tcp --traddr {address} --trsvcid {port} --nqn {nqn} --hostnqn {host} --dhchap-secret \
             {secret} --dhchap-ctrl-secret {controller} --tls --tls-key {tls} --reconnect-delay 1 --ctrl-loss-tmo -1\n"
        )
    });
    let ran = run(Command::new("sh").args(["-c", &format!("nvme() {{ echo \"$@\"; }}\n{printed}")]));
    assert_eq!((ran.ok, ran.stdout), (true, expected.concat()));
    let hosts = json!([{"nqn": host, "dhchap": true, "dhchap_mutual": true, "tls": true}]);
    assert_eq!(cluster.json(&["nvme", "subsystems"])[0]["hosts"], hosts);
}

#[test]
fn a_list_of_nqns_is_several_hosts() {
    let (cluster, both) = (cluster("1"), format!(" {ONE}, {TWO}\n"));
    cluster.refuses(&attach(&["--host-nqn", &both]), "add --shared");
    let attached = cluster.json(&attach(&["--shared", "--dhchap", "--host-nqn", &both]));
    assert_eq!(attached["hosts"], json!([ONE, TWO]));
    let (first, second) = (&attached["connections"][0], &attached["connections"][1]);
    assert!(first["host_nqn"] == ONE && second["host_nqn"] == TWO, "{attached}");
    assert_ne!(first["dhchap_secret"], second["dhchap_secret"]);
    cluster.ok(&["volume", "detach", "v", "--host-nqn", &both]);
    assert_eq!(cluster.json(&["nvme", "subsystems"]), json!([]));
}

#[test]
fn hosts_are_detached_one_by_one() {
    let cluster = cluster("1");
    cluster.ok(&attach(&["--shared", "--host-nqn", ONE]));
    assert_eq!(cluster.json(&attach(&["--shared", "--host-nqn", TWO]))["hosts"], json!([ONE, TWO]));
    cluster.refuses(&["volume", "attach", "v", "--shared"], "for certain initiators only");
    cluster.refuses(&["volume", "detach", "v", "--host-nqn", &ONE.to_lowercase()], "not attached for");
    cluster.ok(&["volume", "detach", "v", "--host-nqn", ONE]);
    let listed = cluster.ok(&["nvme", "subsystems"]);
    assert!(listed.contains(TWO) && !listed.contains(ONE), "{listed}");
    cluster.ok(&["volume", "detach", "v", "--host-nqn", TWO]);
    assert_eq!([["nvme", "subsystems"], ["client", "list"]].map(|list| cluster.json(&list)), [json!([]), json!([])]);
}

#[test]
fn a_volume_changes_its_protocol_only_by_a_takeover() {
    let cluster = cluster("1");
    let counts =
        || [["iscsi", "targets"], ["nvme", "subsystems"]].map(|list| cluster.json(&list).as_array().unwrap().len());
    cluster.ok(&attach(&["--shared"]));
    cluster.refuses(&["volume", "attach", "v", "--iscsi", "--shared"], "attached over NVMe/TCP");
    assert_eq!(counts(), [0, 1]);
    cluster.ok(&["volume", "attach", "v", "--iscsi", "--force"]);
    cluster.refuses(&attach(&[]), "attached over iSCSI");
    assert_eq!(counts(), [1, 0]);
    cluster.ok(&attach(&["--force"]));
    assert_eq!(counts(), [0, 1]);
    assert_eq!(cluster.json(&["nvme", "reservations", "v"]), json!([]));

    cluster.refuses(&["nvme", "reservations", "unknown"], "unknown");
    cluster.refuses(&["volume", "attach", "v@s", "--nvme"], "cannot attach snapshot");
    cluster.refuses(&attach(&["--force", "--gateway", "other"]), "no [nvme] section");
}

#[test]
fn a_key_file_is_read_as_editors_save_it_and_mistakes_are_named() {
    let cluster = cluster("1");
    let path = cluster.dir().join("keys");
    let command = attach(&["--host-nqn", ONE, "--dhchap", "--tls", "--nvme-key-file", path.to_str().unwrap()]);
    let [host, controller] = [1, 2].map(|byte| Key::new(KeyKind::DhChap, [byte; 32]).text());
    let tls = Key::new(KeyKind::Tls, [3; 32]).text();
    cluster.refuses(&command, "cannot read");
    cluster.refuses(&attach(&["--tls", "--host-nqn", &format!("{ONE:x<135}")]), "at most 134 bytes");
    for (content, reason) in [
        ("\n".to_owned(), "is empty"),
        (format!("{host}\npassword"), "line 2"),
        (format!("{host}\n{host}"), "must differ"),
        (format!("{host}\n{controller}"), "--dhchap-mutual"),
        (format!("{tls}\n{tls}"), "at most"),
        (Key { kind: KeyKind::Tls, hash: 2, bytes: vec![4; 48] }.text(), "SHA-256"),
    ] {
        std::fs::write(&path, content).unwrap();
        cluster.refuses(&command, reason);
    }
    std::fs::write(&path, format!("\u{feff}{tls}\r\n{host} \r\n\r\n")).unwrap();
    let attached = cluster.json(&command);
    assert_eq!([text(&attached["dhchap_secret"]), text(&attached["tls_key"])], [&host, &tls]);
}

#[test]
fn up_replaces_a_port_that_another_program_has_taken() {
    reserve_usual_ports();
    let cluster = cluster("1");
    let old = cluster.json(&attach(&[]))["portals"][0].take();
    cluster.ok(&["down"]);
    let _taken = std::net::TcpListener::bind(text(&old)).unwrap();
    let new = cluster.up_again(&[])["nvme_address"].take();
    assert_ne!(new, old);
    cluster.wait_for("the subsystem has its old portal", Duration::from_secs(30), &["nvme", "subsystems"], |listed| {
        listed[0]["portals"][0] == new
    });
}
