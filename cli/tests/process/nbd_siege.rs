//! What hostile clients cost a steady one, and the gateway's memory. On demand, on a quiet machine:
//! `cargo test --release -p ashlar --test process -- nbd_siege --ignored --nocapture`. `NBD_SIEGE=idle,never` chooses those with one of these words.
//!
//! The steady client reads 4 KiB at a time from a volume of its own. It is timed before each siege, while the hostile connections arrive, and
//! while they stay. They arrive at a fixed pace, so that on a small machine the figure is not the attacker's own use of the processors.

use crate::nbd_hostile::{raise_open_files_limit, resident_bytes};
use crate::support::Cluster;
use crate::support::nbd::{CMD_READ, CMD_WRITE, Nbd, OPT_STRUCTURED_REPLY};
use std::io;
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// Of each of the three; two of them are less than a silent client is given in the handshake.
const PHASE: Duration = Duration::from_secs(4);
const MIB: u32 = 1 << 20;
/// As many as it takes to use all that a gateway lets its exports have.
const VICTIMS: [&str; 4] = ["a", "b", "c", "d"];

/// Makes one connection, to an address and an export.
type Attack = fn(&str, &str) -> io::Result<TcpStream>;

const SIEGES: [(&str, u32, Attack); 8] = [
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
        steady.read(0, 4096).expect("connected").expect("read");
        times.push(began.elapsed());
    }
    times.sort_unstable();
    [times.len() * 99 / 100, times.len() - 1].map(|rank| times[rank].as_secs_f64() * 1e6)
}

fn p99_of_a_phase(steady: &mut Nbd) -> f64 {
    let began = Instant::now();
    p99_and_worst(steady, || began.elapsed() > PHASE)[0]
}

/// Those that were not refused.
fn besiege(address: &str, count: u32, attack: Attack) -> Vec<TcpStream> {
    let began = Instant::now();
    let connect = |(number, export): (u32, &&str)| {
        std::thread::sleep((PHASE * number / count).saturating_sub(began.elapsed()));
        attack(address, export).ok()
    };
    (0..count).zip(VICTIMS.iter().cycle()).filter_map(connect).collect()
}

#[test]
#[ignore = "a measurement of two minutes"]
fn a_steady_client_under_siege() {
    raise_open_files_limit();
    let cluster = Cluster::up(&[]);
    let (address, pid) = (cluster.volume("steady", "64MiB").address, cluster.pid("gateway").expect("runs"));
    let mut steady = Nbd::connect(&address, "steady").expect("served");
    steady.write(0, &[1; 4096]).expect("connected").expect("written");
    for name in VICTIMS {
        let mut nbd = Nbd::connect(&cluster.volume(name, "64MiB").address, name).expect("served");
        nbd.write(0, &vec![1; 32 * MIB as usize]).expect("connected").expect("written");
    }
    println!(
        "| clients that | tried | got in | p99 before, us | while they come | worst, ms | while they stay | gateway, MiB |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
    let words = std::env::var("NBD_SIEGE").unwrap_or_default();
    for (what, count, attack) in
        SIEGES.into_iter().filter(|(what, ..)| words.split(',').any(|word| what.contains(word)))
    {
        let before = p99_of_a_phase(&mut steady);
        let ([coming, worst], hostile) = std::thread::scope(|threads| {
            let siege = threads.spawn(|| besiege(&address, count, attack));
            (p99_and_worst(&mut steady, || siege.is_finished()), siege.join().expect("it does not panic"))
        });
        let (coming, worst_ms) = (coming / before, worst / 1000.0);
        let staying = p99_of_a_phase(&mut steady) / before;
        let (got_in, mib) = (hostile.len(), resident_bytes(pid) >> 20);
        println!(
            "| {what} | {count} | {got_in} | {before:.0} | {coming:.2} x | {worst_ms:.0} | {staying:.2} x | {mib} |"
        );
        drop(hostile);
        // Their ends are not part of the next one's quiet.
        std::thread::sleep(PHASE / 2);
    }
}
