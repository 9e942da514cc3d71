//! Which of a gateway's threads handle requests, according to the kernel's counters for each thread.

use crate::gateways::attach_to_both;
use crate::iscsi_host::{Host, both_ways};
use crate::support::Cluster;
use crate::support::nbd::Nbd;
use crate::support::tools::wait_until;
use ashlar_guest::{Guest, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const REQUESTS: u64 = 500;
const PATIENCE: Duration = Duration::from_secs(60);

fn start(io_threads: usize) -> Cluster {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    for gateway in ["gateway", "gateway.2"] {
        let path = cluster.dir().join(gateway).join("config.toml");
        let config = std::fs::read_to_string(&path).expect("ours");
        std::fs::write(path, format!("io_threads = {io_threads}\n{config}")).expect("ours");
    }
    cluster.ok(&["gateway", "restart"]);
    cluster
}

/// Context switches by thread name.
fn switches(cluster: &Cluster, gateway: &str) -> BTreeMap<String, u64> {
    let pid = cluster.pid(gateway).expect("it runs");
    let mut threads = BTreeMap::new();
    for task in std::fs::read_dir(format!("/proc/{pid}/task")).expect("procfs").flatten() {
        // A thread may have ended meanwhile.
        let Ok(status) = std::fs::read_to_string(task.path().join("status")) else { continue };
        let fields: BTreeMap<&str, &str> = status.lines().filter_map(|line| line.split_once(":\t")).collect();
        for field in ["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"] {
            *threads.entry(fields["Name"].to_owned()).or_default() += fields[field].parse::<u64>().expect("a number");
        }
    }
    threads
}

/// The only thread that runs for `request`. Chores wake others too, so a round that they disturb is repeated.
fn only_thread(cluster: &Cluster, gateway: &str, mut request: impl FnMut()) -> String {
    let mut active = BTreeMap::new();
    wait_until("requests do not stay on one thread", PATIENCE, || {
        let before = switches(cluster, gateway);
        (0..REQUESTS).for_each(|_| request());
        active = switches(cluster, gateway);
        active.retain(|name, count| *count > before.get(name).unwrap_or(&0) + REQUESTS / 4);
        if active.len() == 1 { Ok(()) } else { Err(format!("{active:?} after {before:?}")) }
    });
    active.into_keys().next().expect("there is one")
}

#[test]
fn volumes_use_all_io_threads_and_each_stays_on_one_also_after_a_restart_in_place() {
    let cluster = start(3);
    for name in ["a", "b", "c"] {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
    }
    let mut clients = ["a", "b"]
        .map(|name| Nbd::connect(&cluster.attach(&[name, "--gateway", "gateway.1"]).address, name).expect("served"));
    let mut guest = Guest::on(&crate::vhost::attach(&cluster, &["c", "--gateway", "gateway.1"]));
    let mut threads = || {
        let mut threads = BTreeSet::new();
        for nbd in &mut clients {
            threads
                .insert(only_thread(&cluster, "gateway", || drop(nbd.read(0, 512).expect("connected").expect("read"))));
        }
        threads.insert(only_thread(&cluster, "gateway", || assert_eq!(guest.run(&Request::read(0, 512)).status, 0)));
        Vec::from_iter(threads)
    };
    assert_eq!(threads(), ["ashlar-io-0", "ashlar-io-1", "ashlar-io-2"]);
    cluster.ok(&["gateway", "restart"]);
    assert_eq!(threads(), ["ashlar-io-0", "ashlar-io-1", "ashlar-io-2"]);
}

#[test]
fn an_iscsi_session_shares_its_volumes_thread_also_after_a_failover() {
    let cluster = start(3);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    let mut host = Host::new("a", &target, &portals);
    for (path, gateway) in [(0, "gateway"), (1, "gateway.2"), (0, "gateway")] {
        host.prefer(path);
        assert_eq!(only_thread(&cluster, gateway, || drop(host.read(0))), "ashlar-io-0");
    }
}
