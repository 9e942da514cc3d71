//! Which of a gateway's threads handle requests, according to the kernel's counters for each thread.

use crate::gateways::attach_to_both;
use crate::iscsi_host::{Host, both_ways};
use ashlar_guest::{Guest, Request};
use ashlar_test_kit::{Cluster, Nbd, wait_until};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const REQUESTS: u64 = 500;
const SLEEPS: &[&str] = &["voluntary_ctxt_switches"];
const SWITCHES: &[&str] = &["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"];
const PATIENCE: Duration = Duration::from_secs(60);

fn start(settings: &str) -> Cluster {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    for gateway in ["gateway", "gateway.2"] {
        let path = cluster.dir().join(gateway).join("config.toml");
        let config = std::fs::read_to_string(&path).expect("ours");
        std::fs::write(path, format!("io_threads = 3\n{settings}\n{config}")).expect("ours");
    }
    cluster.ok(&["gateway", "restart"]);
    cluster
}

/// The sum of some counters of context switches, by thread name.
fn switches(cluster: &Cluster, gateway: &str, counters: &[&str]) -> BTreeMap<String, u64> {
    let pid = cluster.pid(gateway).expect("it runs");
    let mut threads = BTreeMap::new();
    for task in std::fs::read_dir(format!("/proc/{pid}/task")).expect("procfs").flatten() {
        // A thread may have ended meanwhile.
        let Ok(status) = std::fs::read_to_string(task.path().join("status")) else { continue };
        let fields: BTreeMap<&str, &str> = status.lines().filter_map(|line| line.split_once(":\t")).collect();
        for field in counters {
            *threads.entry(fields["Name"].to_owned()).or_default() += fields[field].parse::<u64>().expect("a number");
        }
    }
    threads
}

/// The threads whose counters rise with `request`. Chores wake others too, so a round is repeated until there are `count`.
fn threads(
    cluster: &Cluster,
    gateway: &str,
    counters: &[&str],
    count: usize,
    mut request: impl FnMut(),
) -> Vec<String> {
    let mut active = BTreeMap::new();
    wait_until(&format!("requests do not wake exactly {count} threads"), PATIENCE, || {
        let before = switches(cluster, gateway, counters);
        (0..REQUESTS).for_each(|_| request());
        active = switches(cluster, gateway, counters);
        active.retain(|name, count| *count > before.get(name).unwrap_or(&0) + REQUESTS / 4);
        if active.len() == count { Ok(()) } else { Err(format!("{active:?} after {before:?}")) }
    });
    active.into_keys().collect()
}

fn only_thread(cluster: &Cluster, gateway: &str, request: impl FnMut()) -> String {
    threads(cluster, gateway, SWITCHES, 1, request).remove(0)
}

#[test]
fn volumes_use_all_io_threads_and_each_stays_on_one_also_after_a_restart_in_place() {
    let cluster = start("");
    for name in ["a", "b", "c"] {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
    }
    let mut clients = ["a", "b"].map(|name| cluster.attach(&[name, "--gateway", "gateway.1"]).connect());
    let mut guest = Guest::on(&crate::vhost::attach(&cluster, &["c", "--gateway", "gateway.1"]));
    let mut threads = || {
        let mut threads = BTreeSet::new();
        for nbd in &mut clients {
            threads.insert(only_thread(&cluster, "gateway", || drop(nbd.must_read(0, 512))));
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
    let cluster = start("");
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let (target, portals) = both_ways(&attach_to_both(&cluster));
    let mut host = Host::new("a", &target, &portals);
    for (path, gateway) in [(0, "gateway"), (1, "gateway.2"), (0, "gateway")] {
        assert_eq!(only_thread(&cluster, gateway, || host.read_at(path, 0)), "ashlar-io-0");
    }
}

/// A volume's first queue stays beside its session. The link to `osd.1` is on the second of the added threads.
const QUEUE_THREADS: [&[&str]; 3] =
    [&["ashlar-io-0", "ashlar-io-2"], &["ashlar-io-0", "ashlar-io-1", "ashlar-io-2"], &["ashlar-io-0", "ashlar-io-2"]];

#[test]
fn an_encrypted_volume_on_several_threads_keeps_its_data_through_a_new_key_and_an_osds_restart() {
    let cluster = start("threads_per_volume = 2");
    cluster.ok(&["volume", "create", "v", "--size", "8MiB", "--encrypt"]);
    let address = cluster.attach(&["v", "--gateway", "gateway.1"]).address;
    let (mut nbd, mut expected) = (Nbd::open(&address, "v"), vec![0; 8 << 20]);
    let rekey = || drop(cluster.ok(&["volume", "rekey", "v"]));
    let restart = || drop((cluster.ok(&["osd", "kill", "1"]), cluster.up_again(&[])));
    for (round, change) in (1..).zip([&rekey as &dyn Fn(), &restart]) {
        // Whole blocks across the end of a chunk, and a part of a block.
        for (offset, len) in [((4 << 20) - 8192 * round, 65536), (4 << 20, 100 + round)] {
            expected[offset..offset + len].fill((len / 100 + round) as u8);
            nbd.must_write(offset as u64, &expected[offset..offset + len]);
        }
        change();
        assert!(nbd.must_read(0, 8 << 20) == expected);
    }
    // This session has no codec, so it shows that both store the same form.
    cluster.ok(&["snapshot", "create", "v@s"]);
    let copy = cluster.dir().join("copy.raw");
    cluster.ok(&["volume", "export", "v@s", copy.to_str().expect("UTF-8")]);
    assert!(std::fs::read(copy).expect("exported") == expected);
}

#[test]
fn the_queues_of_one_guest_use_several_threads_also_after_a_restart_in_place() {
    let cluster = start("threads_per_volume = 3");
    cluster.ok(&["volume", "create", "v", "--size", "8MiB", "--encrypt"]);
    let mut guest = Guest::new(3, 16);
    guest.connect(&crate::vhost::attach(&cluster, &["v", "--gateway", "gateway.1"])).expect("served");
    for round in 1..=2 {
        // All queues write sectors of the same block at once.
        for (sector, queue) in (0..).zip(&mut guest.queues) {
            queue.submit(&Request::write(sector * 512, &[round; 512]));
        }
        if round == 2 {
            cluster.ok(&["gateway", "restart"]);
        }
        guest.queues.iter_mut().for_each(|queue| assert_eq!(queue.answer().status, 0));
        for (queue, expected) in guest.queues.iter_mut().zip(QUEUE_THREADS) {
            let read = || {
                queue.submit(&Request::read(0, 1536));
                assert_eq!(queue.answer().data, [round; 1536]);
            };
            assert_eq!(threads(&cluster, "gateway", SWITCHES, expected.len(), read), expected);
        }
    }
}

#[test]
fn the_nbd_connections_of_one_volume_use_several_threads() {
    let cluster = start("threads_per_volume = 3");
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let address = cluster.attach(&["v", "--gateway", "gateway.1"]).address;
    let mut clients = [(); 3].map(|()| Nbd::open(&address, "v"));
    clients[2].must_write(0, &[7; 512]);
    for (nbd, expected) in clients.iter_mut().zip(QUEUE_THREADS) {
        let read = || assert_eq!(nbd.must_read(0, 512), [7; 512]);
        assert_eq!(threads(&cluster, "gateway", SWITCHES, expected.len(), read), expected);
    }
}

#[test]
fn a_polling_gateway_needs_no_kicks_and_sleeps_only_when_it_is_idle() {
    let cluster = start("poll_microseconds = 100000");
    for name in ["a", "b"] {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
    }
    let mut nbd = cluster.attach(&["a", "--gateway", "gateway.1"]).connect();
    threads(&cluster, "gateway", SLEEPS, 0, || drop(nbd.must_read(0, 512)));
    let mut guest = Guest::on(&crate::vhost::attach(&cluster, &["b", "--gateway", "gateway.1"]));
    let mut kicks = || {
        guest.queues[0].add(&Request::read(0, 512));
        let has_kicked = guest.queues[0].kick();
        assert_eq!(guest.queues[0].answer().status, 0);
        has_kicked
    };
    assert!((0..REQUESTS).filter(|_| kicks()).count() < REQUESTS as usize / 4);
    let pid = cluster.pid("gateway").expect("it runs");
    wait_until("the idle gateway keeps polling", PATIENCE, || {
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("procfs").flatten();
        let mut states = tasks.flat_map(|task| std::fs::read_to_string(task.path().join("stat")));
        states.find(|state| state.contains("(ashlar-io-") && !state.contains(") S ")).map_or(Ok(()), Err)?;
        if kicks() { Ok(()) } else { Err("the guest does not kick".to_owned()) }
    });
}
