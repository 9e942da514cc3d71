//! Volumes as iSCSI targets, for libiscsi's tools and QEMU's block driver.

mod defaults;
mod secrets;
mod suite;

use ashlar_test_kit::{Cluster, Daemons, binary, free_port, missing, run, run_ok, skipped, wait_until};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::Duration;

const ME: &str = "iqn.2026-12.example:me";

fn attach(cluster: &Cluster, volume: &str, options: &[&str]) -> Value {
    let mut arguments = vec!["volume", "attach", volume, "--iscsi"];
    arguments.extend(options);
    cluster.json(&arguments)
}

fn uri(attached: &Value) -> String {
    attached["uri"].as_str().expect("a URI").to_owned()
}

/// Whether an initiator that calls himself `name` gets an answer.
fn can_log_in(name: &str, uri: &str) -> bool {
    run(Command::new("timeout").args(["10", "iscsi-inq", "-i", name, uri])).ok
}

#[test]
fn what_came_in_over_iscsi_goes_out_over_nbd() {
    let test = "what_came_in_over_iscsi_goes_out_over_nbd";
    if missing(test, &["qemu-img", "iscsi-inq"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "64MiB"]);
    let target = attach(&cluster, "v", &[]);
    let info = run(Command::new("qemu-img").args(["info", "-f", "raw", &uri(&target)]));
    if info.stderr.contains("Unknown protocol") || info.stderr.contains("Unable to load") {
        return skipped(test, "this QEMU has no iSCSI block driver");
    }
    let image = cluster.dir().join("image");
    let contents: Vec<u8> = (0..64u32 << 18).flat_map(|word| (word / 1000 * 77).to_le_bytes()).collect();
    std::fs::write(&image, &contents).expect("room");
    run_ok(Command::new("qemu-img").args(["convert", "-n", "-f", "raw", "-O", "raw"]).arg(&image).arg(uri(&target)));
    cluster.ok(&["volume", "detach", "v"]);
    wait_until("the session ends", Duration::from_secs(10), || match can_log_in(ME, &uri(&target)) {
        false => Ok(()),
        true => Err("the target is still there".to_owned()),
    });
    let out = cluster.dir().join("out");
    let export = cluster.attach(&["v"]);
    run_ok(Command::new("qemu-img").args(["convert", "-f", "raw", "-O", "raw", &export.uri]).arg(&out));
    assert!(std::fs::read(&out).expect("written") == contents, "the volume is the image");
}

#[test]
fn only_who_is_named_and_proves_it_logs_in() {
    if missing("only_who_is_named_and_proves_it_logs_in", &["iscsi-inq", "iscsi-ls"]) {
        return;
    }
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let target = attach(&cluster, "v", &["--initiator", ME, "--chap", "me", "--chap-mutual", "it"]);
    let uri = uri(&target);
    let secret = target["chap_secret"].as_str().expect("a secret");
    assert!(can_log_in(ME, &uri));
    let proof = target["chap_mutual_secret"].as_str().expect("another secret");
    assert!(can_log_in(ME, &format!("{uri}?target_user=it&target_password={proof}")));
    assert!(!can_log_in(ME, &format!("{uri}?target_user=it&target_password={secret}")), "the target proves nothing so");
    assert!(!can_log_in("iqn.2026-12.example:other", &uri), "another initiator");
    assert!(!can_log_in(ME, &uri.replace(secret, "not-the-secret")), "a wrong secret");
    let portal = format!("iscsi://{}", target["portal"].as_str().expect("a portal"));
    let seen_by = |name| run_ok(Command::new("iscsi-ls").args(["-i", name, &portal]));
    let name = target["target"].as_str().expect("a name");
    assert!(seen_by(ME).contains(name) && !seen_by("iqn.2026-12.example:other").contains(name));
    let listed = cluster.json(&["iscsi", "targets"]);
    assert_eq!((&listed[0]["volume"], &listed[0]["initiators"][0]["chap_user"]), (&"v".into(), &"me".into()));
    assert!(!listed.to_string().contains(secret));
    cluster.refuses(&["volume", "attach", "v", "--iscsi"], "is attached to gateway.1");
}

#[test]
fn gateways_are_paths_to_a_volume_and_one_without_iscsi_is_no_portal() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mds = cluster.up_again(&[])["mds"][0].as_str().expect("an address").to_owned();
    let path = cluster.dir().join("other.toml");
    let start = |iscsi: &str| {
        let (port, socket) = (free_port(), cluster.dir().join("other.sock"));
        let config = format!(
            "name = \"other\"\nmds = [\"{mds}\"]\nnbd_listen = \"127.0.0.1:{port}\"\nnbd_socket = \"{}\"\n{iscsi}",
            socket.display()
        );
        std::fs::write(&path, config).expect("ours");
        let mut daemons = Daemons::default();
        let mut command = Command::new(binary());
        daemons.start("gateway", command.arg("gateway").arg("--config").arg(&path).stderr(Stdio::null()));
        daemons
    };
    let attach_to = |volume: &str, gateway: &str| {
        cluster.run(&["volume", "attach", volume, "--iscsi", "--initiator", ME, "--shared", "--gateway", gateway])
    };
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.ok(&["volume", "create", "w", "--size", "8MiB"]);
    let with_iscsi = start(&format!("[iscsi]\nlisten = \"127.0.0.1:{}\"\n", free_port()));
    let patience = Duration::from_secs(30);
    wait_until("the other gateway is a portal", patience, || {
        let attached = attach_to("w", "other");
        attached.ok.then_some(()).ok_or(attached.stderr)
    });
    assert!(attach_to("v", "gateway.1").ok);
    let gateways = || cluster.json(&["iscsi", "targets"])[0]["gateways"].clone();
    assert!(attach_to("v", "other").ok);
    assert_eq!(gateways(), serde_json::json!(["gateway.1", "other"]), "it stays where it is, and has another path");
    cluster.ok(&["volume", "detach", "v", "--gateway", "gateway.1"]);
    assert_eq!(gateways(), serde_json::json!(["other"]), "the other one has got it");

    drop(with_iscsi);
    cluster.ok(&["volume", "detach", "w"]);
    let _without = start("");
    wait_until("it is no portal any more", patience, || {
        let attached = attach_to("w", "other");
        if attached.ok {
            cluster.ok(&["volume", "detach", "w", "--gateway", "other"]);
            return Err("it still is".into());
        }
        attached.stderr.contains("does not serve iSCSI").then_some(()).ok_or(attached.stderr)
    });
}
