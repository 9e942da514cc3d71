//! What an export offers beside its blocks, and to whom: ids, changes since snapshots, resizing, access lists, TLS.

use crate::attach_list::listed;
use crate::nbd_beside_iscsi::{available_volume, cloud};
use crate::nbd_protocol::reconfigure;
use crate::support::receivers::pem;
use ashlar_test_kit::nbd::{EINVAL, ENOSPC, EPERM};
use ashlar_test_kit::{Cluster, Export, MIB, Nbd, freeze, missing, run, run_ok, signal, wait_until};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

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
fn open_exports_tell_their_changes_after_a_migration() {
    if missing("open_exports_tell_their_changes_after_a_migration", &["nbdinfo"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let volume = cluster.volume("v", "64MiB");
    let mut nbd = Nbd::open(&volume.address, "v");
    for (block, snapshot) in [(0, "first"), (2, "second")] {
        nbd.must_write(block * 4096, &[1; 4096]);
        cluster.ok(&["snapshot", "create", &format!("v@{snapshot}")]);
    }
    nbd.must_write(8 * MIB, &[2]);
    let second = cluster.attach(&["v@second"]);
    let _keeps_it_open = Nbd::open(&second.address, "v@second");
    cluster.ok(&["pool", "create", "other", "--replicas", "1"]);
    cluster.ok(&["volume", "migrate", "v", "--pool", "other"]);
    assert_eq!(dirty(&volume.uri, "qemu:dirty-bitmap:first"), [(8192, 4096), (8 * MIB, 4096)]);
    assert_eq!(dirty(&second.uri, "qemu:dirty-bitmap:first"), [(8192, 4096)]);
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
        nbd.must_write(block * 4096, &[1; 4096]);
        cluster.ok(&["snapshot", "create", &format!("v@{snapshot}")]);
    }
    nbd.must_write(8 * MIB + 1, &[2]);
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
            let flags = Nbd::open(&volume.address, "v").flags;
            if flags & FLAG_SEND_RESIZE == flag { Ok(()) } else { Err(format!("flags {flags:#x}")) }
        });
    };
    set_resizable("on", FLAG_SEND_RESIZE);
    let mut nbd = Nbd::open(&volume.address, "v");
    assert_eq!(resize(&mut nbd, 128 * MIB), 0);
    nbd.write(128 * MIB - 1, &[3]).expect("connected").expect("written behind the old end");
    assert_eq!(resize(&mut nbd, 64 * MIB), EINVAL, "it only grows");
    set_resizable("off", 0);
    assert_eq!(Nbd::open(&volume.address, "v").size, 128 * MIB);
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
fn who_is_not_on_the_access_list_does_not_keep_a_volume_open() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("v", "8MiB").address;
    let mut nbd = Nbd::open(&address, "v");
    cluster.ok(&["volume", "access", "v", "--allow", "10.0.0.0/8"]);
    nbd.receive().expect_err("closed, so the gateway knows the list");
    wait_until("the volume is not closed", Duration::from_secs(60), || {
        let refusal = Nbd::connect(&address, "v").expect_err("not from there").to_string();
        cluster.logs().lines().any(|line| line.ends_with("closed volume=v")).then_some(()).ok_or(refusal)
    });
}

#[test]
fn a_stall_of_the_metadata_service_lets_no_stranger_open_a_volume() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let address = cluster.attach(&["v", "--allow", "10.0.0.0/8"]).address;
    let mds = cluster.pid("mds.1").expect("it runs");
    freeze(mds);
    let stranger = std::thread::spawn(move || Nbd::connect(&address, "v").is_err());
    std::thread::sleep(Duration::from_secs(4));
    signal(mds, rustix::process::Signal::CONT);
    assert!(stranger.join().expect("it does not panic"));
    assert_eq!(cluster.json(&["volume", "show", "v"])["attachments"][0]["active"], false);
}

#[test]
fn a_client_that_stays_connected_gets_the_space_and_the_limits_of_a_volume_that_has_grown() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mut nbd = cluster.volume("v", "8MiB").connect();
    assert_eq!(nbd.write(8 * MIB, &[1; 512]).expect("connected"), Err(ENOSPC));
    cluster.ok(&["volume", "extend", "v", "--size", "16MiB"]);
    assert_eq!(nbd.write(8 * MIB, &[1; 512]).expect("connected"), Ok(()));
    assert_eq!(nbd.read(16 * MIB, 512).expect("connected"), Err(EINVAL));
    cluster.ok(&["volume", "set", "v", "--size", "4MiB", "--shrink", "--force"]);
    cluster.ok(&["volume", "extend", "v", "--size", "12MiB"]);
    assert_eq!(nbd.write(8 * MIB, &[1; 512]).expect("connected"), Ok(()));
    cluster.ok(&["volume", "encrypt", "v"]);
    let (shown, address) = (cluster.json(&["volume", "show", "v"]), cluster.volume("other", "1MiB").address);
    for id in [&shown["id"], &shown["first_id"]] {
        let mut by_id = Nbd::connect(&address, &format!("id:{id}")).expect("served by both ids");
        assert_eq!(by_id.read(8 * MIB, 512).expect("connected"), Ok(vec![1; 512]));
    }

    cluster.ok(&["volume", "create", "scaled", "--size", "1GiB"]);
    cluster.ok(&["qos", "set", "scaled", "write_bytes_sec_per_gb=1"]);
    let mut nbd = cluster.open("scaled");
    // A debt of more than eight minutes at this size, and of half a second at the next.
    nbd.must_write(0, &[1; 512]);
    cluster.ok(&["volume", "extend", "scaled", "--size", "1TiB"]);
    nbd.must_write(0, &[2; 512]);
}

#[test]
fn with_tls_only_clients_with_a_certificate_are_served_and_only_their_own_volumes() {
    if missing("with_tls", &["nbdinfo", "qemu-io", "python3"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let before = cluster.volume("v", "64MiB");
    let mut plain = Nbd::open(&before.address, "v");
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
    other_listeners_ask_for_what_they_are_configured_to(&cluster, &before, folder);
}

/// Another CA, and two clients of it.
fn make_certificates(folder: &str) {
    let write = |name: String, label: &str, der: &[u8]| {
        std::fs::write(format!("{folder}/{name}.pem"), pem(label, der)).expect("ours");
    };
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "another CA");
    write("another-ca".to_owned(), "CERTIFICATE", params.self_signed(&key).expect("signed").der());
    let issuer = Issuer::new(params, key);
    for (name, last_year) in [("valid", 4000), ("expired", 2001)] {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.not_after = date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        write(format!("{name}-cert"), "CERTIFICATE", params.signed_by(&key, &issuer).expect("signed").der());
        write(format!("{name}-key"), "PRIVATE KEY", key.serialized_der());
    }
}

fn other_listeners_ask_for_what_they_are_configured_to(cluster: &Cluster, export: &Export, folder: &str) {
    let socket = cluster.path("gateway/nbd.sock");
    let outcome = |address: &str, certificate: Option<&str>| {
        let own = certificate.iter().flat_map(|name| ["cert", "key"].map(|kind| format!("{folder}/{name}-{kind}.pem")));
        let mut client = Command::new("python3");
        client.args(["-c", include_str!("nbd_tls_client.py"), address, &format!("{folder}/ca-cert.pem")]).args(own);
        let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
        let said = BufReader::new(client.stdout.take().expect("piped")).lines().next().expect("a line").expect("text");
        if said == "served" {
            let is_it = |one: &Value| {
                let peer = one["peer"].as_str().unwrap_or_default();
                one["tls"] == true
                    && peer.starts_with("user") == (address == socket)
                    && peer.contains("valid") == certificate.is_some()
            };
            listed(cluster, "v", |v| v["clients"].as_array().is_some_and(|clients| clients.iter().any(is_it)));
        }
        assert!(client.wait().expect("our own child").success());
        said
    };
    make_certificates(folder);
    reconfigure(cluster, |config| {
        config["nbd_tls"]["client_authority"] = format!("{folder}/another-ca.pem").into();
        config["nbd_tls"].as_table_mut().expect("a table").insert("unix".into(), true.into());
    });
    for (certificate, expected) in
        [(Some("valid"), "served"), (Some("expired"), "no TLS"), (Some("client"), "no TLS"), (None, "no TLS")]
    {
        assert_eq!(outcome(&export.address, certificate), expected, "{certificate:?}");
    }
    assert_eq!([Some("valid"), None].map(|certificate| outcome(&socket, certificate)), ["served", "no TLS"]);
    assert!(!run(Command::new("nbdinfo").args(["--size", &export.unix_uri])).ok, "plain text on the socket");

    reconfigure(cluster, |config| drop(config["nbd_tls"].as_table_mut().expect("a table").remove("client_authority")));
    assert_eq!(outcome(&export.address, None), "served");
    cluster.ok(&["volume", "access", "v", "--allow", "cert:valid"]);
    assert_eq!(outcome(&export.address, Some("valid")), "refused", "a name that nobody has verified");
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
