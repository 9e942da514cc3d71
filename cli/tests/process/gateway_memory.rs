//! The gateway's peak memory in every front end, while hosts repeat their writes during a pool outage, and while peers
//! without credentials connect. Each test offers far more data than its cap.
//!
//! The cap is on the kernel's high-water mark of resident memory. An rlimit would count the address space that the
//! allocator reserves, and a cgroup needs privileges.

use crate::nbd_hostile::resident_bytes;
use ashlar_guest::{Guest, Request};
use ashlar_memory_disk::nvme::{Command, Controller, Queue};
use ashlar_test_kit::iscsi::{GOOD, Session, TASK_SET_FULL, TO_FULL_FEATURE_PHASE, WRITE_10, login_header, transfer};
use ashlar_test_kit::nbd::{CMD_READ, CMD_WRITE, IHAVEOPT, greet};
use ashlar_test_kit::process::{raise_open_file_limit, resident};
use ashlar_test_kit::{Cluster, Nbd, freeze, signal, wait_until};
use ashlar_types::nvme::DISCOVERY_NQN;
use rustix::process::Signal;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a test watches for something that must not happen.
const WATCH_TIME: Duration = Duration::from_secs(2);
const HOST: &str = "nqn.2026-12.test:a";
/// Fewer than any front end lets wait for their login, so that none of them is evicted for the sake of a later one.
const STRANGERS: usize = 400;

/// The gateway's memory since this was created.
struct Meter {
    pid: i32,
    before: u64,
}

impl Meter {
    fn start(cluster: &Cluster) -> Meter {
        let pid = cluster.pid("gateway").expect("it runs");
        Meter { pid, before: resident_bytes(pid) }
    }

    fn peak_mib(&self) -> u64 {
        resident(self.pid).expect("the gateway lives").1.saturating_sub(self.before) >> 20
    }
}

/// The allowance is for the allocator, the state of connections, and code that is paged in.
#[track_caller]
fn assert_capped(peak_mib: u64, budget_mib: u64) {
    assert!(peak_mib <= budget_mib * 3 / 2 + 64, "the gateway grew by {peak_mib} MiB, with a budget of {budget_mib}");
}

/// A test that has not filled the budget has proved nothing.
#[track_caller]
fn assert_filled(peak_mib: u64, budget_mib: u64) {
    assert!(peak_mib >= budget_mib / 4, "only {peak_mib} MiB reached the gateway");
    assert_capped(peak_mib, budget_mib);
}

fn cluster() -> Cluster {
    raise_open_file_limit().expect("up to the hard limit");
    Cluster::up(&["--osds", "1"])
}

/// Returns the portal and the name of a new volume's target or subsystem.
fn target(cluster: &Cluster, volume: &str, options: &[&str]) -> (String, String) {
    cluster.ok(&["volume", "create", volume, "--size", "64MiB"]);
    let attached = cluster.json(&[&["volume", "attach", volume], options].concat());
    let name = attached["nqn"].as_str().or(attached["target"].as_str()).expect("a name");
    (attached["portals"][0].as_str().expect("a portal").to_owned(), name.to_owned())
}

/// Returns the OSD, which continues at SIGCONT.
fn stop_pool(cluster: &Cluster) -> i32 {
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    osd
}

fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).expect("the gateway listens");
    socket.set_nodelay(true).expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    socket.set_write_timeout(Some(TIMEOUT)).expect("a socket");
    socket
}

/// Returns when the gateway has read a write, which it shows by answering an empty request behind it.
fn hand_over_write(nbd: &mut Nbd, offset: u64, data: &[u8], timeout: Duration) -> io::Result<()> {
    nbd.stream.set_read_timeout(Some(timeout))?;
    nbd.stream.set_write_timeout(Some(timeout))?;
    nbd.send(CMD_WRITE, 0, offset, data.len() as u32, data)?;
    let empty = nbd.send(CMD_READ, 0, 0, 0, &[])?;
    assert_eq!(nbd.receive()?.0, empty, "a write ended during the outage");
    Ok(())
}

#[test]
fn nbd_writes_that_are_repeated_during_an_outage_are_capped() {
    const BUDGET_MIB: u64 = 320;
    let cluster = cluster();
    let address = cluster.volume("v", "64MiB").address;
    let mut first = Nbd::open(&address, "v");
    first.must_write(0, &[1; 4096]);
    let (meter, osd, data) = (Meter::start(&cluster), stop_pool(&cluster), vec![2; MIB]);
    for round in 0..3 * BUDGET_MIB {
        let mut nbd = Nbd::open(&address, "v");
        let has_room = round < BUDGET_MIB / 2;
        let timeout = if has_room { TIMEOUT } else { WATCH_TIME };
        if let Err(error) = hand_over_write(&mut nbd, (round % 64) << 20, &data, timeout) {
            assert!(!has_room, "write {round} was not read: {error}");
            break;
        }
    }
    assert_filled(meter.peak_mib(), BUDGET_MIB);
    signal(osd, Signal::CONT);
    first.must_write(0, &[3; 4096]);
}

/// Returns once the unit attentions of a new session are cleared.
fn log_in(portal: &str, target: &str, isid: u8) -> Session {
    let connected = Session::connect(portal, isid, TIMEOUT).expect("the gateway listens");
    let mut session = connected.log_in("iqn.2026-12.example:me", target).expect("logged in");
    // TEST UNIT READY is all zeroes.
    let is_ready = (0..8).any(|_| session.run([0; 16], &[], 0).expect("connected").status == GOOD);
    assert!(is_ready, "the unit is not ready");
    session
}

#[test]
fn iscsi_writes_that_are_repeated_during_an_outage_are_capped() {
    // What ended sessions may keep of their own, and the budget for immediate data.
    const BUDGET_MIB: u64 = 32 + 256;
    let cluster = cluster();
    let (portal, name) = target(&cluster, "v", &["--iscsi", "--open"]);
    let write_at = |sector: u32| transfer(WRITE_10, sector, 128);
    let (mut first, data) = (log_in(&portal, &name, 1), vec![2; 64 << 10]);
    assert_eq!(first.run(write_at(0), &data, 0).expect("connected").status, GOOD);
    let (meter, osd) = (Meter::start(&cluster), stop_pool(&cluster));
    for round in 0..3 * BUDGET_MIB as u32 {
        let mut session = log_in(&portal, &name, 2);
        for nth in 0..16 {
            session.send(write_at((round % 64 * 16 + nth) * 128), &data, 0).expect("connected");
        }
        let statuses = session.close().expect("the target closes too");
        assert!(statuses.iter().all(|status| *status == TASK_SET_FULL), "{statuses:?}");
        if !statuses.is_empty() {
            break;
        }
    }
    assert_filled(meter.peak_mib(), BUDGET_MIB);
    signal(osd, Signal::CONT);
    let mut last = log_in(&portal, &name, 2);
    wait_until("writes are still refused", TIMEOUT, || {
        match last.run(write_at(0), &data, 0).expect("connected").status {
            GOOD => Ok(()),
            status => Err(format!("status {status:#x}")),
        }
    });
}

/// A controller that has written, so that its volume stays open.
fn open_subsystem((portal, nqn): &(String, String)) -> Controller {
    let mut host = Controller::connect(portal, nqn, HOST, false).expect("served");
    host.io.succeed(Command::write(0, &[1; 4096])).expect("written");
    host
}

/// Returns when the gateway has read what was sent before, and the host has answered the resulting R2Ts. The command
/// is the second half of a fused pair, which the transport refuses at once.
fn synchronize(host: &mut Controller) {
    assert_ne!(host.io.run(Command::new(0).fused(2)).expect("connected").status, 0);
    assert!(host.io.queue.completions.is_empty(), "a command ended during the outage");
}

/// Connects, and sends eight commands.
fn repeat((portal, nqn): &(String, String), command: impl Fn(u64) -> Command) -> Controller {
    let mut host = Controller::connect(portal, nqn, HOST, false).expect("served");
    for nth in 0..8 {
        host.io.queue.send(command(nth * 2048));
    }
    synchronize(&mut host);
    host
}

#[test]
fn nvme_writes_that_are_repeated_during_an_outage_are_capped() {
    // For the commands of closed queues, and for the queue that is open.
    const BUDGET_MIB: u64 = 128 + 8;
    let cluster = cluster();
    let subsystem = target(&cluster, "v", &["--nvme", "--open"]);
    let _first = open_subsystem(&subsystem);
    let (meter, osd, data) = (Meter::start(&cluster), stop_pool(&cluster), vec![2; MIB]);
    for _ in 0..64 {
        synchronize(&mut repeat(&subsystem, |lba| Command::write(lba, &data)));
    }
    assert_filled(meter.peak_mib(), BUDGET_MIB);
    signal(osd, Signal::CONT);
    open_subsystem(&subsystem);
}

#[test]
fn nvme_volumes_share_one_budget() {
    let cluster = cluster();
    let subsystems: Vec<_> = (0..10).map(|nth| target(&cluster, &format!("v{nth}"), &["--nvme", "--open"])).collect();
    let _open: Vec<Controller> = subsystems.iter().map(open_subsystem).collect();
    stop_pool(&cluster);
    // Reads count like writes, so 128 MiB for each of nine volumes use up the budget without moving data.
    for subsystem in &subsystems[1..] {
        for _ in 0..16 {
            repeat(subsystem, |lba| Command::read(lba, MIB));
        }
    }
    let (meter, data) = (Meter::start(&cluster), vec![2; MIB]);
    for _ in 0..64 {
        repeat(&subsystems[0], |lba| Command::write(lba, &data));
    }
    assert_capped(meter.peak_mib(), 2);
}

#[test]
fn vhost_user_writes_that_are_repeated_during_an_outage_are_capped() {
    // The copies, and the pages of the guest that they were read from.
    const BUDGET_MIB: u64 = 32 + 32;
    const WRITES: u64 = 256;
    let cluster = cluster();
    cluster.ok(&["volume", "create", "v", "--size", "16MiB"]);
    let socket = crate::vhost::attach(&cluster, &["v"]);
    let mut guest = Guest::new(8, 1024);
    guest.connect(&socket).expect("served");
    assert_eq!(guest.run(&Request::write(0, &[1; 4096])).status, 0);
    let (meter, osd, data) = (Meter::start(&cluster), stop_pool(&cluster), vec![2; 64 << 10]);
    for queue in &mut guest.queues {
        for nth in 0..WRITES {
            queue.submit(&Request::write(nth << 16, &data));
        }
    }
    wait_until("the gateway has not taken the writes", TIMEOUT, || match meter.peak_mib() {
        peak if peak >= BUDGET_MIB / 2 => Ok(()),
        peak => Err(format!("{peak} MiB")),
    });
    let is_over = AtomicBool::new(false);
    let peak_mib = std::thread::scope(|threads| {
        // Each connection submits the writes again. The gateway lets it wait until those of the last one have ended.
        threads.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                guest.connect(&socket).expect("served");
            }
        });
        std::thread::sleep(WATCH_TIME);
        let peak_mib = meter.peak_mib();
        is_over.store(true, Ordering::SeqCst);
        signal(osd, Signal::CONT);
        peak_mib
    });
    assert_filled(peak_mib, BUDGET_MIB);
    for queue in &mut guest.queues {
        (0..WRITES).for_each(|_| assert_eq!(queue.answer().status, 0));
    }
}

/// Sends a message without its last byte. The gateway may close the connection at any point.
fn leave_unfinished(mut socket: TcpStream, header: &[u8], bytes: usize) -> TcpStream {
    let _ = socket.write_all(&[header, &vec![0; bytes - 1][..]].concat());
    socket
}

#[test]
fn unfinished_nbd_and_iscsi_logins_are_capped() {
    let cluster = cluster();
    let (address, (portal, name)) =
        (cluster.volume("a", "64MiB").address, target(&cluster, "b", &["--iscsi", "--open"]));
    let (meter, mut strangers) = (Meter::start(&cluster), Vec::new());
    // The longest login PDU, the longest NBD option, and more than either.
    for bytes in [8 << 10, 64 << 10, 2 * MIB].into_iter().cycle().take(STRANGERS) {
        let mut socket = connect(&address);
        greet(&mut socket).expect("an NBD server");
        let go = [&IHAVEOPT.to_be_bytes()[..], &7u32.to_be_bytes(), &(bytes as u32).to_be_bytes()].concat();
        strangers.push(leave_unfinished(socket, &go, bytes));
        let login = login_header(TO_FULL_FEATURE_PHASE, 3).with_u32(4, bytes as u32);
        strangers.push(leave_unfinished(connect(&portal), &login.0, bytes));
    }
    Nbd::open(&address, "a").must_write(0, &[1; 4096]);
    log_in(&portal, &name, 1);
    assert_capped(meter.peak_mib(), 32);
}

/// Fills an admin queue with commands that carry data, behind some whose data never comes.
fn fill_admin_queue(portal: &str, subsystem: &str, is_connected: bool) -> TcpStream {
    let (mut socket, mut queue) = (connect(portal), Queue::new(false));
    let command = Command::new(0x09).sending(&[0; 16 << 10]);
    queue.capsule_bytes = if is_connected { 1024 } else { 0 };
    for first in [Command::connect(subsystem, HOST, 0, u16::MAX), command.clone(), command.clone()] {
        queue.send(first);
    }
    queue.capsule_bytes = 16 << 10;
    for _ in 0..120 {
        queue.send(command.clone());
    }
    socket.write_all(&queue.output).expect("the gateway reads");
    let mut buffer = [0; 4096];
    while queue.completions.len() < 100 {
        let len = socket.read(&mut buffer).expect("the gateway refuses what it does not keep");
        assert_ne!(len, 0, "the gateway closed the connection");
        queue.receive(&buffer[..len]);
    }
    socket
}

#[test]
fn nvme_connections_without_credentials_are_capped() {
    let cluster = cluster();
    let (portal, secured) = target(&cluster, "secured", &["--nvme", "--dhchap", "--host-nqn", HOST]);
    let open = target(&cluster, "open", &["--nvme", "--open"]);
    let meter = Meter::start(&cluster);
    // Before Connect, before authentication, and in discovery.
    let stages = [(secured.as_str(), false), (secured.as_str(), true), (DISCOVERY_NQN, true)];
    let stages = stages.into_iter().cycle().take(STRANGERS);
    let _strangers: Vec<_> = stages.map(|(nqn, is_connected)| fill_admin_queue(&portal, nqn, is_connected)).collect();
    open_subsystem(&open);
    assert_capped(meter.peak_mib(), 32);
}
