//! What a client gets that takes places or asks for data, and has no use for them.

use super::FOR_EVER;
use crate::support::raw::{Raw, option, request};
use crate::support::{MIB, Running, Shelf};
use ashlar_driver_nbd::Limits;
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_memory_disk::{Completing, until};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo};
use rustix::net::sockopt::set_socket_recv_buffer_size;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock, Weak};
use std::time::Duration;

fn assert_served(client: &mut Raw) {
    client.send(&request(0, NBD_CMD_FLUSH, 5, 0, 0));
    assert_eq!(client.reply(), (0, 5));
}

#[test]
fn connections_that_fill_all_places_give_way_and_an_idle_guest_does_not() {
    let running = Running::new(Limits { connections_max: 30, ..Limits::default() });
    for name in ["idle", "crowded", "late"] {
        running.add(name, MIB, false, Completing::AtOnce);
    }
    let mut guests = vec![Raw::open(&running, "idle"), Raw::open(&running, "crowded")];
    let mut crowd: Vec<Raw> = (0..28).map(|_| Raw::open(&running, "crowded")).collect();
    crowd.iter_mut().for_each(assert_served);

    // Who opens no export takes nobody's place, and who has as many as anybody gets no more.
    let mut silent: Vec<Raw> = (0..100).map(|_| Raw::connect(&running)).collect();
    silent[99].receive(18);
    let mut greedy = Raw::connect(&running);
    greedy.send(&[&3u32.to_be_bytes()[..], &option(NBD_OPT_EXPORT_NAME, b"crowded")].concat());
    greedy.receive(18);
    assert!(greedy.is_closed());
    crowd.iter_mut().for_each(assert_served);

    guests.push(Raw::open(&running, "late"));
    assert!(crowd.pop().expect("the newest").is_closed());
    guests.iter_mut().chain(&mut crowd).for_each(assert_served);
}

#[test]
fn connections_that_were_never_used_keep_nobody_from_their_own_export() {
    let running = Running::new(Limits { connections_per_export_max: 20, ..Limits::default() });
    running.add("disk", MIB, false, Completing::AtOnce);
    let mut guest = Raw::open(&running, "disk");
    let mut idle: Vec<Raw> = (0..40).map(|_| Raw::open(&running, "disk")).collect();
    assert!(idle[15].is_closed());
    until("the export has no more than it may", || running.server.connections() <= 20);
    assert_served(&mut Raw::open(&running, "disk"));
    assert_served(&mut guest);
}

#[test]
fn a_question_about_a_full_export_is_answered_and_takes_nobodys_place() {
    let running = Running::new(Limits { connections_per_export_max: 20, ..Limits::default() });
    running.add("disk", MIB, false, Completing::AtOnce);
    let mut unused: Vec<Raw> = (0..20).map(|_| Raw::open(&running, "disk")).collect();
    let mut asker = Raw::connect(&running);
    asker.send(&3u32.to_be_bytes());
    asker.receive(18);
    asker.send(&option(NBD_OPT_INFO, b"\0\0\0\x04disk\0\0"));
    assert_eq!(asker.receive(32 + 20)[44..48], NBD_REP_ACK.to_be_bytes());
    asker.send(&option(NBD_OPT_LIST_META_CONTEXT, b"\0\0\0\x04disk\0\0\0\0"));
    assert_eq!(asker.receive(20)[12..16], NBD_REP_META_CONTEXT.to_be_bytes());
    unused.iter_mut().for_each(assert_served);
}

#[test]
fn reads_are_begun_as_the_client_shows_that_it_takes_replies() {
    let running = Running::new(Limits::default());
    let device = running.add("disk", MIB, false, Completing::WhenReleased);
    let mut client = Raw::open(&running, "disk");
    (0..40).for_each(|cookie| client.send(&request(0, NBD_CMD_READ, cookie, 0, MIB as u32)));
    client.send(&request(0, 99, 40, 0, 0));
    assert_eq!(client.reply(), (NBD_EINVAL, 40), "all before it is read");
    assert_eq!(device.submitted(), ["read"]);
    let mut answered = 0;
    while answered < 40 {
        // The window has grown by all but the first MiB.
        let expected = answered.max(1).min(40 - answered);
        until("the window is full", || device.waiting() == expected);
        for _ in 0..device.release() {
            assert_eq!(client.reply(), (0, answered as u64));
            client.receive(MIB as usize);
            answered += 1;
        }
    }
}

#[test]
fn ranges_to_be_cached_wait_like_reads_and_show_nothing_of_the_client() {
    let running = Running::new(Limits::default());
    let device = running.add("cached", 64 * MIB, false, Completing::WhenReleased);
    let mut client = Raw::open(&running, "cached");
    client.send(&request(0, NBD_CMD_CACHE, 0, 0, 64 << 20));
    (1..5).for_each(|cookie| client.send(&request(0, NBD_CMD_CACHE, cookie, 0, MIB as u32)));
    for cookie in 0..5 {
        until("one is at the device", || device.waiting() > 0);
        client.send(&request(0, 99, 9, 0, 0));
        assert_eq!(client.reply(), (NBD_EINVAL, 9));
        assert_eq!(device.waiting(), 1);
        device.release();
        assert_eq!(client.reply(), (0, cookie));
    }
}

#[test]
fn a_write_is_never_held_back_and_overtakes_no_read_of_its_bytes() {
    let running = Running::new(Limits::default());
    let device = running.add("disk", 4 * MIB, false, Completing::WhenReleased);
    let mut client = Raw::open(&running, "disk");
    (0..4).for_each(|cookie| client.send(&request(0, NBD_CMD_READ, cookie, cookie * MIB, MIB as u32)));
    client.send(&[request(0, NBD_CMD_WRITE, 4, 3 * MIB - 8, 8), vec![1; 8], request(0, 99, 5, 0, 0)].concat());
    assert_eq!(client.reply(), (NBD_EINVAL, 5));
    assert_eq!(device.submitted(), ["read", "read", "write"]);
    device.release();
    for cookie in [0, 2] {
        assert_eq!(client.reply(), (0, cookie));
        assert!(client.receive(MIB as usize).iter().all(|byte| *byte == 0));
    }
    assert_eq!(client.reply(), (0, 4));
}

#[test]
fn what_is_held_back_for_a_client_that_has_gone_is_not_read_and_frees_its_memory() {
    let running = Running::new(Limits { payload_bytes_shared: 64 << 20, ..Limits::default() });
    let device = running.add("disk", 32 * MIB, false, Completing::AtOnce);
    let long = request(0, NBD_CMD_READ, 1, 0, 32 << 20);
    let mut deaf = Raw::open(&running, "disk");
    deaf.send(&long.repeat(2));
    until("a reply is on its way", || deaf.has_reply());
    drop(deaf);
    until("the connection is gone", || running.server.connections() == 0);
    assert_eq!(device.submitted(), ["read"]);
    let mut others = [(); 2].map(|()| Raw::open(&running, "disk"));
    for client in &mut others {
        client.send(&long);
        assert_eq!(client.reply(), (0, 1));
    }
}

#[test]
fn few_long_reads_are_fetched_whole_for_clients_that_have_taken_nothing_and_others_do_not_wait_for_them() {
    let running = Running::new(Limits { stall_time: FOR_EVER, stall_time_wanted: FOR_EVER, ..Limits::default() });
    let device = running.add("disk", 32 * MIB, false, Completing::AtOnce);
    running.add("other", 32 * MIB, false, Completing::AtOnce);
    let assert_read = |client: &mut Raw, len: u32| {
        client.send(&request(0, NBD_CMD_READ, 1, 0, len));
        assert_eq!(client.reply(), (0, 1));
        client.receive(len as usize);
    };
    // The refusal shows that the server has come to the read; and it proves nothing, however long the read that is refused.
    let asking = [request(0, NBD_CMD_READ, 9, 32 * MIB, 2 << 20), request(0, NBD_CMD_READ, 1, 0, 32 << 20)].concat();
    let mut deaf: Vec<Raw> = (0..10).map(|_| Raw::open(&running, "disk")).collect();
    for client in &mut deaf {
        // Else it is the kernel's choice how much it takes for a client that does not read.
        set_socket_recv_buffer_size(&client.socket, 128 << 10).expect("a socket");
        client.send(&asking);
        assert_eq!(client.reply(), (NBD_EINVAL, 9));
    }
    let answered = |deaf: &mut [Raw]| deaf.iter_mut().map(Raw::has_reply).filter(|has| *has).count();
    until("two are answered", || answered(&mut deaf) == 2);

    assert_read(&mut Raw::open(&running, "other"), 32 << 20);
    let mut guest = Raw::open(&running, "disk");
    [1 << 20, 32 << 20].into_iter().for_each(|len| assert_read(&mut guest, len));
    assert_eq!(device.submitted(), ["read"; 4]);

    while !deaf.is_empty() {
        until("the next one is answered", || answered(&mut deaf) > 0);
        let next = deaf.iter_mut().position(Raw::has_reply).expect("it stays");
        let mut client = deaf.remove(next);
        // One that goes gives way as well as one that reads.
        if deaf.len().is_multiple_of(2) {
            assert_eq!(client.reply(), (0, 1));
            client.receive(32 << 20);
            guest = client;
        }
    }
    assert_served(&mut guest);
}

#[test]
fn a_long_read_that_fails_is_told_so_and_keeps_nobody_waiting() {
    let running = Running::new(Limits::default());
    running.add("disk", 32 * MIB, false, Completing::AtOnce).fail_with(Some(BlockError::Fenced));
    for client in &mut [(); 4].map(|()| Raw::open(&running, "disk")) {
        client.send(&request(0, NBD_CMD_READ, 1, 0, 32 << 20));
        assert_eq!(client.reply(), (NBD_EIO, 1));
    }
}

fn assert_long_write_and_read(client: &mut Raw) {
    let data = vec![2; 4 << 20];
    client.send(&[&request(0, NBD_CMD_WRITE, 1, 0, 4 << 20)[..], &data].concat());
    assert_eq!(client.reply(), (0, 1));
    client.send(&request(0, NBD_CMD_READ, 2, 0, 4 << 20));
    assert_eq!(client.reply(), (0, 2));
    assert!(client.receive(4 << 20) == data);
}

/// It has asked for 32 MiB, and the server has come to that: the refusal before it shows so.
fn staller(mut client: Raw, kind: u16, payload_bytes: usize) -> Raw {
    set_socket_recv_buffer_size(&client.socket, 128 << 10).expect("a socket");
    client.send(&[request(0, 99, 9, 0, 0), request(0, kind, 1, 0, 32 << 20), vec![0; payload_bytes]].concat());
    client.receive(4);
    client
}

#[test]
fn headers_of_long_writes_keep_nothing_from_anybody() {
    let running = Running::new(Limits { stall_time: FOR_EVER, stall_time_wanted: FOR_EVER, ..Limits::default() });
    running.add("disk", 32 * MIB, false, Completing::AtOnce);
    let _stallers: Vec<Raw> = (0..100).map(|_| staller(Raw::open(&running, "disk"), NBD_CMD_WRITE, 512)).collect();
    assert_long_write_and_read(&mut Raw::open(&running, "disk"));
}

#[test]
fn a_long_request_does_not_wait_for_each_of_a_hundred_clients_that_stall() {
    let running = Running::new(Limits::default());
    running.add("disk", 32 * MIB, false, Completing::AtOnce);
    // Zeroes would come as holes, which a client that reads nothing takes too.
    assert_long_write_and_read(&mut Raw::open(&running, "disk"));
    let stall = |number| match number % 5 {
        0 => staller(Raw::open(&running, "disk"), NBD_CMD_READ, 0),
        1 | 2 => staller(Raw::open_structured(&running, "disk"), NBD_CMD_READ, 0),
        _ => staller(Raw::open(&running, "disk"), NBD_CMD_WRITE, 64 << 10),
    };
    let _stallers: Vec<Raw> = (0..100).map(stall).collect();
    assert_long_write_and_read(&mut Raw::open(&running, "disk"));
}

#[test]
fn who_holds_what_others_wait_for_is_closed_if_it_stalls_and_not_if_its_device_does() {
    let stall_time_wanted = Duration::from_millis(20);
    let running = Running::new(Limits {
        payload_bytes_shared: 34 << 20,
        stall_time: FOR_EVER,
        stall_time_wanted,
        shutdown_grace: Duration::ZERO,
        ..Limits::default()
    });
    let device = running.add("disk", 32 * MIB, false, Completing::WhenReleased);
    let [mut patient, mut waiting] = [(); 2].map(|()| Raw::open_structured(&running, "disk"));
    patient.send(&request(0, NBD_CMD_READ, 1, 0, 2 << 20));
    until("a slice is at the device", || device.waiting() == 1);
    let mut stalled = Raw::open(&running, "disk");
    // More than the kernel takes, so the server has taken the bytes for it.
    stalled.send(&[request(0, NBD_CMD_WRITE, 1, 0, 32 << 20), vec![0; 31 << 20]].concat());
    waiting.send(&request(0, NBD_CMD_READ, 1, 0, 2 << 20));
    assert!(stalled.is_closed());
    for is_final in [false, true] {
        until("a chunk", || device.release() == 0 && patient.has_reply());
        assert_eq!(patient.chunk().1, is_final);
    }
}

/// Notes how many handshakes had come to their export when it was given its request.
struct Witness {
    shelf: Weak<Shelf>,
    opened: AtomicUsize,
}

impl BlockDevice for Witness {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: MIB, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let opened = self.shelf.upgrade().expect("it serves").slow_waits.load(Ordering::SeqCst);
        self.opened.store(opened, Ordering::SeqCst);
        completions.complete(request.tag, Ok(BlockReply::Done));
    }
}

#[test]
fn a_request_does_not_wait_for_all_handshakes_that_came_before_it() {
    const CROWD: usize = 100;
    let (handshake_time, handshake_silence) = (FOR_EVER, FOR_EVER);
    let limits = Limits { handshake_time, handshake_silence, shutdown_grace: Duration::ZERO, ..Limits::default() };
    let running = Running::with_threads(limits, 1);
    let witness = Arc::new(Witness { shelf: Arc::downgrade(&running.shelf), opened: AtomicUsize::new(0) });
    running.add_device("disk", witness.clone());
    // On the Unix socket, where what is written has arrived.
    let connect = |_| {
        let mut socket = UnixStream::connect(&running.unix).expect("the server listens");
        socket.read_exact(&mut [0; 18]).expect("a greeting");
        socket
    };
    let choose = |name: &str| [&3u32.to_be_bytes()[..], &option(NBD_OPT_EXPORT_NAME, name.as_bytes())].concat();
    let mut guest = connect(0);
    guest.write_all(&choose("disk")).and_then(|()| guest.read_exact(&mut [0; 10])).expect("it is served");
    let mut crowd: Vec<UnixStream> = (0..CROWD).map(connect).collect();

    // The server's only thread stands still while they speak.
    let barrier = Arc::new(Barrier::new(2));
    let same = barrier.clone();
    running.runtime.spawn(async move { [same.wait(), same.wait()] });
    barrier.wait();
    let (before, behind) = crowd.split_at_mut(CROWD - 1);
    before.iter_mut().for_each(|socket| socket.write_all(&choose("slow")).expect("connected"));
    guest.write_all(&request(0, NBD_CMD_FLUSH, 5, 0, 0)).expect("connected");
    // The runtime begins with the last that it has heard of.
    behind[0].write_all(&choose("slow")).expect("connected");
    barrier.wait();

    guest.read_exact(&mut [0; 16]).expect("a reply");
    let opened = witness.opened.load(Ordering::SeqCst);
    assert!(opened < CROWD / 2, "it has waited for {opened} handshakes");
    until("all have their turn", || running.shelf.slow_waits.load(Ordering::SeqCst) == CROWD);
}

/// The export "disk", on the Unix socket, where what is written has arrived.
fn open_on_unix(running: &Running) -> UnixStream {
    let mut socket = UnixStream::connect(&running.unix).expect("the server listens");
    let choice = [&3u32.to_be_bytes()[..], &option(NBD_OPT_EXPORT_NAME, b"disk")].concat();
    socket.write_all(&choice).and_then(|()| socket.read_exact(&mut [0; 18 + 10])).expect("it is served");
    socket
}

/// At the first flush it has another client send a discard, and notes how many flushes come before that.
struct Interleaver {
    other: OnceLock<UnixStream>,
    flushes: AtomicUsize,
    before_discard: OnceLock<usize>,
}

impl BlockDevice for Interleaver {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: MIB, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, asked: BlockRequest, completions: &Arc<dyn Completions>) {
        match (asked.op, self.flushes.fetch_add(1, Ordering::SeqCst)) {
            (BlockOp::Flush, 0) => self.other.wait().write_all(&request(0, NBD_CMD_TRIM, 5, 0, 1)).expect("connected"),
            (BlockOp::Flush, _) => {}
            (_, flushes) => self.before_discard.set(flushes).expect("the only one"),
        }
        completions.complete(asked.tag, Ok(BlockReply::Done));
    }
}

#[test]
fn a_request_does_not_wait_for_a_flood_of_those_that_are_answered_at_once() {
    const FLOOD: usize = 1000;
    let running = Running::with_threads(Limits::default(), 1);
    let device = Arc::new(Interleaver { other: OnceLock::new(), flushes: 0.into(), before_discard: OnceLock::new() });
    running.add_device("disk", device.clone());
    let [guest, mut flooder] = [(); 2].map(|()| open_on_unix(&running));
    device.other.set(guest).expect("the only one");
    flooder.write_all(&request(0, NBD_CMD_FLUSH, 5, 0, 0).repeat(FLOOD)).expect("connected");
    until("the guest is served", || device.before_discard.get().is_some());
    let flushes = *device.before_discard.wait();
    assert!(flushes < FLOOD / 4, "it has waited for {flushes} flushes");
}

#[test]
fn a_client_that_never_pauses_is_not_read_on_after_a_shutdown() {
    // Twice what is read ahead, and less than a Unix socket holds.
    const FLOOD: usize = 5000;
    let running = Running::new(Limits { refuses_at_shutdown: false, shutdown_grace: FOR_EVER, ..Limits::default() });
    let device = running.add("disk", MIB, false, Completing::WhenReleased);
    let mut client = open_on_unix(&running);
    client.write_all(&request(0, NBD_CMD_FLUSH, 5, 0, 0).repeat(FLOOD)).expect("connected");
    until("it has no more room", || device.waiting() == Limits::default().requests_max);
    let server = running.server.clone();
    running.runtime.spawn(async move { server.shutdown().await });
    until("it shuts down", || !running.unix.exists());
    let replies = std::thread::spawn(move || client.read_to_end(&mut Vec::new()).expect("closed in order") / 16);
    until("the client is closed", || device.release() == 0 && replies.is_finished());
    let answered = replies.join().expect("it has read all");
    assert!(answered < FLOOD && answered == device.submitted().len(), "{answered} are answered");
}
