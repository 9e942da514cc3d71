//! Replacing the CA of `ashlar up` and of installed hosts, under a verifying writer and with daemons killed.

use super::{Host, runtime};
use ashlar_test_kit::{Cluster, Daemons, History, Nbd, free_address, missing, run, says, wait_until};
use ashlar_trust::{Authority, Credentials, Identity, LIFETIME_DEFAULT, Role};
use ashlar_types::control::ControlRequest;
use ashlar_wire_control::ControlClient;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

impl Host {
    fn join(&self, token: &str) {
        self.cli.ok(&["join", token, "--dir", self.dir()]);
    }

    fn add_node(&mut self, id: &str) {
        self.cli.ok(&["mds", "add", id, &free_address()]);
        self.start("mds");
    }

    fn add_osd(&mut self, daemon: &str) {
        self.create_osd();
        self.start(daemon);
    }

    /// Starts a daemon on a free port instead of `usual`, and returns that address.
    fn start_at(&mut self, daemon: &str, usual: &str) -> String {
        let (path, address) = (self.path(&format!("{daemon}.toml")), free_address());
        fs::write(&path, fs::read_to_string(&path).expect("written").replace(usual, &address)).expect("written");
        self.start(daemon);
        address
    }

    fn crash(&mut self, daemon: &str) {
        self.daemons.kill(daemon);
        self.start(daemon);
    }

    /// Starts the gateway, and returns the address at which it serves a new volume `v`.
    fn serve_volume(&mut self, admin: &Cluster, name: &str, replicas: &str) -> String {
        let address = self.start_at("gateway", "127.0.0.1:10809");
        admin.ok(&["data-path", "tls", "on"]);
        admin.ok(&["pool", "create", "default", "--replicas", replicas]);
        admin.ok(&["volume", "create", "v", "--size", "16MiB"]);
        wait_until("the gateway has not registered", TIMEOUT, || {
            let gateways = admin.ok(&["gateway", "list"]);
            if gateways.contains(&address) { Ok(()) } else { Err(gateways) }
        });
        admin.attach(&["v", "--gateway", name]);
        address
    }
}

/// Runs `work` while one connection writes to the volume `v`, and then verifies every block. `work` gets a function
/// that waits for more acknowledged writes.
fn under_load(address: &str, work: impl FnOnce(&dyn Fn())) {
    let (mut nbd, mut history) = (Nbd::open(address, "v"), History::default());
    history.write_during(&mut nbd, 4096, TIMEOUT, |more| {
        let progress = || more("the writer is stalled", 100);
        progress();
        work(&progress);
        progress();
    });
    history.check(&mut nbd).expect("every acknowledged write is there");
}

pub(super) fn wait_for_phase(cli: &Cluster, phase: &str, hosts: &[&str]) -> Value {
    let mut replacement = Value::Null;
    wait_until(phase, TIMEOUT, || {
        let ran = cli.run(&["ca", "status", "--json"]);
        replacement = serde_json::from_str::<Value>(&ran.stdout).map_err(|_| ran.stderr)?["replacement"].take();
        let waiting = replacement["waiting"].as_object().into_iter().flat_map(|all| all.keys());
        if replacement["phase"] == phase && waiting.eq(hosts) { Ok(()) } else { Err(replacement.to_string()) }
    });
    replacement
}

/// Asserts that all credentials and keys of a directory are those of the CA `ca`, and trust no other.
#[track_caller]
fn assert_only(cli: &Cluster, ca: &Value) {
    let files = cli.dir().join("credentials").read_dir().expect("a directory").map(|it| it.expect("listed").path());
    let files: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|it| it == "pem")).collect();
    assert!(!files.is_empty());
    for path in files {
        let (found, trusted) = match path.ends_with("authority.pem") {
            true => (Authority::load(&path).expect("a CA").fingerprint(), 1),
            false => Credentials::load(&path).map(|own| (own.authority(), own.trusted().len())).expect("credentials"),
        };
        assert_eq!((json!(found.to_string()), trusted), (ca.clone(), 1), "{}", path.display());
    }
}

fn problem(cli: &Cluster) -> Option<Value> {
    let report: Value = serde_json::from_str(&cli.run(&["health", "--json"]).stdout).expect("a report");
    report["problems"].as_array().expect("a list").iter().find(|it| it["code"] == "CA_REPLACEMENT_WAITING").cloned()
}

/// Returns a client with a new certificate from the CA in `authority`. It also trusts the CAs of `model`, so that only
/// the metadata node can be the one that refuses.
fn client_of(authority: &Authority, role: Role, model: &Credentials, directory: &Path, mds: &str) -> ControlClient {
    let identity = Identity { role, ..model.identity() };
    let credentials = authority.issue_like(model, &identity, &directory.join(format!("{role}.pem"))).expect("issued");
    assert_eq!(credentials.certificate().lifetime(), LIFETIME_DEFAULT);
    ControlClient::with_credentials([mds.to_owned()], Some(credentials)).expect("an address")
}

#[test]
fn a_local_cluster_replaces_its_ca_in_use_and_then_refuses_the_old_one() {
    let cluster = Cluster::up(&[]);
    let mds = cluster.up_again(&[])["mds"][0].as_str().expect("an address").to_owned();
    let address = cluster.volume("v", "16MiB").address;
    assert_eq!(cluster.json(&["ca", "status"])["replacement"], Value::Null);
    cluster.refuses(&["ca", "resume"], "no CA replacement is in progress");
    let admin = Credentials::load(&cluster.dir().join("credentials/admin.pem")).expect("credentials");
    let (runtime, copies) = (runtime(), Cluster::nothing());

    under_load(&address, |progress| {
        for (tls, replace) in [("off", &["ca", "replace"][..]), ("on", &["ca", "replace", "--stolen"])] {
            cluster.ok(&["data-path", "tls", tls]);
            let key = cluster.json(&["data-path", "status"])["key"].as_u64().expect("a key");
            let old = Authority::load(&cluster.dir().join("credentials/authority.pem")).expect("a CA");
            let connected = client_of(&old, Role::Api, &admin, copies.dir(), &mds);
            runtime.block_on(connected.request(ControlRequest::PoolList)).expect("still trusted");

            let status = cluster.json(replace);
            assert_eq!(status["replacement"]["phase"], "finished");
            assert_eq!(status["replacement"]["old_ca"], old.fingerprint().to_string());
            assert_ne!(status["ca"], status["replacement"]["old_ca"]);
            assert_only(&cluster, &status["ca"]);
            let rotations = cluster.json(&["data-path", "status"])["key"].as_u64().expect("a key") - key;
            assert_eq!(rotations >= 3, replace.contains(&"--stolen"), "{rotations}");

            runtime.block_on(connected.request(ControlRequest::PoolList)).expect_err("its connection was open");
            let fresh = client_of(&old, Role::Admin, &admin, copies.dir(), &mds);
            let refused = fresh.request_within(ControlRequest::PoolList, Duration::from_secs(2));
            runtime.block_on(refused).expect_err("the old CA signed it");
            let new = Authority::load(&cluster.dir().join("credentials/authority.pem")).expect("a CA");
            let accepted = client_of(&new, Role::Admin, &admin, copies.dir(), &mds);
            runtime.block_on(accepted.request(ControlRequest::PoolList)).expect("the new CA signed it");
            progress();
        }
        cluster.ok(&["osd", "kill", "2"]);
        cluster.ok(&["osd", "start", "2"]);
    });
    assert_eq!(problem(&cluster), None);

    // The daemons continue a replacement after a power cut, without the command.
    cluster.ok(&["ca", "replace", "--no-wait"]);
    for phase in ["trust", "reissue", "distrust"] {
        wait_until(phase, TIMEOUT, || {
            let now = cluster.json(&["ca", "status"])["replacement"]["phase"].take();
            let order = |name: &str| ["trust", "reissue", "distrust", "finished"].iter().position(|it| *it == name);
            if now.as_str().and_then(order) >= order(phase) { Ok(()) } else { Err(now.to_string()) }
        });
        cluster.kill_everything();
        cluster.up_again(&[]);
    }
    assert_only(&cluster, &wait_for_phase(&cluster, "finished", &[])["new_ca"]);
    cluster.wait_in_sync(TIMEOUT);
}

#[test]
fn hosts_are_waited_for_and_kills_in_every_phase_lose_nothing() {
    let (mut h1, mds) = Host::first();
    let (mut h2, mut h3) = (h1.invite("h2", "mds,osd,admin"), h1.invite("h3", "mds,osd"));
    // Without daemons, `idle` holds each phase until the test updates its credentials.
    let [mut hypervisor, idle, desk, laptop] =
        [("hv", "gateway,osd"), ("idle", "mds,api"), ("desk", "admin"), ("laptop", "admin")]
            .map(|(name, roles)| h1.invite(name, roles));
    h2.add_node("2");
    h3.add_node("3");
    let mut nodes = [&mut h1, &mut h2, &mut h3];
    (1..).zip(&mut nodes).for_each(|(id, host)| host.add_osd(&format!("osd-{id}")));
    desk.wait_for(3, "mds", "votes");
    desk.wait_for(3, "osd", "up");
    let address = hypervisor.serve_volume(&desk.cli, "hv", "3");
    let mut late = None;

    under_load(&address, |progress| {
        let mut command = Daemons::default();
        for (phase, awaited) in [("trust", &["idle"][..]), ("reissue", &["idle", "laptop"]), ("distrust", &["idle"])] {
            command.start("replace", &mut desk.cli.command(&["ca", "replace"]));
            let before = wait_for_phase(&desk.cli, phase, awaited);
            command.kill("replace");
            let waiting = problem(&desk.cli).expect("reported");
            says(waiting["what"].as_str().expect("a text"), "waits for idle");
            nodes.iter_mut().for_each(|host| host.daemons.kill("mds"));
            nodes.iter_mut().for_each(|host| host.start("mds"));
            for (id, host) in (1..).zip(&mut nodes) {
                host.crash(&format!("osd-{id}"));
            }
            progress();
            assert_eq!(wait_for_phase(&desk.cli, phase, awaited), before);
            if phase == "reissue" {
                // It has missed the first phase, and the nodes have their new certificates by now.
                wait_until("the laptop is still waited for", TIMEOUT, || {
                    let waiting = laptop.cli.json(&["ca", "status"])["replacement"]["waiting"].take();
                    if waiting["laptop"].is_null() { Ok(()) } else { Err(waiting.to_string()) }
                });
                late = Some(desk.invite("late", "admin"));
            }
            if phase == "distrust" {
                idle.cli.ok(&crate::support::advice::printed(&waiting, "host refresh"));
            } else {
                // A command could complete two phases, and so release the next one too early.
                let client = ControlClient::with_credentials([mds.clone()], Some(idle.credentials("api")));
                let client = client.expect("an address");
                runtime().block_on(async {
                    client.request(ControlRequest::PoolList).await.expect("a leader");
                    for _ in 0..60 {
                        if client.follow_replacement().await.expect("updated").is_some() {
                            break;
                        }
                    }
                });
            }
            // This kill lands while the hosts take the next step.
            nodes[0].crash("mds");
        }
        wait_for_phase(&desk.cli, "finished", &[]);
        nodes[1].crash("osd-2");
    });
    let (ca, late) = (desk.cli.json(&["ca", "status"])["ca"].take(), late.expect("it has joined"));
    [&laptop, &late].iter().for_each(|workstation| drop(workstation.cli.ok(&["host", "refresh"])));
    for host in [&h1, &h2, &h3, &hypervisor, &idle, &desk, &laptop, &late] {
        assert_only(&host.cli, &ca);
    }
    hypervisor.crash("gateway");
    wait_until("the gateway serves again", TIMEOUT, || {
        let read = Nbd::connect(&address, "v").map_err(|error| format!("{error:?}"))?.read(0, 4096);
        if matches!(read, Ok(Ok(_))) { Ok(()) } else { Err(format!("{read:?}")) }
    });

    let backup = desk.path("metadata");
    desk.cli.ok(&["mds", "backup", backup.to_str().expect("UTF-8")]);
    let key = fs::read_to_string(h1.path("credentials/authority.pem")).expect("readable");
    let line = key.lines().nth(2).expect("a line of the key").as_bytes();
    let backup = fs::read(backup).expect("written");
    let has = |part: &[u8]| backup.windows(part.len()).any(|bytes| bytes == part);
    assert!(has(b"trust-ca") && !has(line));
}

#[test]
fn a_host_that_is_gone_is_skipped_and_joins_again() {
    let (h1, _) = Host::first();
    let mut gone = h1.invite("gone", "osd");
    gone.add_osd("osd-1");
    h1.wait_for(1, "osd", "up");
    gone.daemons.kill("osd-1");
    h1.cli.refuses(&["ca", "replace", "--restart"], "no replacement is in progress");
    h1.cli.ok(&["ca", "replace", "--no-wait"]);
    let first = wait_for_phase(&h1.cli, "trust", &["gone"]);
    says(&h1.cli.ok(&["ca", "status"]), "ashlar ca resume --without gone");
    gone.cli.refuses(&["ca", "replace", "--restart"], "osd:gone is not allowed");
    h1.cli.refuses(&["ca", "resume", "--without", "h1"], "cannot go on without h1");
    h1.cli.refuses(&["ca", "resume", "--without", "gome"], "there is no host gome");
    h1.cli.refuses(&["ca", "replace", "--stolen"], "add --restart");
    h1.cli.ok(&["ca", "replace", "--restart", "--no-wait"]);
    assert_ne!(wait_for_phase(&h1.cli, "trust", &["gone"])["new_ca"], first["new_ca"]);

    h1.cli.wait_until_ok("the OSD counts as running", TIMEOUT, &["ca", "resume", "--without", "gone"]);
    let ca = wait_for_phase(&h1.cli, "finished", &[])["new_ca"].take();
    assert_only(&h1.cli, &ca);
    gone.cli.refuses(&["pool", "list"], "not signed by the CA that is trusted here");
    gone.join(h1.cli.ok(&["host", "add", "gone"]).trim());
    gone.start("osd-1");
    h1.wait_for(1, "osd", "up");
    assert_only(&gone.cli, &ca);
}

#[test]
fn after_a_theft_only_tokens_give_new_certificates() {
    let (mut h1, mds) = Host::first();
    let (mut h2, mut h3) = (h1.invite("h2", "mds,admin"), h1.invite("h3", "mds,admin"));
    let (mut storage, desk) = (h1.invite("storage", "osd,gateway"), h1.invite("desk", "admin"));
    h2.add_node("2");
    h3.add_node("3");
    storage.add_osd("osd-1");
    h1.wait_for(3, "mds", "votes");
    h1.wait_for(1, "osd", "up");
    let address = storage.serve_volume(&h1.cli, "storage", "1");
    let early = h1.cli.ok(&["host", "add", "early", "--roles", "mds"]);
    let old = Authority::load(&h1.path("credentials/authority.pem")).expect("a CA");
    desk.cli.refuses(&["ca", "replace", "--stolen"], "on a host whose metadata node is up");

    under_load(&address, |progress| {
        h1.cli.ok(&["ca", "replace", "--stolen", "--no-wait"]);
        wait_for_phase(&h1.cli, "reissue", &["desk", "h2", "h3", "storage"]);
        assert_eq!(problem(&h1.cli).expect("reported")["severity"], "error");
        desk.cli.refuses(&["host", "add", "more", "--roles", "admin"], "whose key is stolen");
        desk.cli.refuses(&["host", "refresh"], "whose key is stolen");
        let other = Host::new();
        other.cli.refuses(&["join", early.trim(), "--dir", other.dir()], "does not know this token");
        let model = h2.credentials("mds");
        let node = client_of(&old, Role::Mds, &model, other.cli.dir(), &mds);
        says(&runtime().block_on(node.renew()).expect_err("an old certificate").to_string(), "whose key is stolen");
        assert_eq!(
            Authority::load(&h2.path("credentials/authority.pem")).expect("a CA").fingerprint(),
            old.fingerprint()
        );

        // The leader then lacks the new key.
        h1.crash("mds");
        h1.cli.wait_until_ok("node 2 does not lead", TIMEOUT, &["mds", "transfer-leader", "2"]);
        for (name, host) in [("storage", &storage), ("desk", &desk), ("h3", &h3), ("h2", &h2)] {
            host.join(h1.cli.ok(&["host", "add", name]).trim());
            progress();
        }
        wait_for_phase(&desk.cli, "finished", &[]);
        storage.crash("osd-1");
    });
    let ca = h1.cli.json(&["ca", "status"])["ca"].take();
    [&h1, &h2, &h3, &storage, &desk].iter().for_each(|host| assert_only(&host.cli, &ca));
}

#[test]
fn a_new_api_serves_https_and_changes_its_ca_when_its_clients_are_ready() {
    if missing("a_new_api_serves_https_and_changes_its_ca_when_its_clients_are_ready", &["curl"]) {
        return;
    }
    let (h1, _) = Host::first();
    let mut front = h1.invite("front", "api");
    says(&fs::read_to_string(h1.path("api.toml")).expect("written by init"), "https = true");
    let url = format!("https://{}/healthcheck", front.start_at("api", "127.0.0.1:8776"));
    let is_trusted_by = |file: &str| {
        let mut curl = Command::new("curl");
        run(curl.args(["-sS", "--noproxy", "*", "--max-time", "60", &url, "--cacert"]).arg(front.path(file))).ok
    };
    let wait_for_trust = |file| wait_until(file, TIMEOUT, || is_trusted_by(file).then_some(()).ok_or_else(String::new));
    let keep_as = |file| fs::copy(front.path("credentials/ca.crt"), front.path(file)).expect("copied");
    wait_for_trust("credentials/ca.crt");
    keep_as("old.crt");

    let paused = h1.cli.run(&["ca", "replace"]);
    assert!(!paused.ok);
    says(&paused.stdout, "from front to the API's clients");
    says(problem(&h1.cli).expect("reported")["what"].as_str().expect("a text"), "the API's clients");
    keep_as("both.crt");
    assert!(is_trusted_by("old.crt") && is_trusted_by("both.crt"));

    assert_eq!(h1.cli.json(&["ca", "resume", "--clients-ready"])["replacement"]["phase"], "finished");
    wait_for_trust("credentials/ca.crt");
    assert!(is_trusted_by("both.crt") && !is_trusted_by("old.crt"));
    let last = fs::read_to_string(front.path("credentials/ca.crt")).expect("readable");
    assert_eq!(last.matches("BEGIN CERTIFICATE").count(), 1);
}

#[test]
fn a_cluster_without_a_ca_is_told_so() {
    let cluster = Cluster::up(&["--plaintext", "--osds", "1"]);
    for command in ["status", "replace", "resume"] {
        cluster.refuses(&["ca", command], "this cluster has no CA");
    }
}
