//! What the driver's tests show over a disk in memory, of a real gateway and a real volume.

use crate::nbd_restart::await_gateways_end;
use ashlar_test_kit::nbd::{CMD_READ, CMD_TRIM, CMD_WRITE, greet, read_option_reply, send_option};
use ashlar_test_kit::{Cluster, Nbd, run_ok, signal, skipped, wait_until};
use bytes::{Buf, BufMut};
use rustix::process::Signal;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

const GIB: u64 = 1 << 30;
const PATIENCE: Duration = Duration::from_secs(60);

/// Changes a gateway's configuration, and restarts it in place.
pub fn reconfigure(cluster: &Cluster, change: impl FnOnce(&mut toml::Table)) {
    cluster.configure("gateway", change);
    cluster.ok(&["gateway", "restart"]);
}

#[test]
fn a_gateway_speaks_the_protocol_as_specified() {
    let cluster = Cluster::up(&["--osds", "1"]);
    libnbd_finds_every_command_and_error(&cluster);
    extended_headers_bring_filters_and_extents_of_64_bits(&cluster);
    requests_are_refused_at_shutdown_where_that_is_configured(&cluster);
}

fn libnbd_finds_every_command_and_error(cluster: &Cluster) {
    // Debian's own, where another stands first in the path.
    let knows =
        |python: &&str| Command::new(python).args(["-c", "import nbd"]).output().is_ok_and(|ran| ran.status.success());
    let Some(python) = ["python3", "/usr/bin/python3"].into_iter().find(knows) else {
        return skipped("libnbd_finds_every_command_and_error", "no python3 here knows libnbd");
    };
    let disk = cluster.volume("disk", "64MiB");
    for options in [&["frozen", "--read-only"][..], &["busy", "--allow", "10.0.0.0/8"]] {
        cluster.ok(&["volume", "create", options[0], "--size", "8MiB"]);
        cluster.attach(options);
    }
    for (uri, structured) in [(&disk.uri, "1"), (&disk.unix_uri, "0")] {
        let script = include_str!("../../../driver-nbd/tests/conformance.py");
        let template = uri.replacen("/disk", "/%s", 1);
        let said = run_ok(Command::new(python).args(["-c", script, &template, structured, "gateway"]));
        assert!(said.contains("all as specified"), "{said}");
    }
}

/// A connection with extended headers.
struct Extended(TcpStream);

impl Extended {
    /// With the ids of these contexts.
    fn connect(address: &str, export: &str, contexts: [&str; 2]) -> (Extended, [u32; 2]) {
        const OPT_GO: u32 = 7;
        const OPT_SET_META_CONTEXT: u32 = 10;
        const OPT_EXTENDED_HEADERS: u32 = 11;
        let mut stream = TcpStream::connect(address).expect("it listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        greet(&mut stream).expect("an NBD server");
        let mut ask = |option, data: &[u8]| {
            send_option(&mut stream, option, data).expect("connected");
            let replies = std::iter::repeat_with(|| read_option_reply(&mut stream).expect("answered"));
            let replies = replies.inspect(|(kind, text)| assert!(kind >> 31 == 0, "{}", String::from_utf8_lossy(text)));
            replies.take_while(|(kind, _)| *kind != 1).map(|(_, data)| data).collect::<Vec<_>>()
        };
        let string = |text: &str| [&u32::try_from(text.len()).expect("short").to_be_bytes(), text.as_bytes()].concat();
        ask(OPT_EXTENDED_HEADERS, &[]);
        let queries = [string(export), vec![0, 0, 0, 2], contexts.map(string).concat()].concat();
        let selected = ask(OPT_SET_META_CONTEXT, &queries);
        let id = |name: &str| {
            selected.iter().find(|one| one[4..] == *name.as_bytes()).expect("selected").as_slice().get_u32()
        };
        let info = ask(OPT_GO, &[string(export), vec![0, 0]].concat());
        assert_ne!((&info[0][10..]).get_u16() & 1 << 12, 0, "NBD_FLAG_BLOCK_STATUS_PAYLOAD");
        (Extended(stream), contexts.map(id))
    }

    /// The type and the payload of the reply, which must be one chunk.
    fn ask(&mut self, command: u16, offset: u64, len: u64, payload: &[u8]) -> (u16, Vec<u8>) {
        const FLAG_PAYLOAD_LEN: u16 = 1 << 5;
        let mut out = 0x21e4_1c71u32.to_be_bytes().to_vec();
        out.put_u16(if payload.is_empty() { 0 } else { FLAG_PAYLOAD_LEN });
        out.put_u16(command);
        [7, offset, len].into_iter().for_each(|field| out.put_u64(field));
        out.extend(payload);
        self.0.write_all(&out).expect("connected");
        let mut head = [0; 32];
        self.0.read_exact(&mut head).expect("answered");
        let mut head = &head[..];
        let (magic, flags, kind) = (head.get_u32(), head.get_u16(), head.get_u16());
        assert_eq!((magic, flags, head.get_u64(), head.get_u64()), (0x6e8a_278c, 1, 7, offset));
        let mut payload = vec![0; usize::try_from(head.get_u64()).expect("short")];
        self.0.read_exact(&mut payload).expect("answered");
        (kind, payload)
    }

    /// Lengths and flags from the beginning on, of one context alone.
    fn extents(&mut self, context: u32, len: u64) -> Vec<(u64, u64)> {
        const CMD_BLOCK_STATUS: u16 = 7;
        const REPLY_BLOCK_STATUS_EXT: u16 = 6;
        let filter = [&len.to_be_bytes()[..], &context.to_be_bytes()].concat();
        let (kind, payload) = self.ask(CMD_BLOCK_STATUS, 0, 12, &filter);
        let mut payload = &payload[..];
        assert_eq!((kind, payload.get_u32()), (REPLY_BLOCK_STATUS_EXT, context));
        (0..payload.get_u32()).map(|_| (payload.get_u64(), payload.get_u64())).collect()
    }
}

fn extended_headers_bring_filters_and_extents_of_64_bits(cluster: &Cluster) {
    let address = cluster.volume("large", "8GiB").address;
    let (mut nbd, [allocation, depth]) =
        Extended::connect(&address, "large", ["base:allocation", "qemu:allocation-depth"]);
    let done = (0, Vec::new());
    assert_eq!(nbd.ask(CMD_WRITE, 5 * GIB, 4096, &[1; 4096]), done);
    assert_eq!(nbd.ask(CMD_READ, 5 * GIB, 512, &[]), (1, [&(5 * GIB).to_be_bytes()[..], &[1; 512]].concat()));
    assert_eq!(nbd.extents(allocation, 6 * GIB), [(5 * GIB, 3), (4096, 0), (GIB - 4096, 3)]);
    assert_eq!(nbd.extents(depth, 6 * GIB), [(5 * GIB, 0), (4096, 1), (GIB - 4096, 0)]);
    assert_eq!(nbd.ask(CMD_TRIM, 0, 6 * GIB, &[]), done);
    assert_eq!(nbd.extents(allocation, 6 * GIB), [(6 * GIB, 3)]);
}

fn requests_are_refused_at_shutdown_where_that_is_configured(cluster: &Cluster) {
    const ESHUTDOWN: u32 = 108;
    let address = cluster.volume("last", "8MiB").address;
    reconfigure(cluster, |config| drop(config.insert("nbd_refuse_at_shutdown".into(), true.into())));
    // It says so for 200 ms, which a busy machine may keep from this thread.
    wait_until("no request was refused", PATIENCE, || {
        let mut nbd = Nbd::open(&address, "last");
        let pid = cluster.pid("gateway").expect("it runs");
        signal(pid, Signal::TERM);
        let first = std::iter::repeat_with(|| nbd.flush()).find(|answer| !matches!(answer, Ok(Ok(()))));
        if matches!(first, Some(Ok(Err(ESHUTDOWN)))) {
            return Ok(());
        }
        await_gateways_end(cluster);
        cluster.up_again(&[]);
        Err(format!("{first:?}"))
    });
}
