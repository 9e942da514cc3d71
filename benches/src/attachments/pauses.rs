//! The longest write of QEMU's own NBD client, which reconnects as it does for a guest, around each thing that can happen to a daemon.

use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::noise::median;
use crate::progress;
use crate::report::Bar;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const BLOCKS: u64 = 1 << 16;
/// Writes go on for so long before and after, so that they meet every PG.
const AROUND: Duration = Duration::from_millis(700);
/// Longer than it takes to give an OSD up.
const HANG: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(120);

/// Seconds, of each round.
pub type Pauses = BTreeMap<&'static str, Vec<f64>>;

pub fn measure(cluster: &Cluster, rounds: usize) -> Result<(Vec<Bar>, Pauses), BenchError> {
    cluster.ashlar(&["volume", "create", "guest", "--size", &(BLOCKS * 4096).to_string()])?;
    let attached = cluster.ashlar(&["volume", "attach", "guest"])?;
    let address = attached["nbd_address"].as_str().unwrap_or_default();
    let mut guest = Guest::start(address).map_err(spawn_error("qemu-io"))?;
    let osds: Vec<u32> = cluster.osds().collect();
    let osd = |round: usize| osds[round % osds.len()];
    let (mut bars, mut pauses) = (Vec::new(), Pauses::new());
    let mut around = |what, bar: Option<f64>, event: &mut dyn FnMut(usize) -> Result<(), BenchError>| {
        progress::say(what);
        let one = |round| cluster.wait_in_sync(PATIENCE).and_then(|_| guest.longest_write_around(|| event(round)));
        let all = (0..rounds).map(one).collect::<Result<Vec<f64>, _>>()?;
        let worst = all.iter().copied().fold(0.0, f64::max);
        println!("{what}: median {:.3} s, worst {worst:.3} s of {rounds}", median(&all));
        bars.extend(bar.map(|bar| Bar::at_most(format!("pause, {what}"), worst, bar, "s")));
        pauses.insert(what, all);
        Ok::<(), BenchError>(())
    };
    around("OSD killed and started", Some(0.3), &mut |round| {
        cluster.kill_osd(osd(round))?;
        std::thread::sleep(AROUND);
        cluster.start_osd(osd(round))?;
        cluster.wait_in_sync(PATIENCE).map(drop)
    })?;
    around("OSD hung", Some(3.0), &mut |round| {
        let hanging = cluster.process(&format!("osd.{}", osd(round)))?;
        hanging.signal(Signal::STOP);
        std::thread::sleep(HANG);
        hanging.signal(Signal::CONT);
        cluster.wait_in_sync(PATIENCE).map(drop)
    })?;
    around("gateway restarted in place", Some(0.2), &mut |_| cluster.ashlar(&["gateway", "restart"]).map(drop))?;
    // No bar: what it shows is how long QEMU sleeps when it is refused.
    around("gateway killed, and its sockets with it", None, &mut |_| {
        cluster.process("gateway")?.kill();
        cluster.ashlar(&["up"]).map(drop)
    })?;
    let mut manager = ServiceManager::take_over(cluster, address)?;
    around("gateway killed under a service manager", Some(1.0), &mut |_| manager.kill_and_start())?;
    guest.end().map_err(spawn_error("qemu-io"))?;
    Ok((bars, pauses))
}

fn spawn_error(program: &'static str) -> impl Fn(io::Error) -> BenchError {
    move |source| BenchError::Spawn { program: program.to_owned(), source }
}

/// It ends with its standard input, so with this process.
struct Guest {
    qemu: Child,
    writes: u64,
}

impl Guest {
    fn start(address: &str) -> io::Result<Guest> {
        let (host, port) = address.rsplit_once(':').ok_or_else(|| io::Error::other("the gateway has no address"))?;
        let options = format!("driver=nbd,host={host},port={port},export=guest,reconnect-delay=60");
        let mut qemu = Command::new("qemu-io");
        let qemu = qemu.args(["--image-opts", &options]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Guest { qemu, writes: 0 })
    }

    /// Seconds.
    fn longest_write_around(&mut self, event: impl FnOnce() -> Result<(), BenchError>) -> Result<f64, BenchError> {
        // It may have been closed since the last one, which is not this event's doing.
        self.write().map_err(spawn_error("qemu-io"))?;
        let is_over = AtomicBool::new(false);
        std::thread::scope(|threads| {
            let writer = threads.spawn(|| {
                let mut longest = Duration::ZERO;
                while !is_over.load(Ordering::Relaxed) {
                    longest = longest.max(self.write()?);
                }
                Ok(longest.as_secs_f64())
            });
            std::thread::sleep(AROUND);
            let happened = event();
            std::thread::sleep(AROUND);
            is_over.store(true, Ordering::Relaxed);
            let longest = writer.join().unwrap_or_else(|_| Err(io::Error::other("the writing thread panicked")));
            happened.and(longest.map_err(spawn_error("qemu-io")))
        })
    }

    fn write(&mut self) -> io::Result<Duration> {
        let (Some(commands), Some(said)) = (&mut self.qemu.stdin, &mut self.qemu.stdout) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        self.writes += 1;
        // A prime, so that writes are spread over all chunks.
        let offset = self.writes * 7919 % BLOCKS * 4096;
        let begin = Instant::now();
        commands.write_all(format!("write {offset} 4k\n").as_bytes())?;
        // All that can be read ahead, and lost, is the next prompt.
        for line in BufReader::new(said).lines() {
            match line? {
                line if line.contains("failed") => return Err(io::Error::other(line)),
                line if line.contains("ops/sec") => return Ok(begin.elapsed()),
                _ => {}
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn end(mut self) -> io::Result<()> {
        self.qemu.wait().map(drop)
    }
}

/// Does for the gateway what systemd does by integrations/systemd/ashlar-gateway.service: keeps its listening sockets, and starts it anew.
struct ServiceManager<'a> {
    cluster: &'a Cluster,
    listeners: [OwnedFd; 2],
    gateway: Option<Child>,
}

impl<'a> ServiceManager<'a> {
    /// The unit's `RestartSec`.
    const RESTART: Duration = Duration::from_millis(100);

    fn take_over(cluster: &'a Cluster, address: &str) -> Result<ServiceManager<'a>, BenchError> {
        cluster.process("gateway")?.kill();
        let socket = cluster.folder().join("gateway/nbd.sock");
        std::fs::remove_file(&socket).map_err(BenchError::file("remove", &socket))?;
        let tcp = TcpListener::bind(address).map_err(BenchError::file("listen at", address))?;
        let unix = UnixListener::bind(&socket).map_err(BenchError::file("listen at", &socket))?;
        let mut manager = ServiceManager { cluster, listeners: [tcp.into(), unix.into()], gateway: None };
        manager.kill_and_start().map(|()| manager)
    }

    fn kill_and_start(&mut self) -> Result<(), BenchError> {
        self.try_kill_and_start().map_err(spawn_error("the gateway"))
    }

    fn try_kill_and_start(&mut self) -> io::Result<()> {
        if let Some(mut gateway) = self.gateway.take() {
            gateway.kill().and_then(|()| gateway.wait())?;
        }
        std::thread::sleep(Self::RESTART);
        let mut command = Command::new("sh");
        command.args(["-c", r#"LISTEN_PID=$$ LISTEN_FDS=2 exec "$@" 3<&0 4<&1 </dev/null >/dev/null 2>&1"#, "sh"]);
        command.arg(self.cluster.program()).arg("gateway");
        command.arg("--config").arg(self.cluster.folder().join("gateway/config.toml"));
        // By which the sandbox and `down` find it.
        command.arg("--pid-file").arg(self.cluster.folder().join("run/gateway.pid"));
        let [tcp, unix] = &self.listeners;
        self.gateway = Some(command.stdin(tcp.try_clone()?).stdout(unix.try_clone()?).spawn()?);
        Ok(())
    }
}
