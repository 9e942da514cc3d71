//! Processor time for a request, beside NBD on a Unix socket in the same run:
//! `cargo test --release -p ashlar-driver-vhost cost -- --ignored --nocapture`.

use super::*;
use ashlar_driver_nbd::protocol::spec::{IHAVEOPT, NBD_OPT_EXPORT_NAME, NBD_REQUEST_MAGIC};
use ashlar_driver_nbd::protocol::{Failure, Snapshot};
use ashlar_driver_nbd::{ExportEntry, ExportFuture, Exports, Later, Limits, Listen, Server};
use ashlar_guest::{Guest, Request};
use ashlar_types::BlockOp;
use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use std::io::{BufReader, Read, Write};
use std::os::unix::net::UnixStream;

const DEPTH: usize = 16;
const REQUESTS: usize = 200_000;
static BLOCK: [u8; 4096] = [1; 4096];

/// Does nothing, so that what is measured is the front end alone.
struct Null;

impl BlockDevice for Null {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: MIB, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let reply = match request.op {
            BlockOp::Read { .. } => BlockReply::Data(vec![Bytes::from_static(&BLOCK)]),
            _ => BlockReply::Done,
        };
        completions.complete(request.tag, Ok(reply));
    }
}

impl Exports for Null {
    fn list<'a>(&'a self, _: &'a ashlar_driver_nbd::Peer) -> ExportFuture<'a, Vec<ExportEntry>> {
        unreachable!("the client doesn't ask")
    }

    fn open<'a>(
        &'a self,
        _: &'a str,
        _: &'a ashlar_driver_nbd::Peer,
    ) -> ExportFuture<'a, Arc<dyn ashlar_driver_nbd::Export>> {
        Box::pin(async { Ok(Arc::new(Null) as Arc<dyn ashlar_driver_nbd::Export>) })
    }
}

impl ashlar_driver_nbd::Export for Null {
    fn name(&self) -> String {
        String::new()
    }

    fn device(&self) -> Arc<dyn BlockDevice> {
        Arc::new(Null)
    }

    fn size(&self) -> u64 {
        self.device().info().size
    }

    fn grant(&self) -> u64 {
        1
    }

    fn caches_reads(&self) -> bool {
        false
    }

    fn snapshots(&self) -> ExportFuture<'_, Vec<Snapshot>> {
        unreachable!("the client doesn't ask")
    }

    fn is_resizable(&self) -> bool {
        false
    }

    fn resize(&self, _: u64) -> Later<'_, Result<(), Failure>> {
        unreachable!("it is not resizable")
    }

    fn revoked(&self) -> Later<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// Microseconds for each request of `load`: of the other threads, which are the server's, and of this one.
fn measure(load: impl FnOnce()) -> [f64; 2] {
    let clocks = || [ClockId::ProcessCPUTime, ClockId::ThreadCPUTime].map(clock_gettime);
    let us = |time: rustix::time::Timespec| time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3;
    let before = clocks().map(us);
    load();
    let after = clocks().map(us);
    let [all, own] = [0, 1].map(|clock| (after[clock] - before[clock]) / REQUESTS as f64);
    [all - own, own]
}

/// Both clients send a request as soon as one is answered, as a guest's processes would.
fn load_vhost(guest: &mut Guest, writes: bool) {
    let request = if writes { Request::write(0, &BLOCK) } else { Request::read(0, 4096) };
    for n in 0..REQUESTS + DEPTH {
        if n >= DEPTH {
            assert_eq!(guest.queues[0].answer().status, OK);
        }
        if n < REQUESTS {
            guest.queues[0].submit(&request);
        }
    }
}

fn load_nbd(socket: &mut BufReader<UnixStream>, writes: bool) {
    let head =
        [&NBD_REQUEST_MAGIC.to_be_bytes()[..], &u32::from(writes).to_be_bytes(), &[0; 16], &4096u32.to_be_bytes()];
    let request = [&head.concat()[..], if writes { &BLOCK[..] } else { &[] }].concat();
    let mut reply = vec![0; if writes { 16 } else { 16 + 4096 }];
    for n in 0..REQUESTS + DEPTH {
        if n >= DEPTH {
            socket.read_exact(&mut reply).expect("a reply");
            assert_eq!(reply[4..8], [0; 4]);
        }
        if n < REQUESTS {
            socket.get_mut().write_all(&request).expect("sent");
        }
    }
}

#[test]
#[ignore = "a measurement"]
fn of_4_kib_at_depth_16_beside_nbd() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("vhost", Arc::new(Null));
    let mut guest = Guest::on(&socket);
    let (server, path) = (Server::new(Arc::new(Null), Limits::default()), rig.folder.path().join("nbd"));
    rig.runtime.block_on(server.listen_unix(&path, Listen::default())).expect("a socket");
    let mut nbd = BufReader::with_capacity(128 << 10, UnixStream::connect(&path).expect("it listens"));
    let hello = [&3u32.to_be_bytes()[..], &IHAVEOPT.to_be_bytes(), &NBD_OPT_EXPORT_NAME.to_be_bytes(), &[0; 4]];
    nbd.get_mut().write_all(&hello.concat()).expect("sent");
    nbd.read_exact(&mut [0; 18 + 10]).expect("the export");
    for (name, writes) in [("read", false), ("write", true)].repeat(3) {
        let [vhost, driver] = measure(|| load_vhost(&mut guest, writes));
        let [nbd, client] = measure(|| load_nbd(&mut nbd, writes));
        println!(
            "{name:>5}: server {vhost:.2} us against NBD's {nbd:.2} ({:.2} x); with the client {:.2} against {:.2} ({:.2} x)",
            vhost / nbd,
            vhost + driver,
            nbd + client,
            (vhost + driver) / (nbd + client)
        );
    }
}
