//! Figures, on demand: `cargo test --release -p ashlar-driver-nbd --test throughput -- --ignored --nocapture`.
//! `FIO_ONLY=Unix,1M` chooses the jobs with all of these words.
//!
//! Each job is done by fio, and by a client that costs less than either server: fio alone may take all of a processor.

#[path = "nbd/support/mod.rs"]
mod support;

use ashlar_driver_nbd::Limits;
use ashlar_driver_nbd::protocol::spec::{NBD_CMD_READ, NBD_CMD_WRITE, NBD_OPT_EXPORT_NAME};
use ashlar_memory_disk::{has, succeed};
use ashlar_types::{BlockDevice, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo};
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use support::raw::{option, request};
use support::{MIB, Running};

/// The gateway's.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SIZE: u64 = 64 * MIB;
/// Not zeroes, which would be told as holes and not be sent.
const CONTENTS: u8 = 0x5a;
const ROUNDS: usize = 3;

enum Device {
    /// Does nothing, so that what is measured is the front end alone.
    Null(Bytes),
    /// As nbdkit's plugin `file` does it.
    File(File),
}

impl BlockDevice for Device {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: SIZE, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let reply = match (self, request.op) {
            (Device::Null(data), BlockOp::Read { len, .. }) => BlockReply::Data(vec![data.slice(..len as usize)]),
            (Device::File(file), BlockOp::Read { offset, len }) => {
                let mut data = Vec::with_capacity(len as usize);
                rustix::io::pread(file, spare_capacity(&mut data), offset).expect("it is in memory");
                BlockReply::Data(vec![data.into()])
            }
            (Device::File(file), BlockOp::Write { offset, data }) => {
                file.write_all_at(&data, offset).expect("it is in memory");
                BlockReply::Done
            }
            _ => BlockReply::Done,
        };
        completions.complete(request.tag, Ok(reply));
    }
}

/// CPU microseconds that a process has used (in units of 10 ms, as the kernel counts them).
fn cpu_us(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("Linux");
    let fields = stat.rsplit_once(')').expect("a name in parentheses").1.split_whitespace();
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() * 10_000.0
}

struct Nbdkit(Child);

impl Nbdkit {
    fn start(arguments: &[&str], listens: impl Fn() -> bool) -> Nbdkit {
        let mut command = Command::new("nbdkit");
        let child = command.arg("-f").args(arguments).stdin(Stdio::null()).stderr(Stdio::null()).spawn();
        let nbdkit = Nbdkit(child.expect("nbdkit starts"));
        let mut looks = (0..1000).inspect(|_| std::thread::sleep(Duration::from_millis(10)));
        assert!(looks.any(|_| listens()), "nbdkit {arguments:?} does not listen");
        nbdkit
    }

    /// With its URI.
    fn on_tcp(plugin: [&str; 2]) -> (String, Nbdkit) {
        let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
        let arguments = ["-i", "127.0.0.1", "-p", &address.port().to_string(), plugin[0], plugin[1]];
        (format!("nbd://{address}/"), Nbdkit::start(&arguments, || TcpStream::connect(address).is_ok()))
    }
}

impl Drop for Nbdkit {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("our own child");
    }
}

/// As fio names them: what is done, the block size and the depth.
type Job = [&'static str; 3];

/// What a client did in a job.
struct Done {
    requests: f64,
    iops: f64,
    /// In per cent of one processor.
    busy: f64,
}

fn seconds() -> u64 {
    std::env::var("FIO_SECONDS").map_or(3, |seconds| seconds.parse().expect("a number"))
}

fn by_fio(uri: &str, [mode, block, depth]: Job) -> Done {
    let uri = format!("--uri={uri}");
    let (rw, bs) = (format!("--rw={mode}"), format!("--bs={block}"));
    let (iodepth, runtime) = (format!("--iodepth={depth}"), format!("--runtime={}", seconds()));
    let fixed = ["--name=job", "--ioengine=nbd", "--size=64M", "--time_based", "--norandommap", "--minimal"];
    let text = succeed("fio", &[&fixed[..], &[&uri, &rw, &bs, &iodepth, &runtime]].concat());
    // fio's terse output, version 3: KiB and IOPS of reads at 5 and 7, of writes at 46 and 48, its processor time at 87 and 88 (fields from 0).
    let line = text.lines().find(|line| line.starts_with("3;")).expect("a terse line");
    let fields: Vec<f64> = line.split(';').map(|field| field.trim_end_matches('%').parse().unwrap_or(0.0)).collect();
    let at = if mode.ends_with("read") { 5 } else { 46 };
    let requests = fields[at] / if block == "4k" { 4.0 } else { 1024.0 };
    Done { requests, iops: fields[at + 2], busy: fields[87] + fields[88] }
}

fn by_lean_client(uri: &str, job: Job) -> Done {
    match uri.strip_prefix("nbd+unix:///").and_then(|rest| rest.split_once("?socket=")) {
        Some((export, path)) => keep_busy(&UnixStream::connect(path).expect("it listens"), export, job),
        None => {
            let (address, export) = uri["nbd://".len()..].split_once('/').expect("a path");
            let socket = TcpStream::connect(address).expect("it listens");
            socket.set_nodelay(true).expect("a socket");
            keep_busy(&socket, export, job)
        }
    }
}

/// Sends a request for each reply; those for replies that came together go together.
fn keep_busy(socket: impl Read + Write + Copy, export: &str, [mode, block, depth]: Job) -> Done {
    let (len, depth) = (if block == "4k" { 4096 } else { MIB }, depth.parse::<u64>().expect("a number"));
    let (kind, [sent, received]) = match mode.ends_with("read") {
        true => (NBD_CMD_READ, [0, len as usize]),
        false => (NBD_CMD_WRITE, [len as usize, 0]),
    };
    // Long payloads pass both buffers by.
    let room = if block == "4k" { 256 << 10 } else { 64 };
    let (mut input, mut output) = (BufReader::with_capacity(room, socket), BufWriter::with_capacity(room, socket));
    let hello = [&3u32.to_be_bytes()[..], &option(NBD_OPT_EXPORT_NAME, export.as_bytes())].concat();
    output.write_all(&hello).and_then(|()| output.flush()).expect("sent");
    input.read_exact(&mut [0; 18 + 10]).expect("the export");
    let (payload, mut reply) = (vec![CONTENTS; sent], vec![0; 16 + received]);
    let (began, own_before, time) = (Instant::now(), own_cpu_us(), Duration::from_secs(seconds()));
    let (mut asked, mut answered, mut is_over) = (0u64, 0, false);
    while !is_over || answered < asked {
        while !is_over && asked < answered + depth {
            // A stride that is prime to the number of blocks visits all of them, and not in order.
            let offset = asked * if mode.starts_with("rand") { 7919 } else { 1 } % (SIZE / len) * len;
            output.write_all(&request(0, kind, asked, offset, len as u32)).expect("sent");
            output.write_all(&payload).expect("sent");
            asked += 1;
        }
        if input.buffer().len() < reply.len() {
            output.flush().expect("sent");
            is_over = began.elapsed() > time;
        }
        input.read_exact(&mut reply).expect("a reply");
        assert_eq!(reply[4..8], [0; 4], "no error");
        answered += 1;
    }
    let (requests, seconds) = (answered as f64, began.elapsed().as_secs_f64());
    Done { requests, iops: requests / seconds, busy: (own_cpu_us() - own_before) / seconds / 1e4 }
}

/// Of this thread.
fn own_cpu_us() -> f64 {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    stat.split(' ').next().and_then(|ns| ns.parse::<f64>().ok()).expect("nanoseconds") / 1e3
}

type Client = fn(&str, Job) -> Done;

/// One job: IOPS, CPU microseconds for each request of the process `server`, and how busy the client was.
fn measure(client: Client, uri: &str, server: u32, job: Job) -> [f64; 3] {
    let used = || cpu_us(server) - if server == std::process::id() { own_cpu_us() } else { 0.0 };
    let before = used();
    let done = client(uri, job);
    [done.iops, (used() - before) / done.requests, done.busy]
}

/// Takes turns between ours and nbdkit, and prints the medians.
fn compare(label: &str, ours: &str, (theirs, nbdkit): (&str, &Nbdkit), job: Job) {
    let words = std::env::var("FIO_ONLY").unwrap_or_default();
    for (name, client) in [("fio", by_fio as Client), ("lean", by_lean_client)] {
        if !words.split(',').all(|word| label.contains(word) || job.contains(&word) || word == name) {
            continue;
        }
        let turn = |_| [measure(client, ours, std::process::id(), job), measure(client, theirs, nbdkit.0.id(), job)];
        let turns: [_; ROUNDS] = std::array::from_fn(turn);
        let [[iops, peer_iops], [cpu, peer_cpu], [busy, _]] = [0, 1, 2].map(|figure| {
            [0, 1].map(|server: usize| {
                let mut values = turns.map(|turn| turn[server][figure]);
                values.sort_by(f64::total_cmp);
                values[ROUNDS / 2]
            })
        });
        let [mode, block, depth] = job;
        println!(
            "{mode:>9} {block} QD{depth:<2} {label:<10} {name:<4} {iops:>7.0} IOPS, nbdkit {peer_iops:>6.0} ({:.2} x); \
             server's CPU {cpu:>5.1} us, nbdkit {peer_cpu:>6.1} ({:.2} x); our client is {busy:.0} % busy",
            iops / peer_iops,
            cpu / peer_cpu
        );
    }
}

/// MiB a second from one thread to another, of one buffer that stays in the cache: what this machine's TCP allows a server that copies.
fn bare_tcp() -> f64 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mut sender = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
    let (mut receiver, _) = listener.accept().expect("connected");
    let (began, time, data) = (Instant::now(), Duration::from_secs(seconds()), vec![CONTENTS; MIB as usize]);
    let mut room = data.clone();
    std::thread::spawn(move || while began.elapsed() < time && sender.write_all(&data).is_ok() {});
    std::iter::from_fn(|| receiver.read_exact(&mut room).ok()).count() as f64 / began.elapsed().as_secs_f64()
}

#[test]
#[ignore = "a measurement of some minutes"]
fn iops_beside_nbdkit() {
    if !has("fio", &["--enghelp=nbd"]) || !has("nbdkit", &["--version"]) {
        return;
    }
    // As many as a gateway takes.
    let threads = std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2);
    let running = Running::with_threads(Limits::default(), threads);
    let file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in memory");
    std::fs::write(&file, vec![CONTENTS; SIZE as usize]).expect("room");
    running.add_device("null", Arc::new(Device::Null(vec![CONTENTS; MIB as usize].into())));
    running.add_device("file", Arc::new(Device::File(file.reopen().expect("it is there"))));

    let (path, socket) = (file.path().display().to_string(), running.path("nbdkit.sock"));
    let [(null_uri, null), (file_uri, file_on_tcp)] = [["null", "64M"], ["file", &path]].map(Nbdkit::on_tcp);
    let on_file = Nbdkit::start(&["-U", &socket, "file", &path], || UnixStream::connect(&socket).is_ok());
    for job in [["randread", "4k", "32"], ["randwrite", "4k", "32"], ["read", "1M", "8"], ["write", "1M", "8"]] {
        compare("null, TCP", &running.tcp_uri("null"), (&null_uri, &null), job);
        if job[1] == "1M" {
            compare("file, TCP", &running.tcp_uri("file"), (&file_uri, &file_on_tcp), job);
        }
        compare("file, Unix", &running.unix_uri("file"), (&format!("nbd+unix:///?socket={socket}"), &on_file), job);
    }
    println!("no protocol, 1M, TCP: {:.0?} IOPS", [(); ROUNDS].map(|()| bare_tcp()));
}
