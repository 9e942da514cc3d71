//! What an export offers beside its blocks, and to whom: ids, changes since snapshots, resizing, access lists, TLS.

use crate::nbd_beside_iscsi::{available_volume, cloud};
use crate::support::nbd::{EINVAL, ENOSPC, EPERM, Nbd};
use crate::support::tools::wait_until;
use crate::support::{Cluster, missing, run, run_ok};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const CMD_RESIZE: u16 = 8;
const FLAG_SEND_RESIZE: u16 = 1 << 9;

fn nbdinfo(arguments: &[&str]) -> String {
    run_ok(Command::new("nbdinfo").args(arguments))
}

/// Offsets and lengths of what the context calls dirty.
fn dirty(uri: &str, context: &str) -> Vec<(u64, u64)> {
    let map: Vec<Value> = serde_json::from_str(&nbdinfo(&["--json", &format!("--map={context}"), uri])).expect("JSON");
    let number = |extent: &Value, field: &str| extent[field].as_u64().expect("a number");
    map.iter()
        .filter(|extent| extent["type"] == 1)
        .map(|extent| (number(extent, "offset"), number(extent, "length")))
        .collect()
}

fn resize(nbd: &mut Nbd, size: u64) -> u32 {
    nbd.send(CMD_RESIZE, 0, size, 0, &[]).expect("connected");
    nbd.receive().expect("answered").1
}

#[test]
fn exports_have_ids_tell_their_changes_and_follow_their_policy() {
    if missing("exports_have_ids", &["nbdinfo"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let volume = cluster.volume("v", "64MiB");
    let id = cluster.json(&["volume", "show", "v"])["id"].clone();
    let mut nbd = Nbd::connect(&volume.address, &format!("id:{id}")).expect("served by its id");
    for name in ["id:999", "id:", "id:v", ""] {
        let refusal = Nbd::connect(&volume.address, name).expect_err("no such export").to_string();
        assert!(refusal.contains("0x80000006"), "{refusal}");
    }
    for (block, snapshot) in [(0, "first"), (2, "second")] {
        nbd.write(block * 4096, &[1; 4096]).expect("connected").expect("written");
        cluster.ok(&["snapshot", "create", &format!("v@{snapshot}")]);
    }
    nbd.write(8 * MIB + 1, &[2]).expect("connected").expect("written");
    assert_eq!(dirty(&volume.uri, "ashlar:changed-since:first"), [(8192, 4096), (8 * MIB, 4096)]);
    assert_eq!(dirty(&volume.uri, "qemu:dirty-bitmap:second"), [(8 * MIB, 4096)]);
    cluster.attach(&["v@second"]);
    let second = format!("nbd://{}/id:{id}@second", volume.address);
    assert_eq!(dirty(&second, "qemu:dirty-bitmap:first"), [(8192, 4096)]);
    let first = nbdinfo(&[&cluster.attach(&["v@first"]).uri]);
    assert!(first.contains("changed-since:first") && !first.contains(":second"), "none since a later one: {first}");
    // What a clone stands on is no change.
    cluster.ok(&["volume", "clone", "v@second", "c"]);
    cluster.ok(&["snapshot", "create", "c@new"]);
    assert_eq!(dirty(&cluster.attach(&["c"]).uri, "qemu:dirty-bitmap:new"), []);

    assert_eq!((nbd.flags & FLAG_SEND_RESIZE, resize(&mut nbd, 128 * MIB)), (0, EINVAL));
    let set_resizable = |switch: &str, flag: u16| {
        cluster.ok(&["volume", "access", "v", "--resizable", switch]);
        wait_until("the gateway does not know", Duration::from_secs(60), || {
            let flags = Nbd::connect(&volume.address, "v").expect("served").flags;
            if flags & FLAG_SEND_RESIZE == flag { Ok(()) } else { Err(format!("flags {flags:#x}")) }
        });
    };
    set_resizable("on", FLAG_SEND_RESIZE);
    let mut nbd = Nbd::connect(&volume.address, "v").expect("served");
    assert_eq!(resize(&mut nbd, 128 * MIB), 0);
    nbd.write(128 * MIB - 1, &[3]).expect("connected").expect("written behind the old end");
    assert_eq!(resize(&mut nbd, 64 * MIB), EINVAL, "it only grows");
    set_resizable("off", 0);
    assert_eq!(Nbd::connect(&volume.address, "v").expect("served").size, 128 * MIB);
    assert_eq!(resize(&mut nbd, 256 * MIB), EPERM);

    let user = format!("uid:{}", rustix::process::geteuid().as_raw());
    cluster.ok(&["volume", "access", "v", "--allow", "10.0.0.0/8", "--allow", &user]);
    assert_eq!(
        nbd.receive().expect_err("who is taken off the list is closed").kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    for name in ["v".to_owned(), format!("id:{id}")] {
        let refusal = Nbd::connect(&volume.address, &name).expect_err("not from there").to_string();
        assert!(refusal.contains("0x80000002") && refusal.contains("access list"), "{refusal}");
    }
    let list = nbdinfo(&["--list", &format!("nbd://{}", volume.address)]);
    assert!(list.contains("export=\"c\"") && !list.contains("export=\"v\""), "{list}");
    nbdinfo(&["--size", &volume.unix_uri]);

    cluster.ok(&["volume", "create", "secret", "--size", "8MiB"]);
    let uri = cluster.attach(&["secret", "--allow", &user]).unix_uri;
    let shown = || cluster.json(&["volume", "show", "secret"]);
    let id = shown()["id"].take();
    for is_opened in [false, true] {
        for name in [format!("id:{id}"), format!("id:{id}@none"), format!("id:{id}@")] {
            let refusal = Nbd::connect(&volume.address, &name).expect_err("not from there").to_string();
            assert!(refusal.contains(&name) && !refusal.contains("secret"), "{refusal}");
        }
        Nbd::connect(&volume.address, "secret").expect_err("not from there");
        assert_eq!(shown()["attachments"][0]["active"], is_opened, "only who is let in has it opened");
        nbdinfo(&["--size", &uri]);
    }
}

#[test]
fn a_client_that_stays_connected_gets_the_space_and_the_limits_of_a_volume_that_has_grown() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "8MiB").address, "v").expect("served");
    assert_eq!(nbd.write(8 * MIB, &[1; 512]).expect("connected"), Err(ENOSPC));
    cluster.ok(&["volume", "extend", "v", "--size", "16MiB"]);
    assert_eq!(nbd.write(8 * MIB, &[1; 512]).expect("connected"), Ok(()));
    assert_eq!(nbd.read(16 * MIB, 512).expect("connected"), Err(EINVAL));

    cluster.ok(&["volume", "create", "scaled", "--size", "1GiB"]);
    cluster.ok(&["qos", "set", "scaled", "write_bytes_sec_per_gb=1"]);
    let mut nbd = Nbd::connect(&cluster.attach(&["scaled"]).address, "scaled").expect("served");
    // A debt of more than eight minutes at this size, and of half a second at the next.
    nbd.write(0, &[1; 512]).expect("connected").expect("written");
    cluster.ok(&["volume", "extend", "scaled", "--size", "1TiB"]);
    nbd.write(0, &[2; 512]).expect("answered").expect("written");
}

#[test]
fn with_tls_only_clients_with_a_certificate_are_served_and_only_their_own_volumes() {
    if missing("with_tls", &["nbdinfo", "qemu-io", "python3"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let before = cluster.volume("v", "64MiB");
    let mut plain = Nbd::connect(&before.address, "v").expect("served");
    let up = cluster.up_again(&["--nbd-tls"]);
    let folder = up["nbd_certificates"].as_str().expect("a folder");
    assert!(plain.receive().is_err(), "plain text has ended");
    let refusal = Nbd::connect(&before.address, "v").expect_err("without TLS").to_string();
    assert!(refusal.contains("0x80000005"), "{refusal}");
    nbdinfo(&["--size", &before.unix_uri]);

    let (host, port) = before.address.split_once(':').expect("an address");
    let credentials = format!("tls-creds-x509,id=tls,endpoint=client,dir={folder}");
    let qemu = |export: &str| {
        let image = format!("driver=nbd,host={host},port={port},export={export},tls-creds=tls");
        run(Command::new("qemu-io").args([
            "--object",
            &credentials,
            "--image-opts",
            &image,
            "-c",
            "write -P 7 1 3M",
            "-c",
            "read -P 7 1 3M",
        ]))
    };
    for (name, allowed) in [("mine", "cert:client"), ("theirs", "cert:other")] {
        cluster.ok(&["volume", "create", name, "--size", "64MiB"]);
        let attached = cluster.json(&["volume", "attach", name, "--allow", allowed]);
        assert_eq!(attached["uri"], format!("nbds://{}/{name}?tls-certificates={folder}", before.address));
    }
    let (mine, theirs) = (qemu("mine"), qemu("theirs"));
    assert!(mine.ok, "{mine:?}");
    assert!(theirs.stderr.contains("not on the access list"), "{theirs:?}");
    let info = nbdinfo(&[&format!("nbds://{}/v?tls-certificates={folder}", before.address)]);
    assert!(info.contains("with TLS"), "{info}");
    assert_eq!(
        run_ok(Command::new("python3").args(["-c", include_str!("nbd_tls.py"), host, port, folder])).trim(),
        "as required"
    );
}

#[test]
fn the_volume_api_tells_a_host_that_its_gateway_requires_tls() {
    let (_cluster, admin) = cloud(&["--nbd-tls"]);
    let request = format!("POST /v3/volumes/{}/action", available_volume(&admin));
    let body = json!({"os-initialize_connection": {"connector": {"host": "one"}}});
    // Again, if the gateway was too slow to answer.
    wait_until("it says plain text", Duration::from_secs(60), || {
        let data = admin.expect(0, &request, &body)["connection_info"]["data"].take();
        let is_told = data["tls"] == true && data["uri"].as_str().is_some_and(|uri| uri.starts_with("nbds://"));
        is_told.then_some(()).ok_or(data.to_string())
    });
}
