//! A cluster as `init` and `join` make it, with a folder for each host; and TLS in the folders of `up`.

mod ca;
mod hypervisor;
mod keys;
mod notifications;
mod sites;
mod witness;

use ashlar_test_kit::{Cluster, Daemons, Nbd, free_address, run, says, wait_for_text, wait_until};
use ashlar_trust::{Authority, Credentials, Fingerprint, JoinToken, Key, LIFETIME_DEFAULT, unix_now};
use ashlar_types::capability::{Secret, Signature};
use ashlar_types::control::ControlRequest;
use ashlar_types::{BootId, ClusterId, KeyNumber, OsdId};
use ashlar_wire::{Decoder, Hello, HelloStatus, Message, PeerHello, SignedHello, encode};
use ashlar_wire_control::proto::raft_transport_client::RaftTransportClient;
use ashlar_wire_control::{ControlClient, Security, dial};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Its daemons end before its folder goes.
struct Host {
    daemons: Daemons,
    cli: Cluster,
}

impl Host {
    fn new() -> Host {
        let host = Host { daemons: Daemons::default(), cli: Cluster::nothing() };
        std::fs::create_dir(host.path("logs")).expect("ours");
        host
    }

    /// With its metadata node running at the address that is returned.
    fn first() -> (Host, String) {
        let (mut host, address) = (Host::new(), free_address());
        host.cli.ok(&["init", "--address", &address, "--name", "h1", "--dir", host.dir()]);
        host.start("mds");
        (host, address)
    }

    fn dir(&self) -> &str {
        self.cli.dir().to_str().expect("UTF-8")
    }

    fn path(&self, file: &str) -> PathBuf {
        self.cli.dir().join(file)
    }

    fn credentials(&self, role: &str) -> Credentials {
        Credentials::load(&self.path(&format!("credentials/{role}.pem"))).expect("credentials")
    }

    fn token(&self, name: &str, roles: &str) -> String {
        self.cli.ok(&["host", "add", name, "--roles", roles]).trim().to_owned()
    }

    fn invite(&self, name: &str, roles: &str) -> Host {
        let host = Host::new();
        let token = self.token(name, roles);
        host.cli.ok(&["join", &token, "--dir", host.dir(), "--storage-address", "127.0.0.2", "--rack", "r7"]);
        host
    }

    fn start(&mut self, daemon: &str) {
        let log = std::fs::File::create(self.path(&format!("logs/{daemon}"))).expect("ours");
        let mut command = self.cli.command(&[daemon.split('-').next().expect("a kind"), "--config"]);
        command.arg(self.path(&format!("{daemon}.toml"))).stderr(log);
        self.daemons.start(daemon, &mut command);
    }

    fn edit(&self, daemon: &str, from: &str, to: &str) {
        let path = self.path(&format!("{daemon}.toml"));
        let text = std::fs::read_to_string(&path).expect("written");
        says(&text, from);
        std::fs::write(path, text.replacen(from, to, 1)).expect("ours");
    }

    fn restart_mds(&mut self, from: &str, to: &str) {
        self.daemons.kill("mds");
        self.edit("mds", from, to);
        self.start("mds");
    }

    fn create_osd(&self) {
        self.cli.ok(&["osd", "create", "--disk", &format!("{}/disk", self.dir()), "--size", "256MiB"]);
    }

    fn wait_for(&self, count: usize, kind: &str, field: &str) {
        self.cli.wait_for(field, PATIENCE, &[kind, "list"], |all| {
            let found = all.as_array().expect("a list").iter().filter(|one| one[field] == true).count();
            found == count
        });
    }

    fn wait_for_log(&self, daemon: &str, text: &str) {
        wait_for_text(self.path(&format!("logs/{daemon}")), text, PATIENCE);
    }

    /// Has this host's CA replace a certificate by one that expires then.
    fn age(&self, credentials: &Credentials, expires_at: u64) {
        let (authority, key) =
            (Authority::load(&self.path("credentials/authority.pem")), Key::generate().expect("a key"));
        let issued_at = expires_at - LIFETIME_DEFAULT;
        let issued =
            authority.expect("the CA").sign(&credentials.identity(), key.public(), issued_at, LIFETIME_DEFAULT);
        Credentials::save(credentials.path(), &key, &issued.expect("signed")).expect("saved");
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("threads")
}

#[test]
fn hosts_join_serve_a_volume_and_are_shut_out() {
    let (mut h1, _) = Host::first();
    let (mut h2, mut h3) = (h1.invite("h2", "mds,admin"), h1.invite("h3", "mds"));
    let (mut storage, mut hypervisor) = (h1.invite("storage", "osd"), h1.invite("hypervisor", "gateway"));
    assert!(!storage.path("credentials/authority.pem").exists());
    for (id, host) in [("2", &mut h2), ("3", &mut h3)] {
        host.cli.ok(&["mds", "add", id, &free_address()]);
        host.start("mds");
    }
    h1.wait_for(3, "mds", "votes");
    storage.create_osd();
    hypervisor.cli.ok(&["host", "refresh"]);
    // Nobody depends on the first host.
    h1.daemons.kill("mds");
    storage.start("osd-1");
    let nbd = free_address();
    hypervisor.edit("gateway", "127.0.0.1:10809", &nbd);
    hypervisor.start("gateway");
    hypervisor.wait_for_log("gateway", "serving");
    h2.wait_for(1, "osd", "up");
    let osds = h2.cli.json(&["osd", "list"]).to_string();
    ["127.0.0.2:", "\"r7\"", "\"storage\""].iter().for_each(|part| says(&osds, part));
    h2.cli.ok(&["pool", "create", "default", "--replicas", "1"]);
    h2.cli.ok(&["volume", "create", "v", "--size", "16MiB"]);
    hypervisor.cli.refuses(&["volume", "attach", "v", "--gateway", "hypervisor"], "gateway:hypervisor is not allowed");
    h2.cli.attach(&["v", "--gateway", "hypervisor"]);
    let mut disk = Nbd::open(&nbd, "v");
    disk.must_write(0, &[7; 4096]);

    h2.cli.refuses(&["host", "revoke", "h2"], "lock itself out");
    h2.cli.refuses(&["host", "revoke", "hypervisr"], "there is no host");
    h2.wait_for(2, "mds", "heard");
    h2.cli.refuses(&["host", "revoke", "h3"], "loses its majority");
    says(&h2.cli.ok(&["host", "revoke", "hypervisor"]), "Fenced: v");
    assert!(!matches!(disk.write(0, &[8; 4096]), Ok(Ok(()))), "fenced");
    assert!(Nbd::connect(&nbd, "v").is_err());

    // It comes back by a new token, without a restart; its old certificate doesn't.
    let stolen = hypervisor.path("stolen.pem");
    std::fs::copy(hypervisor.credentials("gateway").path(), &stolen).expect("ours");
    hypervisor.cli.ok(&["join", &h2.token("hypervisor", "gateway"), "--dir", hypervisor.dir()]);
    assert_eq!(Nbd::connect(&nbd, "v").expect("served again").read(0, 4096).expect("answered"), Ok(vec![7; 4096]));
    says(&run(hypervisor.cli.command(&["mds", "list"]).env("ASHLAR_CREDENTIALS", stolen)).stderr, "is revoked");

    h2.cli.ok(&["host", "revoke", "storage"]);
    h2.wait_for(0, "osd", "up");
    says(&h2.cli.ok(&["host", "list"]), "revoked");
    says(&h2.cli.ok(&["audit", "list"]), "admin:h2");
}

/// What osd.1 says to a wrong signature in the name of this key: `Denied` while the key is valid there, then `Expired`.
fn answer_to_key(address: &str, cluster: ClusterId, key: u64) -> HelloStatus {
    let from = PeerHello::Osd { id: OsdId(9), boot: BootId(9) };
    let hello = Hello { cluster, to: OsdId(1), from, connection: 1 };
    let signature = Signature { key: KeyNumber(key), tag: Secret([0; 32]) };
    let frame = encode(&Message::SignedHello(SignedHello { hello, scope: None, signature }), cluster);
    let mut stream = TcpStream::connect(address).expect("connected");
    let (mut reply, mut decoder) = ([0; 512], Decoder::new(cluster));
    stream.write_all(&frame.head).and_then(|()| stream.read_exact(&mut reply)).expect("answered");
    decoder.buffer().extend_from_slice(&reply);
    match decoder.next().expect("a frame") {
        Some(Message::HelloReply(reply)) => reply.status,
        other => panic!("{other:?}"),
    }
}

#[test]
fn osds_refuse_all_old_keys_once_a_host_that_was_more_than_a_gateway_is_revoked() {
    let (mut h1, _) = Host::first();
    h1.create_osd();
    h1.start("osd-1");
    h1.wait_for(1, "osd", "up");
    let address = h1.cli.json(&["osd", "list"])[0]["address"].as_str().expect("an address").to_owned();
    let cluster = h1.credentials("admin").identity().cluster;
    let key = || h1.cli.json(&["data-path", "status"])["key"].as_u64().expect("a key");
    let wait_for_answer = |key: u64, expected: HelloStatus| {
        wait_until("the OSD has the keys", PATIENCE, || {
            let answer = answer_to_key(&address, cluster, key);
            if answer == expected { Ok(()) } else { Err(format!("{answer:?}")) }
        });
    };
    wait_for_answer(1, HelloStatus::Denied);
    h1.invite("hypervisor", "gateway");
    h1.cli.ok(&["host", "revoke", "hypervisor"]);
    assert_eq!(key(), 1, "the fence is enough");

    h1.cli.ok(&["host", "add", "worker", "--roles", "gateway", "--jobs"]);
    for (name, roles) in [("worker", "gateway"), ("front", "api"), ("storage", "osd")] {
        h1.invite(name, roles);
        let newest = key() + 1;
        wait_for_answer(newest, HelloStatus::Denied);
        h1.cli.ok(&["host", "revoke", name]);
        if answer_to_key(&address, cluster, newest) != HelloStatus::Expired {
            // Only an OSD that a busy machine has made seem dead is not waited for.
            says(&h1.cli.ok(&["audit", "list", "--json", "--match", "OsdDown"]), "OsdDown");
            wait_for_answer(newest, HelloStatus::Expired);
        }
    }

    h1.daemons.kill("osd-1");
    h1.wait_for(0, "osd", "up");
    assert_eq!(h1.cli.json(&["host", "revoke", "front"])["osds_down"], serde_json::json!(["osd.1"]));
}

#[test]
fn a_join_that_is_refused_says_why_and_leaves_the_token_good() {
    let ((h1, address), new) = (Host::first(), Host::new());
    let brief = h1.cli.json(&["host", "add", "late", "--roles", "osd", "--expires", "1s"]);
    let text = h1.token("h2", "osd");
    let token: JoinToken = text.parse().expect("a token");
    let refused = |text: &str| new.cli.fails(&["join", text, "--dir", new.dir()]);
    says(&refused(&text[..text.len() - 3]), "it is incomplete");
    for (wrong, answer) in [
        (JoinToken { secret: [0; 16], ..token.clone() }, "does not know this token"),
        (JoinToken { host: "h1".parse().expect("a name"), ..token.clone() }, "does not know this token"),
        (JoinToken { authority: Fingerprint::of(b"other"), ..token.clone() }, "not signed by the CA"),
        (JoinToken { cluster: ClusterId(7), ..token.clone() }, "the certificate belongs to cluster"),
    ] {
        says(&refused(&wrong.encode()), answer);
    }
    let off = runtime().block_on(ControlClient::join(&token, unix_now() - 3600));
    says(&off.expect_err("an hour off").to_string(), "clock is 60 minutes behind");
    h1.cli.refuses(&["join", &text, "--dir", h1.dir()], "belongs to the host h1");
    h1.cli.refuses(&["init", "--address", &address, "--dir", h1.dir()], "belongs to the host h1");
    wait_past(brief["expires_at"].as_u64().expect("a time"));
    says(&refused(brief["token"].as_str().expect("a token")), "the token expired");

    assert_eq!(new.cli.json(&["join", &text, "--dir", new.dir()])["roles"], serde_json::json!(["osd"]));
    let other = Host::new();
    other.cli.refuses(&["join", &text, "--dir", other.dir()], "has been used");
}

#[test]
fn a_token_that_two_parties_present_at_once_admits_neither() {
    let (h1, _) = Host::first();
    let token: JoinToken = h1.token("h2", "osd").parse().expect("a token");
    let join = || ControlClient::join(&token, unix_now());
    let (first, second) = runtime().block_on(async { tokio::join!(join(), join()) });
    for refused in [first, second, runtime().block_on(join())] {
        says(&refused.expect_err("contested").to_string(), "has admitted nobody");
    }
    h1.invite("h2", "osd");
}

#[test]
fn the_process_list_does_not_show_the_token_of_a_running_join() {
    let ((h1, _), new) = (Host::first(), Host::new());
    let token = h1.token("h2", "osd");
    let mut command = new.cli.command(&["join", &token, "--dir", new.dir()]);
    let mut join = command.stdout(std::process::Stdio::null()).spawn().expect("the binary is built");
    // The cluster lets it wait for a second.
    wait_until("the token is not hidden", PATIENCE, || {
        let shown = std::fs::read_to_string(format!("/proc/{}/cmdline", join.id())).expect("our child");
        let hidden = format!("\0ashlar1-{}\0--dir", "x".repeat(token.len() - "ashlar1-".len()));
        if shown.contains(&hidden) { Ok(()) } else { Err(shown) }
    });
    assert!(join.wait().expect("our child").success());
}

fn wait_past(time: u64) {
    wait_until("time passes", PATIENCE, || if unix_now() > time { Ok(()) } else { Err(String::new()) });
}

#[test]
fn a_certificate_is_good_for_its_own_role_host_and_cluster_only() {
    let (mut h1, address) = Host::first();
    let h2 = h1.invite("h2", "osd");
    h2.cli.refuses(&["pool", "create", "p", "--replicas", "1"], "osd:h2 is not allowed");
    h2.cli.refuses(&["host", "add", "h3", "--roles", "admin"], "osd:h2 is not allowed");
    h2.cli.refuses(&["status", "--cluster", &address], "requires a certificate");
    let raft = |security| {
        runtime().block_on(async {
            let mut peer = RaftTransportClient::new(dial(&address, &security).await.expect("connected"));
            peer.deliver(tokio_stream::empty()).await.map(drop).map_err(|status| status.message().to_owned())
        })
    };
    assert_eq!(raft(Security::Member(h1.credentials("mds"))), Ok(()));
    says(&raft(Security::Member(h2.credentials("osd"))).expect_err("an OSD"), "not allowed to act as a metadata node");
    for nobody in [Security::Plaintext, Security::Joining(h1.token("h3", "mds").parse().expect("a token"))] {
        says(&raft(nobody).expect_err("nobody"), "requires a certificate");
    }

    // The disk of h2 is carried to h1.
    h2.create_osd();
    h1.cli.refuses(&["osd", "create", "--disk", &format!("{}/disk", h2.dir())], "--wipe");
    std::fs::copy(h2.path("osd-1.toml"), h1.path("osd-1.toml")).expect("ours");
    let foreign = Host::new();
    foreign.cli.ok(&["init", "--address", &address, "--name", "h2", "--dir", foreign.dir()]);
    foreign.cli.refuses(&["status"], "the certificate belongs to cluster");
    let [own, theirs, ours] = [&h2, &foreign, &h1].map(|host| format!("{}/credentials/", host.dir()));
    for (from, to, answer) in [
        (own, theirs.clone(), "the certificate belongs to cluster"),
        (theirs + "osd", ours + "api", "the role osd is needed"),
        ("api.pem".into(), "osd.pem".into(), "the name \"h2\" is needed"),
        ("\"h2\"".into(), "\"h1\"".into(), "osd.1, which belongs to h2"),
    ] {
        h1.edit("osd-1", &from, &to);
        h1.start("osd-1");
        h1.wait_for_log("osd-1", answer);
        h1.daemons.kill("osd-1");
    }
    h1.cli.ok(&["host", "assign", "h1", "osd.1"]);
    h1.start("osd-1");
    h1.wait_for(1, "osd", "up");
}

#[test]
fn certificates_are_renewed_in_time_and_refused_when_expired() {
    let (mut h1, address) = Host::first();
    let mut h2 = h1.invite("h2", "osd,admin,api");
    h2.create_osd();
    let [osd, admin, api] = ["osd", "admin", "api"].map(|role| h2.credentials(role));

    // A daemon and a command renew their own; the hosts with the CA's key do so even when it is too late.
    h1.daemons.kill("mds");
    [&osd, &admin].iter().for_each(|old| h1.age(old, unix_now() + 3600));
    ["mds", "admin"].iter().for_each(|role| h1.age(&h1.credentials(role), unix_now() - 3600));
    h1.start("mds");
    h2.cli.ok(&["mds", "list"]);
    h2.start("osd-1");
    h2.wait_for_log("osd-1", "renewed the certificate");
    h1.wait_for(1, "osd", "up");
    assert!([&osd, &admin].iter().all(|new| !new.certificate().is_due(unix_now())));

    // Two connections outlive their certificates; one of those is renewed meanwhile, which takes several flushes of a disk that may be busy.
    let (runtime, end) = (runtime(), unix_now() + 20);
    let [lapsed, renewed] = [admin, api].map(|credentials| {
        h1.age(&credentials, end);
        let client = ControlClient::with_credentials([address.clone()], Some(credentials)).expect("an address");
        runtime.block_on(client.request(ControlRequest::PoolList)).expect("still good");
        client
    });
    runtime.block_on(renewed.renew()).expect("renewed");
    wait_past(end);
    runtime.block_on(renewed.request(ControlRequest::RecordsChange(Box::default()))).expect("no interruption");
    runtime.block_on(lapsed.renew()).expect_err("too late");
    h2.cli.refuses(&["status"], "admin:h2 expired");
}

#[test]
fn a_cluster_without_tls_changes_over_one_node_at_a_time() {
    const ID: &str = "00000000000000000000000000c0ffee";
    const ALLOW: &str = "allow_plaintext = true\n";
    let (mut hosts, addresses) = ([(); 3].map(|()| Host::new()), [(); 3].map(|()| free_address()));
    let peers: Vec<String> =
        (1..).zip(&addresses).map(|(id, at)| format!("{{ id = {id}, address = {at:?} }}")).collect();
    for ((id, host), at) in (1..).zip(&mut hosts).zip(&addresses) {
        let (data, peers) = (host.path("mds"), peers.join(", "));
        let config =
            format!("{ALLOW}id = {id}\ncluster = {ID:?}\ndata_dir = {data:?}\nlisten = {at:?}\npeers = [{peers}]\n");
        std::fs::write(host.path("mds.toml"), config).expect("ours");
        host.start("mds");
    }
    // A node with credentials refuses a data directory that its first start has not finished creating.
    hosts.iter().for_each(|host| host.wait_for_log("mds", "starting the metadata node"));
    let (old, all) = (Cluster::nothing(), addresses.join(","));
    let lead = |by: &Cluster, place: &str, id: &str| {
        by.wait_until_ok("the lead is handed over", PATIENCE, &["mds", "transfer-leader", id, "--cluster", place]);
    };
    let secure = |host: &mut Host| {
        host.restart_mds(ALLOW, &format!("{ALLOW}credentials = {:?}\n", host.path("credentials/mds.pem")));
    };
    let init = ["init", "--address", &addresses[0], "--name", "h1", "--dir", hosts[0].dir(), "--existing-cluster", ID];
    old.refuses(&init[..7], "--existing-cluster");
    old.ok(&init);
    secure(&mut hosts[0]);
    lead(&old, &all, "1");
    for (name, host) in ["h2", "h3"].iter().zip(&hosts[1..]) {
        host.cli.ok(&["join", &hosts[0].token(name, "mds"), "--dir", host.dir()]);
    }
    hosts[1..].iter_mut().for_each(secure);
    lead(&old, &all, "2");
    hosts.iter_mut().for_each(|host| host.restart_mds(ALLOW, ""));
    lead(&hosts[0].cli, hosts[0].dir(), "3");
    says(&hosts[0].cli.ok(&["host", "list"]), "h3");
    old.refuses(&["status", "--cluster", &all], "requires a certificate");
}

#[test]
fn up_is_without_tls_only_by_choice_and_its_user_needs_no_flags() {
    let cluster = Cluster::up(&["--plaintext", "--osds", "1"]);
    let address = cluster.up_again(&[])["mds"][0].as_str().expect("an address").to_owned();
    let stranger = || run(cluster.command(&["volume", "list", "--cluster", &address]).env("HOME", cluster.dir()));
    cluster.ok(&["volume", "create", "kept", "--size", "16MiB"]);
    says(&stranger().stdout, "kept");
    cluster.refuses(&["up", "--tls"], "`ashlar down` first");
    cluster.ok(&["down"]);
    cluster.up_again(&["--tls"]);
    says(&stranger().stderr, "requires a certificate");
    says(&cluster.ok(&["volume", "list", "--cluster", &address]), "kept");
    says(&Cluster::up(&["--osds", "1"]).fails(&["up", "--plaintext"]), "uses TLS");
}
