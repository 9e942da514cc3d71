//! A witness's disk has no secret that opens a volume, and volumes stay usable despite that.

use crate::hosts::ca::wait_for_phase;
use crate::hosts::{Host, PATIENCE, runtime};
use ashlar_mds::backup::ClusterState;
use ashlar_test_kit::{Nbd, free_address, says, wait_until};
use ashlar_types::VolumeId;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::records::{Record, RecordsChange};
use ashlar_volume_api::core::identity::provider::Provider;
use ashlar_volume_api::core::identity::totp::Factor;
use ashlar_volume_api::core::state::key;
use ashlar_wire_control::{ControlClient, records};
use serde_json::Value;
use std::path::Path;
use std::time::Instant;

const TOKEN_KEY: &str = "identity-key/1";
const MIRROR_KEY: &str = "mirror-peering/key";

fn ask(host: &Host, role: &str, node: &str, request: ControlRequest) -> Result<ControlReply, String> {
    runtime().block_on(async {
        let client = ControlClient::with_credentials([node.to_owned()], Some(host.credentials(role)));
        client.expect("an address").request(request).await.map_err(|error| error.to_string())
    })
}

fn read(host: &Host, node: &str, prefix: &str) -> Vec<Record> {
    runtime().block_on(async {
        let client = ControlClient::with_credentials([node.to_owned()], Some(host.credentials("admin")));
        records::list(&client.expect("an address"), prefix).await.expect("listed").1
    })
}

fn keys_of(reply: Result<ControlReply, impl std::fmt::Debug>) -> [Secret; 3] {
    match reply {
        Ok(ControlReply::CapabilityKeys(KeyRing { previous, current, next, .. })) => [previous, current, next],
        other => panic!("{other:?}"),
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn all_files(path: &Path) -> Vec<u8> {
    match path.read_dir() {
        Ok(entries) => entries.flatten().flat_map(|entry| all_files(&entry.path())).collect(),
        Err(_) if path.ends_with(ashlar_host_space::RESERVE_NAME) => Vec::new(),
        Err(_) => std::fs::read(path).unwrap_or_default(),
    }
}

/// Starts the host's OSD and gateway, and returns the NBD address.
fn serve(host: &mut Host, osd: &str) -> String {
    host.create_osd();
    host.start(osd);
    let (nbd, path) = (free_address(), host.path("gateway.toml"));
    host.edit("gateway", "127.0.0.1:10809", &nbd);
    let config = std::fs::read_to_string(&path).expect("written");
    std::fs::write(path, format!("{config}\n[iscsi]\nlisten = \"{}\"\n", free_address())).expect("ours");
    host.start("gateway");
    host.wait_for_log("gateway", "serving");
    nbd
}

/// Attaches a new volume with a path on each host, and returns its CHAP secret.
fn attach_with_chap(host: &Host, volume: &str) -> String {
    let (secret, file) = (format!("the-secret-of-{volume}"), format!("{}/chap", host.dir()));
    std::fs::write(&file, &secret).expect("ours");
    host.cli.ok_line(&format!("volume create {volume} --size 8MiB"));
    for gateway in ["h1", "h2"] {
        let chap = format!("--chap me --chap-secret-file {file}");
        host.cli.ok_line(&format!("volume attach {volume} --iscsi --shared --gateway {gateway} {chap}"));
    }
    secret
}

fn round(disk: &mut Nbd, number: u8) {
    assert_eq!(disk.read(0, 4096).expect("answered"), Ok(vec![number - 1; 4096]));
    disk.must_write(0, &[number; 4096]);
}

fn connect(address: &str) -> Nbd {
    Nbd::open(address, "v")
}

/// Waits until health has this cause, or until it has no problem with the sealing key.
fn wait_for_trouble(host: &Host, cause: Option<&str>) {
    wait_until("health reports something else", PATIENCE, || {
        let ran = host.cli.run(&["health", "--json"]);
        let health: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.stderr)?;
        let found =
            health["problems"].as_array().expect("a list").iter().find(|it| it["code"] == "SEALING_KEY_FAILING");
        match (found, cause) {
            (None, None) => Ok(()),
            (Some(found), Some(cause)) if found["what"].to_string().contains(cause) => Ok(()),
            _ => Err(ran.stdout),
        }
    });
}

#[test]
fn a_witness_that_joins_a_running_cluster_stores_no_usable_secret() {
    let ((mut h1, first), second, mut witness) = (Host::first(), free_address(), Host::new());
    let mut h2 = h1.invite("h2", "mds,admin,osd,gateway");
    h2.cli.ok_line(&format!("mds add 2 {second}"));
    h2.start("mds");
    serve(&mut h1, "osd-1");
    let nbd = serve(&mut h2, "osd-2");
    h1.wait_for(2, "osd", "up");
    h1.cli.ok_line("pool create default --stretch");
    h1.cli.ok_line("volume create v --size 8MiB");
    h1.cli.ok_line("volume attach v --gateway h2");
    let mut disk = connect(&nbd);
    round(&mut disk, 1);
    let mut secrets = vec![attach_with_chap(&h1, "before")];
    let (factor, provider) = (key::<Factor>("1"), key::<Provider>("oidc"));
    for key in [TOKEN_KEY, MIRROR_KEY, "trust-notify/target/ops", &factor, &provider] {
        let secret = format!("the-secret-of-{key}");
        let put = records::put(key, None, &secret).expect("a valid key");
        ask(&h1, "admin", &first, ControlRequest::RecordsChange(Box::new(put))).expect("stored");
        secrets.push(secret);
    }
    assert!(read(&h1, &first, "trust-sealing").is_empty() && !h1.path("credentials/master-keys").exists());
    let unsealed = all_files(&h1.path("mds"));
    assert!(secrets.iter().all(|secret| contains(&unsealed, secret.as_bytes())), "the search finds what is there");

    let token = h1.cli.ok_line("host add w --witness");
    witness.cli.ok_line(&format!(
        "join {} --witness --address {} --dir {}",
        token.trim(),
        free_address(),
        witness.dir()
    ));
    witness.start("mds");
    h1.wait_for(3, "mds", "votes");
    secrets.push(attach_with_chap(&h1, "after"));
    for number in 2..=4 {
        h1.cli.ok_line("data-path rotate-key");
        round(&mut disk, number);
    }
    for request in [
        ControlRequest::CapabilityKeys,
        ControlRequest::RecordsOf { prefix: TARGETS.into(), after: None },
        ControlRequest::RecordsOf { prefix: TOKEN_KEY.into(), after: None },
        ControlRequest::SessionGrant { name: "v".parse().expect("a name"), session: ashlar_types::SessionId(1) },
        EncryptionRequest::VolumeKey { volume: VolumeId(1) }.into(),
    ] {
        says(&ask(&witness, "mds", &first, request).expect_err("denied"), "is not allowed");
    }

    // The rule for a path switch compares the new target with the sealed one.
    let record = read(&h1, &first, TARGETS).remove(0);
    let target: IscsiTarget = serde_json::from_slice(&record.value).expect("opened");
    let put = records::put(record.key.as_str(), Some(record.revision), &target.moved_to("h2")).expect("a valid key");
    let moved = ControlRequest::MoveAttachment { name: target.volume_name.into(), from: "h1".into(), to: "h2".into() };
    let switch = RecordsChange { command: Some(moved), ..put };
    ask(&h2, "gateway", &first, ControlRequest::RecordsChange(Box::new(switch))).expect("allowed");

    // Under a new CA, a node without its key file can get the key only from another node.
    let used = keys_of(ask(&h2, "osd", &first, ControlRequest::CapabilityKeys));
    h1.cli.ok_line("ca replace");
    let key_file = h2.path("credentials/master-keys");
    h2.daemons.kill("mds");
    std::fs::remove_file(&key_file).expect("saved by the node");
    h2.start("mds");
    wait_until("the key is back", PATIENCE, || key_file.exists().then_some(()).ok_or_else(String::new));

    // The witness has to lead while the only other node is in a site that is behind.
    h2.daemons.kill("osd-2");
    round(&mut disk, 5);
    h1.daemons.kill("osd-1");
    h1.wait_for(0, "osd", "up");
    h1.daemons.kill("mds");
    let witness_leads = |host: &Host| host.cli.json(&["mds", "list"])[2]["leads"] == true;
    wait_until("the witness leads", PATIENCE, || witness_leads(&h2).then_some(()).ok_or_else(String::new));
    assert_eq!(keys_of(ask(&h2, "osd", &second, ControlRequest::CapabilityKeys)), used);
    let opened: Vec<u8> = read(&h2, &second, "").iter().flat_map(|record| record.value.to_vec()).collect();
    assert!(secrets.iter().all(|secret| contains(&opened, secret.as_bytes())));
    assert!(witness_leads(&h2));
    h1.start("osd-1");
    h2.start("osd-2");
    round(&mut disk, 6);

    witness.daemons.kill("mds");
    // The write-ahead log has all that the witness ever stored, until the database is opened again.
    let mut files = all_files(witness.cli.dir());
    witness.cli.ok_line(&format!("mds backup {0}/state --config {0}/mds.toml", witness.dir()));
    let state = ClusterState::decode(&std::fs::read(witness.path("state")).expect("written")).expect("a backup");
    let stored = keys_of(state.query(&ControlRequest::CapabilityKeys).expect("a query"));
    assert!(used.iter().all(|key| !stored.contains(key)));
    assert!(contains(&files, TOKEN_KEY.as_bytes()), "the search finds what is there");
    files.extend(state.encode());
    assert_eq!(secrets.iter().find(|secret| contains(&files, secret.as_bytes())), None);
    assert!(!witness.path("credentials/master-keys").exists());
}

#[test]
fn volumes_open_after_the_sealing_key_is_lost_and_targets_stay_closed_until_it_is_found() {
    let (mut host, node) = Host::first();
    let nbd = serve(&mut host, "osd-1");
    host.wait_for(1, "osd", "up");
    host.cli.ok_line("pool create default --replicas 1");
    host.cli.ok_line("host add w --witness");
    host.cli.wait_for("the stored keys have expired", PATIENCE, &["data-path", "status"], |status| {
        status["key"].as_u64() >= Some(4)
    });
    for (volume, protocol) in [("v", "--nbd"), ("t", "--iscsi --chap me")] {
        host.cli.ok_line(&format!("volume create {volume} --size 8MiB"));
        host.cli.ok_line(&format!("volume attach {volume} {protocol}"));
    }
    let mut disk = connect(&nbd);
    round(&mut disk, 1);
    host.cli.ok_line("ca replace");

    let targets = read(&host, &node, TARGETS);
    let (key_file, copy) = (host.path("credentials/master-keys"), host.path("copy"));
    host.daemons.kill("mds");
    std::fs::rename(&key_file, &copy).expect("saved by the node");
    std::fs::write(&key_file, "damaged").expect("ours");
    host.start("mds");
    wait_for_trouble(&host, Some("master-keys"));
    std::fs::remove_file(&key_file).expect("ours");
    wait_for_trouble(&host, Some("no host can log in to these volumes: t"));
    host.daemons.kill("osd-1");
    host.start("osd-1");
    round(&mut disk, 2);
    let closed: IscsiTarget = serde_json::from_slice(&read(&host, &node, TARGETS)[0].value).expect("a target");
    assert!(closed.initiators.is_empty());

    std::fs::rename(&copy, &key_file).expect("ours");
    wait_until("the target opens", PATIENCE, || {
        (read(&host, &node, TARGETS) == targets).then_some(()).ok_or_else(String::new)
    });
    wait_for_trouble(&host, None);
}

#[test]
fn secrets_survive_an_interrupted_sealing_a_stolen_ca_and_a_metadata_restore() {
    let ((mut host, node), mut witness) = (Host::first(), Host::new());
    let nbd = serve(&mut host, "osd-1");
    host.wait_for(1, "osd", "up");
    host.cli.ok_line("pool create default --replicas 1");
    host.cli.ok_line("volume create v --size 8MiB");
    host.cli.ok_line("volume attach v");
    let mut disk = connect(&nbd);
    round(&mut disk, 1);
    // Each of them is sealed in a transaction of its own.
    let secret = Value::from("the-secret ".repeat(12_000));
    for number in 0..40 {
        let put = records::put(&format!("{TOKEN_KEY}{number}"), None, &secret).expect("a valid key");
        ask(&host, "admin", &node, ControlRequest::RecordsChange(Box::new(put))).expect("stored");
    }
    let assert_readable = |host: &Host| {
        let found = read(host, &node, TOKEN_KEY);
        assert_eq!(found.iter().filter(|record| record.value == secret.to_string()).count(), 40);
    };

    let first_revision = |host: &Host| read(host, &node, &format!("{TOKEN_KEY}0"))[0].revision;
    let (unsealed, deadline) = (first_revision(&host), Instant::now() + PATIENCE);
    let token = host.cli.ok_line("host add w --witness");
    // A pause between these requests could miss the whole sealing.
    while first_revision(&host) == unsealed {
        assert!(Instant::now() < deadline, "the sealing has not started");
    }
    host.daemons.kill("mds");
    let backup = format!("mds backup {0}/state --config {0}/mds.toml", host.dir());
    let count_exposed = |host: &Host| {
        host.cli.ok_line(&backup);
        let state = ClusterState::decode(&std::fs::read(host.path("state")).expect("written")).expect("a backup");
        state.records_below(TOKEN_KEY).filter(|(_, record)| contains(&record.value, b"the-secret")).count()
    };
    println!("{} of 40 records were unsealed at the crash", count_exposed(&host));
    host.start("mds");
    let join = |witness: &Host, token: &str, options: &str| {
        witness.cli.ok_line(&format!("join {} --witness --dir {}{options}", token.trim(), witness.dir()));
    };
    join(&witness, &token, &format!(" --address {}", free_address()));
    witness.start("mds");
    host.wait_for(2, "mds", "heard");
    assert_readable(&host);

    host.cli.ok_line("ca replace --stolen --no-wait");
    wait_for_phase(&host.cli, "reissue", &["w"]);
    join(&witness, &host.cli.ok_line("host add w"), "");
    wait_for_phase(&host.cli, "finished", &[]);
    assert!(!witness.path("credentials/authority.pem").exists());
    round(&mut disk, 2);

    witness.daemons.kill("mds");
    ["gateway", "osd-1", "mds"].into_iter().for_each(|daemon| host.daemons.kill(daemon));
    assert_eq!(count_exposed(&host), 0);
    std::fs::remove_dir_all(host.path("mds")).expect("ours");
    host.cli.ok_line(&format!("osd survey {0}/disk {0}/survey", host.dir()));
    host.cli.ok_line(&format!("mds restore {0}/state --config {0}/mds.toml --survey {0}/survey", host.dir()));
    ["mds", "osd-1", "gateway"].into_iter().for_each(|daemon| host.start(daemon));
    host.wait_for_log("gateway", "serving");
    assert_readable(&host);
    round(&mut connect(&nbd), 3);
}
