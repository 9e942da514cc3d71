//! A cluster in three commands on each host, and those commands after an interruption. Scripts in `setup/` stand in for systemd.

mod dashboard;

use ashlar_test_kit::{Cluster, Nbd, binary, free_address, free_port, skipped, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Host {
    pub cli: Cluster,
    pub mds: String,
    pub nbd: String,
    /// Where the dashboard listens. Without it, `init` and `join` get `--no-dashboard`.
    pub api: Option<String>,
}

impl Host {
    pub fn new() -> Host {
        let [mds, nbd] = [(); 2].map(|()| free_address());
        let host = Host { cli: Cluster::nothing(), mds, nbd, api: None };
        ["logs", "run"].iter().for_each(|name| fs::create_dir(host.path(name)).expect("created"));
        host
    }

    /// The first host of a new cluster, with its daemons running.
    pub fn installed() -> Host {
        let host = Host::new();
        host.ok(&host.init("--start"));
        host
    }

    /// A host that has its own loopback address, and serves the dashboard.
    pub fn at(ip: &str) -> Host {
        let [mds, api] = [(); 2].map(|()| format!("{ip}:{}", free_port()));
        Host { mds, api: Some(api), ..Host::new() }
    }

    /// The options of `init` and `join` that keep this host apart from those of other tests.
    pub fn site(&self) -> String {
        let dashboard = self.api.as_ref().map_or("--no-dashboard".to_owned(), |at| format!("--dashboard-listen {at}"));
        format!("--dir {} --address {} {dashboard}", self.cli.dir().display(), self.mds)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cli.dir().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn remove(&self, names: &[&str]) {
        names.iter().for_each(|name| fs::remove_file(self.path(name)).expect(name));
    }

    fn init(&self, options: &str) -> String {
        format!("init --name h1 {} {options}", self.site())
    }

    pub fn join(&self, token: &str) -> String {
        format!("join {} {}", token.trim_end_matches(" --no-dashboard"), self.site())
    }

    pub fn command(&self, line: &str) -> Command {
        let path = format!("{}/tests/process/setup:/usr/bin:/bin", env!("CARGO_MANIFEST_DIR"));
        let mut command = self.cli.command(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.cli.dir()).env("PATH", path).env("TEST_BINARY", binary()).env("TEST_NBD", &self.nbd);
        command
    }

    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let output = self.command(line).output().expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).expect("JSON")
    }

    /// One field of each element of the command's result.
    #[track_caller]
    pub fn column(&self, line: &str, field: &str) -> Value {
        self.json(line).as_array().expect("a list").iter().map(|one| one[field].clone()).collect()
    }

    #[track_caller]
    pub fn refuses(&self, line: &str, reason: &str) {
        assert_refused(&mut self.command(line), reason);
    }

    pub fn power_off(&self) {
        self.cli.kill_everything();
        wait_until("the units are inactive", TIMEOUT, || {
            let mut files = self.path("run").read_dir().expect("listed").flatten().map(|entry| entry.path());
            files
                .find(|file| file.extension() == Some("active".as_ref()))
                .map_or(Ok(()), |file| Err(format!("{file:?}")))
        });
    }
}

#[track_caller]
fn assert_refused(command: &mut Command, reason: &str) {
    let output = command.output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
    assert!(error.lines().count() == 1 && error.contains(reason), "{reason:?} is not in: {error}");
}

/// The arguments of each join command that `init` printed.
pub fn tokens(printed: &str) -> Vec<String> {
    let commands = printed.lines().filter_map(|line| line.strip_prefix("echo ")?.split_once(" | ashlar join -"));
    commands.map(|(token, options)| format!("{token}{options}")).collect()
}

#[test]
fn three_hosts_become_a_cluster_that_outlives_the_first() {
    let [h1, h2, h3, hypervisor] = [(); 4].map(|()| Host::new());
    let init = h1.init("--hosts h2,h3,hv --mds-nodes 3 --default-pool --start");
    let printed = tokens(&h1.ok(&init));
    assert_eq!(tokens(&h1.ok(&init)), printed);
    assert!(printed[0].ends_with(" --start --no-dashboard"));
    assert!(h1.read("logs/systemctl").contains("enable ashlar-mds --now"));
    assert_eq!(hypervisor.json(&hypervisor.join(&printed[2]))["roles"], json!(["osd", "gateway"]));
    h1.ok("osd create --disk a --disk b --size 256MiB --start");
    let create = "osd create --disk a --size 256MiB --start";
    h2.ok(&h2.join(&printed[0]));
    assert!(h2.ok(create).contains("1 more host"));
    assert_eq!(h1.json("pool list"), json!([]), "three OSDs on two hosts are not enough");
    h3.ok(&h3.join(&printed[1]));
    h3.ok(create);
    assert_eq!(h1.column("pool list", "replicas"), json!([3]));
    for (host, name) in [(&h1, "v1"), (&h2, "v2")] {
        host.ok(&format!("volume create {name} --size 16MiB"));
        assert_eq!(host.cli.attach(&[name]).address, host.nbd);
        Nbd::open(&host.nbd, name).must_write(0, &[7; 4096]);
    }
    assert!(tokens(&h1.ok(&init)).is_empty());

    wait_until("all nodes vote, and the hypervisor knows them", TIMEOUT, || {
        let (votes, known) = (h1.column("mds list", "votes"), hypervisor.read("credentials/mds-nodes"));
        if votes == json!([true, true, true]) && known.contains(&h3.mds) {
            Ok(())
        } else {
            Err(format!("{votes} {known}"))
        }
    });
    hypervisor.power_off();
    h1.power_off();
    assert!(!hypervisor.read("gateway.toml").contains(&h2.mds));
    hypervisor.ok(&hypervisor.join(&printed[2]));
    h2.ok("volume attach v1 --gateway hv --force");
    assert_eq!(Nbd::open(&hypervisor.nbd, "v1").read(0, 4096).expect("answered"), Ok(vec![7; 4096]));
}

#[test]
fn a_deleted_default_pool_stays_deleted() {
    let host = Host::new();
    let init = host.init("--default-pool --start");
    let create = |name| host.ok(&format!("osd create --disk {name} --host {name} --size 128MiB --start"));
    host.ok(&init);
    assert!(["a", "b", "c"].map(create)[2].contains("pool default has been created"));
    host.ok("pool delete default");
    host.power_off();
    host.ok(&init);
    assert!(!["a", "b", "c", "d"].map(create).concat().contains("The pool"));
    assert_eq!(host.json("pool list"), json!([]));
}

#[test]
fn concurrent_joins_add_no_more_nodes_than_wanted() {
    let (h1, others) = (Host::new(), [(); 4].map(|()| Host::new()));
    h1.ok(&h1.init("--mds-nodes 3 --start"));
    h1.ok(&format!("mds add 2 127.0.0.1:{}", free_port()));
    h1.ok("mds remove 2");
    let tokens = ["a", "b", "c", "d"].map(|name| h1.ok(&format!("host add {name} --roles mds")) + " --start");
    std::thread::scope(|scope| {
        for (host, token) in others.iter().zip(&tokens) {
            scope.spawn(move || host.ok(&host.join(token)));
        }
    });
    assert_eq!(h1.column("mds list", "id"), json!([1, 3, 4]));
    let spare: Vec<&Host> = others.iter().filter(|host| !host.path("mds.toml").exists()).collect();
    assert_eq!(spare.len(), 2);
    assert_eq!(h1.json("host add e")["roles"], json!(["osd", "gateway"]));

    let add = format!("mds add 5 {} --start", spare[0].mds);
    h1.refuses(&add, "cannot use --start");
    assert_eq!(spare[0].ok(&add), spare[0].ok(&add));
    assert!(spare[0].cli.pid("mds").is_some());
}

#[test]
fn an_unfinished_join_is_finished_by_its_own_host_only() {
    let [h1, h2, thief] = [(); 3].map(|()| Host::new());
    let token = tokens(&h1.ok(&h1.init("--hosts h2 --mds-nodes 3"))).remove(0);
    let join = h2.join(&token);
    h2.refuses(&join, "cannot reach the cluster");
    let attempt = h2.path("credentials").read_dir().expect("listed").flatten().next().expect("saved keys").path();
    let unanswered = fs::read(&attempt).expect("readable");
    h1.ok(&h1.init("--start"));
    let joined = h2.json(&join);
    thief.refuses(&thief.join(&token), "has been used");

    // The state after a lost reply.
    h2.remove(&["host.toml", "mds.toml", "gateway.toml", "credentials/authority.pem"]);
    ["mds", "osd", "gateway", "api", "admin"].iter().for_each(|role| h2.remove(&[&format!("credentials/{role}.pem")]));
    fs::write(&attempt, unanswered).expect("written");
    assert_eq!(h2.json(&join), joined);
    for lost in ["credentials/osd.pem", "credentials/authority.pem", "mds.toml", "gateway.toml", "host.toml"] {
        h2.remove(&[lost]);
        assert_eq!(h2.json(&join), joined);
        assert!(h2.path(lost).exists(), "{lost}");
    }
    assert_eq!(h1.column("mds list", "id"), json!([1, 2]));

    thief.ok(&thief.init(""));
    thief.remove(&["host.toml"]);
    thief.refuses(&thief.join(&h1.ok("host add h3")), "holds credentials of cluster");
    h1.ok("host revoke h2 --force");
    h2.refuses(&join, "revoked");
    assert!(tokens(&h1.ok(&h1.init("--hosts h2"))).is_empty());
}

#[test]
fn a_start_that_cannot_work_says_why_and_can_be_repeated() {
    let host = Host::new();
    let init = host.init("--hosts h2 --start");
    assert_refused(host.command(&init).env("PATH", host.path("run")), "systemd is not available");
    host.refuses(&format!("init --address {} --dir other --start", host.mds), "does not read");
    host.refuses(&host.init("--hosts h2,h1"), "used twice");
    let taken = TcpListener::bind(&host.nbd).expect("a free port");
    host.refuses(&init.replace(&host.mds, &host.nbd), "cannot listen");
    assert!(!host.path("other").exists() && !host.path("credentials").exists());

    host.refuses(&init, "in use");
    let authority = host.read("credentials/authority.pem");
    drop(taken);
    assert_eq!(host.json(&init)["started"], json!(["ashlar-mds", "ashlar-gateway"]));
    host.refuses(&host.init("--rack r1"), "a different --rack");
    assert_eq!(host.read("credentials/authority.pem"), authority);
}

#[test]
fn osd_create_checks_all_disks_first_and_resumes_with_the_same_ids() {
    let host = Host::new();
    host.ok(&host.init("--start"));
    fs::write(host.path("used"), [1; 8192]).expect("written");
    host.refuses("osd create --disk a --disk used --size 128MiB", "--wipe");
    host.refuses("osd create --disk a --disk run/../a --size 128MiB", "the same disk");
    // Without a cluster, so that not even a regression could format this machine's disks.
    Host::new().refuses("osd create --all-available --wipe", "cannot be used with");
    assert!(!host.path("a").exists());

    let create = "osd create --disk a --disk b --size 128MiB";
    assert_eq!(host.column(create, "osd"), json!([1, 2]));
    let unfinish = || fs::rename(host.path("osd-2.toml"), host.path("osd-2.pending")).expect("renamed");
    let resume = || assert_eq!(host.column(create, "created"), json!([false, true]));
    // Interrupted after formatting, before formatting, and before the id was recorded.
    unfinish();
    resume();
    unfinish();
    host.remove(&["b"]);
    resume();
    host.remove(&["b", "osd-2.toml"]);
    fs::write(host.path("osd-id.requested"), "1").expect("written");
    resume();
    assert_eq!(host.column("osd list", "id"), json!([1, 2]));

    let wipe = format!("{create} --wipe --start");
    assert_eq!(host.column(&wipe, "created"), json!([false, false]));
    host.ok("pool create p --replicas 2");
    host.power_off();
    host.ok(&host.init("--start"));
    wait_until("the OSDs are down", TIMEOUT, || {
        let up = host.column("osd list", "up");
        if up == json!([false, false]) { Ok(()) } else { Err(up.to_string()) }
    });
    host.refuses(&wipe, "still has replicas");
    fs::copy(host.path("a"), host.path("copy")).expect("copied");
    host.refuses("osd create --disk copy", "holds osd.1");
}

#[test]
fn files_that_root_writes_belong_to_the_owner_of_the_directory() {
    const OWNER: u32 = 65534;
    let [h1, h2] = [(); 2].map(|()| Host::new());
    if !rustix::process::geteuid().is_root() || chown(h2.cli.dir(), Some(OWNER), Some(OWNER)).is_err() {
        return skipped("files_that_root_writes_belong_to_the_owner_of_the_directory", "changing owners needs root");
    }
    h1.ok(&h1.init("--mds-nodes 3 --start"));
    h2.ok(&h2.join(&h1.ok("host add h2")));
    h2.ok("osd create --disk a --size 128MiB");
    h2.ok("host refresh");
    let files = ["", "credentials"].into_iter().flat_map(|name| h2.path(name).read_dir().expect("listed").flatten());
    let mut of_root: Vec<_> =
        files.filter(|file| file.metadata().expect("there").uid() != OWNER).map(|file| file.file_name()).collect();
    of_root.sort();
    assert_eq!(of_root, ["logs", "run"]);
}
