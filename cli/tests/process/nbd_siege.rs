//! What hostile clients cost a steady one, and the gateway's memory. On demand, on a quiet machine:
//! `TMPDIR=/dev/shm benches/awake cargo test --release -p ashlar --test process -- nbd_siege --ignored --nocapture`. `NBD_SIEGE=idle,never` chooses those with one of these words.
//!
//! The steady client reads 4 KiB at a time from a volume of its own. It is timed before each siege, while the hostile connections arrive, and
//! while they stay. They arrive at a fixed pace, so that on a small machine the figure is not the attacker's own use of the processors.
//! A p99 is noisy, so each siege is repeated (`NBD_SIEGE_ROUNDS`), in turns with the others and with two that leave the gateway alone.
//! With `NBD_SIEGE_APART` set, the attacker and the metadata service have one processor and all else has the others, as if they were on other hosts.

use crate::nbd_hostile::resident_bytes;
use ashlar_test_kit::nbd::{CMD_READ, CMD_WRITE, OPT_STRUCTURED_REPLY};
use ashlar_test_kit::process::raise_open_file_limit;
use ashlar_test_kit::{Cluster, Nbd};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Together less than a silent client is given in the handshake.
const COMING: Duration = Duration::from_secs(4);
const STAYING: Duration = Duration::from_secs(2);
const ROUNDS: usize = 5;
const MIB: u32 = 1 << 20;
/// As many as it takes to use all that a gateway lets its exports have.
const VICTIMS: [&str; 4] = ["a", "b", "c", "d"];

/// A server that only accepts and closes: what a siege costs the steady client on this machine without any work of the gateway.
static ELSEWHERE: LazyLock<SocketAddr> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
});

struct Processors {
    /// Of the gateway, the OSDs and the steady client.
    near: CpuSet,
    far: CpuSet,
}

static PROCESSORS: LazyLock<Processors> = LazyLock::new(|| {
    let mut near = sched_getaffinity(None).expect("this thread's");
    if std::env::var_os("NBD_SIEGE_APART").is_none() {
        return Processors { near, far: near };
    }
    let (last, mut far) = ((0..CpuSet::MAX_CPU).rfind(|cpu| near.is_set(*cpu)).expect("one"), CpuSet::new());
    near.unset(last);
    far.set(last);
    Processors { near, far }
});

fn placed_cluster() -> Cluster {
    sched_setaffinity(None, &PROCESSORS.near).expect("a second processor");
    let cluster = Cluster::up(&[]);
    let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.pid("mds.1").expect("runs"))).expect("runs");
    for thread in threads.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        sched_setaffinity(Pid::from_raw(thread), &PROCESSORS.far).expect("a thread of ours");
    }
    cluster
}

/// Makes one connection, to an address and an export.
type Attack = fn(&str, &str) -> io::Result<TcpStream>;

type Siege = (&'static str, u32, Attack);

const SIEGES: [Siege; 10] = [
    ("do not come", 100, |_, _| Err(io::ErrorKind::NotConnected.into())),
    ("come to another server", 10_000, |_, _| TcpStream::connect(*ELSEWHERE)),
    ("say nothing", 10_000, |address, _| TcpStream::connect(address)),
    ("open an export and idle", 10_000, |address, export| Ok(Nbd::connect(address, export)?.stream)),
    ("stall in a write of 32 MiB", 1000, |address, export| {
        let mut nbd = Nbd::connect(address, export)?;
        nbd.send(CMD_WRITE, 0, 0, 32 * MIB, &[1; 4096])?;
        Ok(nbd.stream)
    }),
    ("claim 4 GiB", 1000, |address, export| {
        let mut nbd = Nbd::connect(address, export)?;
        nbd.send(CMD_WRITE, 0, 0, u32::MAX, &[])?;
        Ok(nbd.stream)
    }),
    ("half-close", 1000, |address, export| {
        let mut nbd = Nbd::connect(address, export)?;
        nbd.send(CMD_READ, 0, 0, 4096, &[])?;
        nbd.stream.shutdown(Shutdown::Write)?;
        Ok(nbd.stream)
    }),
    ("ask for 256 MiB and never read", 100, |address, export| {
        let mut nbd = Nbd::connect(address, export)?;
        (0..256).try_for_each(|_| nbd.send(CMD_READ, 0, 0, MIB, &[]).map(drop))?;
        Ok(nbd.stream)
    }),
    ("ask for 32 MiB in chunks and never read", 100, |address, export| {
        let mut nbd = Nbd::connect_with(address, export, &[OPT_STRUCTURED_REPLY])?;
        nbd.send(CMD_READ, 0, 0, 32 * MIB, &[])?;
        Ok(nbd.stream)
    }),
    ("ask for 32 MiB at once and never read", 100, |address, export| {
        let mut nbd = Nbd::connect(address, export)?;
        nbd.send(CMD_READ, 0, 0, 32 * MIB, &[])?;
        Ok(nbd.stream)
    }),
];

/// In microseconds, of the reads until `is_done`. The p99 alone would hide a few long stalls, since no read is made during one.
fn p99_and_worst(steady: &mut Nbd, is_done: impl Fn() -> bool) -> [f64; 2] {
    let mut times = Vec::new();
    while times.is_empty() || !is_done() {
        let began = Instant::now();
        steady.must_read(0, 4096);
        times.push(began.elapsed());
    }
    times.sort_unstable();
    [times.len() * 99 / 100, times.len() - 1].map(|rank| times[rank].as_secs_f64() * 1e6)
}

fn p99_of_a_phase(steady: &mut Nbd) -> f64 {
    let began = Instant::now();
    p99_and_worst(steady, || began.elapsed() > STAYING)[0]
}

/// Those that were not refused.
fn besiege(address: &str, count: u32, attack: Attack) -> Vec<TcpStream> {
    sched_setaffinity(None, &PROCESSORS.far).expect("this thread's");
    let began = Instant::now();
    let connect = |(number, export): (u32, &&str)| {
        std::thread::sleep((COMING * number / count).saturating_sub(began.elapsed()));
        attack(address, export).ok()
    };
    (0..count).zip(VICTIMS.iter().cycle()).filter_map(connect).collect()
}

struct Round {
    got_in: usize,
    before_us: f64,
    /// As multiples of `before_us`.
    coming: f64,
    staying: f64,
    worst_us: f64,
    gateway_bytes: u64,
}

fn round(steady: &mut Nbd, address: &str, gateway: i32, (_, count, attack): Siege) -> Round {
    let before_us = p99_of_a_phase(steady);
    let ([coming, worst_us], hostile) = std::thread::scope(|threads| {
        let siege = threads.spawn(|| besiege(address, count, attack));
        (p99_and_worst(steady, || siege.is_finished()), siege.join().expect("it does not panic"))
    });
    let (coming, staying) = (coming / before_us, p99_of_a_phase(steady) / before_us);
    let (got_in, gateway_bytes) = (hostile.len(), resident_bytes(gateway));
    drop(hostile);
    // Their ends are not part of the next one's quiet.
    std::thread::sleep(STAYING);
    Round { got_in, before_us, coming, staying, worst_us, gateway_bytes }
}

fn table_row((what, count, _): Siege, rounds: &[Round]) -> String {
    let spread = |figure: fn(&Round) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(figure).collect();
        values.sort_by(f64::total_cmp);
        [values[values.len() / 2], values[0], values[values.len() - 1]]
    };
    let growth = |[median, least, most]: [f64; 3]| format!("{median:.2} ({least:.2} to {most:.2})");
    format!(
        "| {what} | {count} | {} | {:.0} | {} | {:.0} | {} | {} |",
        spread(|round| round.got_in as f64)[0],
        spread(|round| round.before_us)[0],
        growth(spread(|round| round.coming)),
        spread(|round| round.worst_us)[0] / 1000.0,
        growth(spread(|round| round.staying)),
        spread(|round| (round.gateway_bytes >> 20) as f64)[2],
    )
}

#[test]
#[ignore = "a measurement of eight minutes"]
fn a_steady_client_under_siege() {
    raise_open_file_limit().expect("up to the hard limit");
    let cluster = placed_cluster();
    let (address, pid) = (cluster.volume("steady", "64MiB").address, cluster.pid("gateway").expect("runs"));
    let mut steady = Nbd::open(&address, "steady");
    steady.must_write(0, &[1; 4096]);
    for name in VICTIMS {
        let mut nbd = cluster.volume(name, "64MiB").connect();
        nbd.must_write(0, &vec![1; 32 * MIB as usize]);
    }
    let words = std::env::var("NBD_SIEGE").unwrap_or_default();
    let chosen = SIEGES.into_iter().filter(|(what, ..)| words.split(',').any(|word| what.contains(word)));
    let mut sieges: Vec<(Siege, Vec<Round>)> = chosen.map(|siege| (siege, Vec::new())).collect();
    for _ in 0..std::env::var("NBD_SIEGE_ROUNDS").map_or(ROUNDS, |rounds| rounds.parse().expect("a number")) {
        sieges.iter_mut().for_each(|(siege, rounds)| rounds.push(round(&mut steady, &address, pid, *siege)));
    }
    println!(
        "| clients that | tried | got in | p99 before, us | while they come | worst, ms | while they stay | gateway, MiB |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
    sieges.iter().for_each(|(siege, rounds)| println!("{}", table_row(*siege, rounds)));
}
