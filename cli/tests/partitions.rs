//! Five hosts that are network namespaces, cut from each other and lost, while `fio --verify` and guests with the per-sector oracle work through both
//! gateways. Judged by progress and by data, never by the clock; stalls are only printed.
//! A test program of its own, so that its eleven daemons don't compete with those of other tests.

use ashlar_test_kit::binary;
use ashlar_test_kit::hosts::{Cluster, Daemon, Guest, Host, Load, Network, Result, wait_until};
use ashlar_test_kit::process::Process;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, ClusterId, OsdId};
use ashlar_wire::{Hello, Message, PeerHello, encode};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DRAWN: usize = 12;
/// So many requests in a row meet nearly every PG, and surely every OSD.
const REQUESTS: u64 = 200;

/// Nothing goes from the first to the second.
#[derive(Clone, Debug)]
struct Partition {
    from: Vec<Host>,
    to: Vec<Host>,
    is_both_ways: bool,
}

impl Partition {
    /// Each host against each other one that it talks to (partial) and against all (full); one way, the other way, and both.
    fn all() -> Vec<Partition> {
        let mut all = Vec::new();
        for host in Host::ALL {
            let singly = host.others().into_iter().filter(|other| host < *other && matches!(host, Host::Storage(_)));
            for others in singly.map(|other| vec![other]).chain([host.others()]) {
                all.push(Partition { from: vec![host], to: others.clone(), is_both_ways: true });
                all.push(Partition { from: vec![host], to: others.clone(), is_both_ways: false });
                all.push(Partition { from: others, to: vec![host], is_both_ways: false });
            }
        }
        all
    }

    fn isolates(&self, host: Host) -> bool {
        self.from == host.others() || self.to == host.others()
    }
}

/// Past the test runner's capture.
fn say(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Writes blocks all over a volume and verifies them, or only verifies what it wrote in that round.
fn fio(uri: &str, round: u64, is_writing: bool) {
    let mut command = Process::command("fio");
    command
        .args("--name=verify --thread --ioengine=nbd --rw=write:1020k --bs=4k --size=128m --io_size=512k".split(' '));
    command.args("--iodepth=4 --rate_iops=100 --verify=pattern --verify_fatal=1 --verify_state_save=0".split(' '));
    // Round and offset: a checksum would also be right of what the round before has left.
    command.args([format!("--uri={uri}"), format!("--verify_pattern={:#x}%o", 0xa500_0000 + round)]);
    let output = command.args((!is_writing).then_some("--verify_only")).output().expect("setpriv was found before");
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("READ:"), "fio on {uri}: {said}");
}

struct Rig {
    cluster: Cluster,
    /// By gateway.
    guests: [Guest; 2],
    /// Volumes of fio, likewise, and the round that wrote each last.
    fio: [(String, u64); 2],
    is_long: bool,
}

impl Rig {
    fn new(network: Network, folder: &Path, is_long: bool) -> Result<Rig> {
        let disks: Vec<PathBuf> = (1..=6).map(|id| folder.join(format!("disk-{id}"))).collect();
        for disk in &disks {
            std::fs::File::create(disk).and_then(|file| file.set_len(1 << 30)).expect("a sparse file");
        }
        let cluster = Cluster::new(network, &binary(), folder, &disks)?;
        let guests = [Guest::start(&cluster, 1, 1, Load::Mixed)?, Guest::start(&cluster, 2, 2, Load::Mixed)?];
        let fio = [(cluster.volume("fio-1", 128 << 20, 1)?, 0), (cluster.volume("fio-2", 128 << 20, 2)?, 0)];
        Ok(Rig { cluster, guests, fio, is_long })
    }

    /// While fio goes round after round through these gateways. It can't outlive its own.
    fn under_fio(&mut self, gateways: &[u8], faults: impl FnOnce(&mut Rig) -> Result<()>) -> Result<()> {
        let (stop, mut volumes) = (AtomicBool::new(false), self.fio.clone());
        let result = std::thread::scope(|scope| {
            for (_, (uri, round)) in (1..).zip(&mut volumes).filter(|(gateway, _)| gateways.contains(gateway)) {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        *round += 1;
                        fio(uri, *round, true);
                    }
                });
            }
            let result = faults(self);
            stop.store(true, Ordering::Relaxed);
            if let Err(error) = &result {
                say(&format!("{error}\n{:?}", self.cluster.ask("health")));
                // Also lets go of an fio that waits.
                for daemon in Daemon::all() {
                    say(&format!("{daemon:?}:\n{}", self.cluster.last_words(daemon)));
                    self.cluster.kill(daemon);
                }
            }
            result
        });
        self.fio = volumes;
        result
    }

    fn served(&mut self, gateways: &[u8]) -> Result<()> {
        let guests = (1..).zip(&mut self.guests).filter(|(gateway, _)| gateways.contains(gateway));
        std::thread::scope(|scope| {
            let waits: Vec<_> = guests.map(|(_, guest)| scope.spawn(|| guest.wait_for(REQUESTS))).collect();
            waits.into_iter().try_for_each(|wait| wait.join().expect("no panic"))
        })
    }

    /// While a fault lasts, these gateways serve, and configurations come to rest.
    fn endure(&mut self, gateways: &[u8]) -> Result<()> {
        self.served(gateways)?;
        // The revision never comes to rest: the report of a lasting fault is renewed every two seconds.
        let mut epochs = self.pg_epochs()?;
        wait_until("configurations stop changing", || {
            self.served(gateways)?;
            let before = std::mem::replace(&mut epochs, self.pg_epochs()?);
            Ok((before != epochs).then(|| format!("{epochs} epochs")))
        })
    }

    fn pg_epochs(&mut self) -> Result<u64> {
        Ok(self.cluster.ask("status")?["pg_epochs"].as_u64().expect("a number"))
    }

    fn wait_for_problem(&mut self, words: &str) -> Result<()> {
        self.cluster.wait_for(words, "status", |status| status["problems"].to_string().contains(words))
    }

    fn mend(&mut self, what: &str) -> Result<()> {
        let stalls = |guests: &[Guest; 2]| guests.each_ref().map(|guest| guest.take_latencies().max() / 1000);
        let during = stalls(&self.guests);
        self.cluster.mend()?;
        if self.is_long {
            self.cluster.wait_healthy()?;
        }
        self.guests.iter_mut().try_for_each(|guest| guest.wait_for(REQUESTS / 10))?;
        say(&format!(
            "hosts: {what}: the guests waited at most {during:?} ms, and {:?} ms as it healed",
            stalls(&self.guests)
        ));
        Ok(())
    }

    fn partition(&mut self, partition: &Partition) -> Result<()> {
        let Partition { from, to, is_both_ways } = partition;
        let what = format!(
            "{from:?} {} {to:?}, leader in rack {}",
            if *is_both_ways { "<-/->" } else { "-/->" },
            self.cluster.leader()?
        );
        self.cluster.network.cut(from, to)?;
        if *is_both_ways {
            self.cluster.network.cut(to, from)?;
        }
        let connected: Vec<u8> = (1..=2).filter(|gateway| !partition.isolates(Host::Gateway(*gateway))).collect();
        self.endure(&connected).inspect_err(|_| say(&what))?;
        if (1..=3).any(|rack| partition.isolates(Host::Storage(rack))) {
            self.wait_for_problem("OSD_CUT_OFF")?;
        }
        self.mend(&what)
    }

    /// For shorter and for longer than it takes to notice.
    fn flap(&mut self, host: Host, rng: &mut Rng) -> Result<()> {
        for down_ms in [100, 900, 2000, 400] {
            self.cluster.network.set_link(host, false)?;
            std::thread::sleep(Duration::from_millis(down_ms + rng.below(400)));
            self.cluster.network.set_link(host, true)?;
            std::thread::sleep(Duration::from_millis(100 + rng.below(900)));
        }
        self.mend(&format!("the link of {host} flaps"))
    }

    fn lose_the_leaders_host(&mut self) -> Result<()> {
        self.cluster.lose(Host::Storage(self.cluster.leader()?))?;
        self.endure(&[1, 2])?;
        self.wait_for_problem("the metadata leader gets no response from")?;
        self.cluster.ask("volume create without-a-host --size 1GiB")?;
        self.mend("the leader's host is lost")
    }

    fn lose_all_metadata_nodes(&mut self) -> Result<()> {
        // A configuration that only some have heard of could not be completed.
        self.cluster.wait_healthy()?;
        self.endure(&[1, 2])?;
        (1..=3).for_each(|id| self.cluster.kill(Daemon::Mds(id)));
        (0..3).try_for_each(|_| self.served(&[1, 2]))?;
        self.mend("all metadata nodes are down")
    }

    /// An OSD answers a hello without TLS, if only to deny it, on its own host and on no other.
    fn check_tls_between_hosts(&self) -> Result<()> {
        let (status, osds) = (self.cluster.ask("status")?, self.cluster.ask("osd list")?);
        let cluster = status["cluster"].as_str().expect("an id").parse::<ClusterId>().expect("an id");
        let (to, address) = (OsdId(osds[0]["id"].as_u64().expect("an id") as u32), osds[0]["address"].as_str());
        let address: SocketAddr = address.and_then(|address| address.parse().ok()).expect("an address");
        let from = PeerHello::Osd { id: OsdId(99), boot: BootId(9) };
        let (hello, network) =
            (encode(&Message::Hello(Hello { cluster, to, from, connection: 1 }), cluster), &self.cluster.network);
        for host in Host::ALL {
            let ask = || -> Result<bool> {
                network.enter_host(host)?;
                let mut stream = TcpStream::connect(address).expect("connected");
                Ok(stream.write_all(&hello.head).and_then(|()| stream.read_exact(&mut [0; 512])).is_ok())
            };
            let is_answered = std::thread::scope(|scope| scope.spawn(ask).join().expect("no panic"))?;
            assert_eq!(is_answered, host.ip() == address.ip().to_string(), "from {host}");
        }
        Ok(())
    }

    fn lose_the_first_rack(&mut self) -> Result<()> {
        self.guests[0].expect_disconnect();
        self.cluster.lose(Host::Storage(1))?;
        self.cluster.lose(Host::Gateway(1))?;
        self.endure(&[2])?;
        self.mend("a rack is lost")?;
        (0..2).try_for_each(|_| self.served(&[1]))
    }

    fn restart_everything(&mut self) -> Result<()> {
        self.guests.iter().for_each(Guest::expect_disconnect);
        Daemon::all().for_each(|daemon| self.cluster.kill(daemon));
        self.mend("everything is killed and started")
    }
}

#[test]
fn partitions_and_lost_hosts_cost_no_data_and_stop_no_guest_that_has_a_path() -> Result<()> {
    let network = match Network::new() {
        Ok(network) if Process::command("fio").arg("--enghelp=nbd").output().is_ok_and(|ran| ran.status.success()) => {
            network
        }
        other => {
            say(&format!("SKIPPED hosts: it takes root, iproute2, nftables and fio with NBD: {:?}", other.err()));
            return Ok(());
        }
    };
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let (seed, is_long) =
        (number_in("ASHLAR_TEST_SEED").unwrap_or_else(now), number_in("ASHLAR_TEST_ROUNDS") > Some(1));
    say(&format!("hosts: ASHLAR_TEST_SEED={seed} draws the same partitions again"));
    let (mut rng, mut partitions) = (Rng::new(seed), Partition::all());
    partitions.sort_by_cached_key(|_| rng.below(u32::MAX.into()));
    partitions.truncate(if is_long { usize::MAX } else { DRAWN });

    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut rig = Rig::new(network, folder.path(), is_long)?;
    rig.check_tls_between_hosts()?;
    rig.under_fio(&[1, 2], |rig| {
        rig.lose_all_metadata_nodes()?;
        partitions.iter().try_for_each(|partition| rig.partition(partition))?;
        let flapping = if is_long { Host::ALL.to_vec() } else { vec![Host::ALL[rng.below(5) as usize]] };
        flapping.into_iter().try_for_each(|host| rig.flap(host, &mut rng))?;
        rig.lose_the_leaders_host()
    })?;
    rig.under_fio(&[2], Rig::lose_the_first_rack)?;
    rig.under_fio(&[], Rig::restart_everything)?;
    rig.fio.iter().for_each(|(uri, round)| fio(uri, *round, false));
    rig.guests.into_iter().try_for_each(Guest::finish)?;
    rig.cluster.ask("scrub --deep --wait")?;
    rig.cluster.wait_healthy()
}
